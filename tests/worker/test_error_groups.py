"""Test that failures with the same cause share a fingerprint and an error group."""

from django_pgbroker import find_error, list_errors
from django_pgbroker.maintenance.error_groups import ErrorAggregator
from django_pgbroker.models import Execution
from tests.worker import middleware
from tests.worker.workers import QUICK


def deeper(order_id: int) -> None:
    raise ValueError(f"order {order_id} is too large")


def test_middleware_does_not_change_fingerprint(declare, run_until_empty, settings):
    @declare(max_attempts=1)
    def charge(order_id: int) -> None:
        deeper(order_id)

    for names in ([], ["outer", "Inner"], ["both"]):
        settings.PGBROKER = {**QUICK, "MIDDLEWARE": [f"{middleware.__name__}.{name}" for name in names]}
        charge.enqueue(7)
        run_until_empty(concurrency=1, types=("tests.*",))
    assert Execution.objects.count() == 3
    assert len(set(Execution.objects.values_list("fingerprint", flat=True))) == 1


def test_middleware_does_not_change_fingerprint_of_async_handler(declare, run_until_empty, settings):
    @declare(max_attempts=1)
    async def charge(order_id: int) -> None:
        deeper(order_id)

    for names in ([], ["both"]):
        settings.PGBROKER = {**QUICK, "MIDDLEWARE": [f"{middleware.__name__}.{name}" for name in names]}
        charge.enqueue(7)
        run_until_empty(concurrency=1, types=("tests.*",))
    assert Execution.objects.count() == 2
    assert len(set(Execution.objects.values_list("fingerprint", flat=True))) == 1


def test_handler_failures_are_counted_in_error_group(declare, run_until_empty, gateway):
    @declare(max_attempts=2)
    def charge(order_id: int) -> None:
        deeper(order_id)

    handles = [charge.enqueue(number) for number in range(3)]
    run_until_empty(concurrency=2, types=("tests.*",))
    with gateway.transaction():
        ErrorAggregator().tick(gateway, 100)

    [group] = list_errors().rows
    assert (group.error_class, group.seen_count, group.dead_count) == ("builtins.ValueError", 6, 3)
    shown = find_error(group.fingerprint)
    assert "in deeper" in shown.group.traceback
    assert {job.pk for job in shown.dead_letters} == {handle.id for handle in handles}
