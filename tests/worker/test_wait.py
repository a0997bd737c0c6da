"""Wait for a job, read its progress and cancel it through its handle."""

import pytest
from asgiref.sync import async_to_sync
from django.db import connection, transaction

from django_pgbroker import (
    CannotWait,
    InvalidOption,
    JobFailed,
    JobHandle,
    JobNotFound,
    JobState,
    Progress,
    WaitTimeout,
)
from django_pgbroker.models import AuditEntry
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.usefixtures("broker_database")


@pytest.fixture
def flaky(declare):
    return declare("tests.flaky")(lambda ctx: 6 // (ctx.attempt - 1))


def test_wait_returns_the_result_after_retries_or_raises_the_failure(flaky, start):
    start()

    assert flaky.enqueue().wait(timeout=60) == 6
    with pytest.raises(JobFailed, match="ZeroDivisionError"):
        flaky.using(max_attempts=1).enqueue().wait(60)


def test_async_code_can_wait(flaky, start):
    async def run():
        return await (await flaky.aenqueue()).wait_async(timeout=60), await (await flaky.aenqueue())

    start()

    assert async_to_sync(run)() == (6, 6)


@pytest.mark.parametrize(("timeout", "error"), [(0, WaitTimeout), (0.02, TimeoutError), (-1, InvalidOption)])
def test_wait_timeout_does_not_affect_job(flaky, timeout, error):
    handle = flaky.enqueue()

    with pytest.raises(error):
        handle.wait(timeout)

    assert handle.status() is JobState.PENDING


def test_a_transaction_can_only_wait_for_committed_jobs(flaky, start):
    committed = flaky.enqueue()
    with transaction.atomic():
        own = flaky.enqueue()
        with pytest.raises(CannotWait):
            JobHandle(own.id).wait(1)
        with pytest.raises(WaitTimeout):
            committed.wait(0)
        start()
        assert committed.wait(60) == 6

    assert own.wait(60) == 6


def test_wait_raises_in_repeatable_read_transaction(flaky):
    handle = flaky.enqueue()
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("set transaction isolation level repeatable read")
        with pytest.raises(CannotWait):
            handle.wait(1)


def test_a_handler_can_still_return_a_handle(flaky, declare, run_until_empty):
    handle = declare("tests.parent")(lambda: flaky.using(priority=1).enqueue()).enqueue()

    run_until_empty()

    assert handle.status() is JobState.COMPLETED


def test_progress_before_during_and_after_the_job(declare, start, gate):
    @declare()
    def export(ctx):
        ctx.progress(1, 4, "rows")
        gate.wait()

    handle = export.enqueue()
    assert handle.progress() is None
    start()

    wait_until(lambda: handle.progress() == Progress(1, 4, "rows"), "the progress is saved")
    gate.open()
    handle.wait(60)

    assert async_to_sync(handle.aprogress)().percent == 100
    with pytest.raises(JobNotFound):
        JobHandle(handle.id + 1).progress()


def test_cancel_needs_no_actor(flaky):
    handle = flaky.enqueue()

    handle.cancel()

    assert (handle.status(), AuditEntry.objects.get().actor) == (JobState.CANCELLED, "application")
