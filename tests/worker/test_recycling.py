"""Test when a worker exits to be replaced: job limit, memory limit and hung handlers."""

import threading

import pytest
from django.db import connections, transaction

from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, Execution
from django_pgbroker.worker.options import WorkerOptions, parse_queues
from django_pgbroker.worker.shutdown import HUNG_SECONDS, RECYCLED, Recycler, measure_resident_bytes
from django_pgbroker.worker.worker import Worker
from tests.messages import mentioning, numbers_in

pytestmark = pytest.mark.slow

MEBIBYTE = 1_048_576


def test_worker_without_limits_is_not_recycled():
    recycling = Recycler(None, None, max_hung=5)
    assert all(recycling.may_begin(token) for token in range(1000))
    recycling.record_finished(1000)
    assert not recycling.is_exhausted
    assert not recycling.check(4, is_idle=True)


def test_max_jobs_limits_starts_and_recycles_once_all_are_recorded():
    recycling = Recycler(2, None, max_hung=5)
    assert [recycling.may_begin(token) for token in range(3)] == [True, True, False]
    assert recycling.is_exhausted
    assert not recycling.check(0, is_idle=False)
    assert recycling.check(0, is_idle=True)
    assert set(numbers_in(recycling.reason)) == {2}
    assert not recycling.check(0, is_idle=True)


def test_memory_limit_applies_only_after_first_job():
    recycling = Recycler(None, 100, max_hung=5, measure=lambda: 101 * MEBIBYTE)
    assert not recycling.check(0, is_idle=True)
    recycling.record_finished(1)
    assert recycling.check(0, is_idle=False)
    assert 101 in numbers_in(recycling.reason)


def test_memory_below_limit_does_not_recycle():
    recycling = Recycler(None, 100, max_hung=5, measure=lambda: 99 * MEBIBYTE)
    recycling.record_finished(1)
    assert not recycling.check(0, is_idle=True)


def test_measure_resident_bytes_reflects_allocation():
    before = measure_resident_bytes()
    held = bytearray(64 * MEBIBYTE)
    held[::4096] = b"x" * len(held[::4096])
    assert 60 * MEBIBYTE < measure_resident_bytes() - before < 100 * MEBIBYTE


def test_too_many_hung_handlers_recycle_after_a_delay(caplog):
    now = 100.0
    recycling = Recycler(None, None, max_hung=2, clock=lambda: now)
    assert not recycling.check(1, is_idle=True)
    assert not recycling.check(2, is_idle=False), "they may be about to end"
    now += HUNG_SECONDS - 0.1
    assert not recycling.check(3, is_idle=False)
    assert not recycling.check(1, is_idle=False), "they have"
    now += 1
    assert not recycling.check(2, is_idle=False), "counted from now"
    now += HUNG_SECONDS
    assert recycling.check(2, is_idle=False)
    assert "worker.too_many_hung" in caplog.text


@pytest.mark.parametrize("limits", [{"max_jobs": 0}, {"max_memory_mb": -1}])
def test_invalid_limits_are_rejected(limits):
    with pytest.raises(InvalidOption, match=mentioning(*limits.values())):
        WorkerOptions(parse_queues("default"), **limits)


def test_each_job_runs_once_across_recycled_workers(declare, broker_database):
    """Workers run in four threads because processes would take minutes to start."""
    ran, statuses = [], []

    @declare()
    def noop(ctx):
        ran.append(ctx.id)

    with transaction.atomic():
        ids = [noop.enqueue().id for _ in range(40)]

    def work():
        options = WorkerOptions(parse_queues("default"), 1, until_empty=True, max_jobs=1)
        try:
            while (status := Worker(options).run()) == RECYCLED:
                statuses.append(status)
            statuses.append(status)
        finally:
            connections.close_all()

    threads = [threading.Thread(target=work, daemon=True) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)

    assert sorted(ran) == ids
    assert Execution.objects.count() == ArchivedJob.objects.filter(state=JobState.COMPLETED).count() == 40
    assert (statuses.count(RECYCLED), statuses.count(0)) == (40, 4)
