"""Real workers answer notifications in turn. Polls and standby checks are too rare here to hide a lost message."""

import math
from collections import Counter

import psycopg
import pytest

from django_pgbroker import Concurrency, Constant, RateLimit, chain
from django_pgbroker.models import ArchivedJob, Execution, Job
from django_pgbroker.runtime.db.notifier import flush_notifications
from django_pgbroker.store.waking import join_wake_groups
from django_pgbroker.worker import worker as worker_module
from django_pgbroker.worker.cycle import run_cycle_safely
from django_pgbroker.worker.fetching import bounds, poller
from django_pgbroker.worker.waking import coordinator, schedule
from tests.limit_enforcement.claimers import wait_for_limited_jobs
from tests.maintenance.waiting import wait_until


@pytest.fixture(autouse=True)
def no_fallbacks(settings, monkeypatch):
    settings.PGBROKER = {"POLL_MIN_SECONDS": 60, "POLL_MAX_SECONDS": 600}
    monkeypatch.setattr(schedule, "STANDBY_SECONDS", (600, 600))
    monkeypatch.setattr(schedule, "GRACE_SECONDS", 600)
    monkeypatch.setattr(bounds, "_SLOW_SECONDS", math.inf)
    monkeypatch.setattr(poller, "_SLOW_CHECK_SECONDS", math.inf)


def member_of(running):
    return running.worker._coordinator.member


def wait_for_group(workers):
    def is_ready(running):
        if not hasattr(running.worker, "_coordinator") or running.worker._state.inbox.has_items:
            return False
        member = member_of(running)
        has_all = {len(ids) for ids in member.rotation.members.values()} == {len(workers)}
        return has_all and all(each in member.shared and each.schedule.claim_at == math.inf for each in member.groups)

    wait_until(lambda: all(map(is_ready, workers)), "the workers know each other")
    # A wake from their startup may still be under way, and would respond to the test's first job.
    for _ in range(2):
        for running in workers:
            health, before = running.worker.health, running.worker.health.iterated_at
            running.worker._state.inbox.put(coordinator.Wake(polls=False))
            wait_until(lambda health=health, before=before: health.iterated_at > before, "the worker is idle")
    return workers


@pytest.fixture
def fleet(start, gate, declare):
    return lambda *sizes: wait_for_group([start(concurrency=size, types=("tests.work",)) for size in sizes])


@pytest.fixture
def work(declare, gate):
    return declare("tests.work")(lambda waits=False: gate.wait() if waits else None)


def finish(count):
    wait_until(lambda: ArchivedJob.objects.count() == count, "the jobs finish", seconds=30)


def run_one_by_one(work, count):
    """Return how many of the jobs each worker ran."""
    ids, before = [], ArchivedJob.objects.count()
    for _ in range(count):
        ids.append(work.enqueue().id)
        finish(before + len(ids))
    return shares(Execution.objects.filter(job_id__in=ids))


def shares(rows):
    return sorted(Counter(rows.values_list("worker_id", flat=True)).values())


def test_each_job_costs_one_claim_by_the_next_worker(work, fleet, monkeypatch):
    fleet(2, 2, 2)
    polls = []
    monkeypatch.setattr(worker_module, "run_cycle_safely", lambda *a: polls.extend(a[2]) or run_cycle_safely(*a))
    assert run_one_by_one(work, 6) == [2, 2, 2]
    assert len(polls) == 6


@pytest.mark.parametrize("options", [{}, {"concurrency": Concurrency(100)}], ids=["plain", "limited"])
def test_a_burst_is_shared(declare, gate, fleet, options):
    work = declare("tests.work", **options)(lambda: gate.wait())  # noqa: PLW0108
    fleet(10, 10)
    work.enqueue_many([{}] * 8)
    gate.wait_until_arrived(8)
    assert shares(Job.objects) == [4, 4]


def test_a_burst_is_shared_after_short_jobs_have_turned_on_prefetching(work, gate, fleet):
    fleet(4, 4)
    run_one_by_one(work, 4)
    work.enqueue_many([{"waits": True}] * 8)
    gate.wait_until_arrived(8)
    assert (shares(Job.objects), Execution.objects.count()) == ([4, 4], 4)


def test_a_full_worker_passes_jobs_on_until_it_has_room(work, gate, fleet):
    workers = fleet(1, 1, 6)
    for _ in range(8):
        work.enqueue(waits=True)
        gate.wait_until_arrived()
    work.enqueue()
    gate.open()
    finish(9)
    wait_until(lambda: not any(member_of(each).rotation.full for each in workers), "all have room")


def test_delayed_jobs_retries_and_chains_run(declare, fleet):
    failures = [1, 2]
    work = declare("tests.work", retry=Constant(0.05))(lambda: failures and failures.pop() / 0)
    fleet(2, 2, 2)
    work.using(delay=0.1).enqueue()
    finish(1)
    chain(*[work.s() for _ in range(5)]).enqueue()
    finish(6)


@pytest.mark.parametrize("options", [{"rate_limit": RateLimit(20, burst=1)}, {"sequence_key": "one"}], ids=str)
def test_parked_jobs_run(declare, fleet, settings, rows, options):
    settings.PGBROKER = {"POLL_MAX_SECONDS": 600}  # A locked key is tried again after the minimum interval.
    work = declare("tests.work", **options)(lambda: None)
    fleet(1, 1, 1)
    work.enqueue_many([{}] * 6)
    wait_for_limited_jobs(rows)
    finish(6)


def test_a_worker_that_stops_leaves_the_rotation(work, fleet):
    first, *others = fleet(2, 2, 2)
    first.drain()
    wait_for_group(others)
    assert run_one_by_one(work, 4) == [2, 2]


def test_a_worker_leaves_the_rotation_although_a_heartbeat_has_locked_its_row(work, fleet, gateway, monkeypatch):
    def join_while_locked(*arguments):
        with gateway.transaction():
            gateway.connection.execute("select from pgbroker.worker where id = %s for no key update", [arguments[1]])
            return join_wake_groups(*arguments)

    first, *others = fleet(2, 2, 2)
    with monkeypatch.context() as patch:
        patch.setattr(coordinator, "join_wake_groups", join_while_locked)
        first.drain()
    wait_for_group(others)
    assert run_one_by_one(work, 4) == [2, 2]


def test_workers_agree_again_after_losing_their_listeners(work, fleet, rows, monkeypatch):
    def record(self, payload):
        on_message(self, payload)
        if payload is None:
            subscribed.add(self)

    on_message, subscribed = coordinator.Coordinator.on_message, set()
    monkeypatch.setattr(coordinator.Coordinator, "on_message", record)
    workers = fleet(2, 2)
    run_one_by_one(work, 1)
    subscribed.clear()
    rows.run(
        "select pg_terminate_backend(pid) from pg_stat_activity"
        " where datname = current_database() and starts_with(application_name, 'pgbroker listener')"
    )
    wait_until(lambda: len(subscribed) == 2, "both listen again")
    wait_for_group(workers)
    assert len(run_one_by_one(work, 6)) == 2


def test_unknown_messages_change_nothing(work, fleet, rows):
    [group] = member_of(fleet(2, 2)[0]).groups.values()
    for payload in ("", "gone", "later 1 2", "full a b", f"help 1 {group.id} -1", f"respond 1 {group.id} {'9' * 999}"):
        rows.run("select pg_notify(%s, %s)", coordinator.CHANNEL, payload)
    assert run_one_by_one(work, 4) == [2, 2]


def test_a_worker_that_cannot_send_messages_claims_the_burst_itself(work, fleet, monkeypatch):
    def fail(*_):
        raise psycopg.errors.ProgramLimitExceeded("too many notifications in the NOTIFY queue")

    fleet(10, 10)
    monkeypatch.setattr(coordinator, "send_notifications", fail)
    work.enqueue_many([{}] * 8)
    flush_notifications()
    finish(8)


def test_a_worker_of_another_group_runs_the_retry_of_one_that_has_stopped(declare, gate, start):
    failures = [1]
    work = declare("tests.work", retry=Constant(0.2))(lambda: failures and (gate.wait() or failures.pop() / 0))
    declare("tests.other")(lambda: None)
    work.enqueue()
    first = start(types=("tests.work",))
    gate.wait_until_arrived()
    second = start(types=("tests.*",))
    wait_until(lambda: hasattr(second.worker, "_coordinator") and member_of(second).rotation.members, "it listens")
    first.worker.stopping.request_drain()
    gate.open()
    finish(1)
