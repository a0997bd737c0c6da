"""Failures of one fault are one error, whatever ran the handler and whatever stands around it."""

from django_pgbroker import find_error, list_errors
from django_pgbroker.maintenance.error_groups import ErrorGrouper
from django_pgbroker.models import Execution
from tests.worker import middleware
from tests.worker.workers import QUICK


def deeper(order_id: int) -> None:
    raise ValueError(f"order {order_id} is too large")


def test_a_fault_is_one_error_with_and_without_middleware(declare, run_until_empty, settings):
    @declare(max_attempts=1)
    def charge(order_id: int) -> None:
        deeper(order_id)

    for names in ([], ["outer", "Inner"], ["both"]):
        settings.PGBROKER = {**QUICK, "MIDDLEWARE": [f"{middleware.__name__}.{name}" for name in names]}
        charge.enqueue(7)
        run_until_empty(concurrency=1, types=("tests.*",))
    assert Execution.objects.count() == 3
    assert len(set(Execution.objects.values_list("fingerprint", flat=True))) == 1


def test_an_async_handler_fails_by_one_error_with_and_without_middleware(declare, run_until_empty, settings):
    @declare(max_attempts=1)
    async def charge(order_id: int) -> None:
        deeper(order_id)

    for names in ([], ["both"]):
        settings.PGBROKER = {**QUICK, "MIDDLEWARE": [f"{middleware.__name__}.{name}" for name in names]}
        charge.enqueue(7)
        run_until_empty(concurrency=1, types=("tests.*",))
    assert Execution.objects.count() == 2
    assert len(set(Execution.objects.values_list("fingerprint", flat=True))) == 1


def test_what_handlers_fail_by_is_counted_and_shown(declare, run_until_empty, gateway):
    @declare(max_attempts=2)
    def charge(order_id: int) -> None:
        deeper(order_id)

    handles = [charge.enqueue(number) for number in range(3)]
    run_until_empty(concurrency=2, types=("tests.*",))
    with gateway.transaction():
        ErrorGrouper().tick(gateway, 100)

    [group] = list_errors().rows
    assert (group.error_class, group.seen_count, group.dead_count) == ("builtins.ValueError", 6, 3)
    shown = find_error(group.fingerprint)
    assert "in deeper" in shown.group.traceback
    assert {job.pk for job in shown.dead_letters} == {handle.id for handle in handles}
