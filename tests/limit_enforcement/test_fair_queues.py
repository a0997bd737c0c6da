"""A fair queue shares its workers among tenants by weight."""

from collections import Counter

import pytest

from django_pgbroker import JobState, move_jobs, redrive_jobs
from django_pgbroker.domain.limits.rules import LimitKind, LimitScope
from django_pgbroker.domain.states import Outcome
from django_pgbroker.maintenance.limits import FairIndexer
from django_pgbroker.models import Job
from tests.limit_enforcement.claimers import ids, override
from tests.store.jobs import completed

pytestmark = [pytest.mark.oldest, pytest.mark.slow]

FAIR = {"default": {"fair": True}, "other": {}}


@pytest.fixture
def job(declare, settings):
    settings.PGBROKER = {"QUEUES": FAIR}
    return declare("tests.work")(lambda: None)


def fill(job, **counts):
    return [each for tenant, count in counts.items() for each in job.using(tenant=tenant).enqueue_many([{}] * count)]


def served(worker, polls, batch):
    return Counter(claim.tenant_name for _ in range(polls) for claim in worker.poll(batch))


@pytest.mark.parametrize(("polls", "batch"), [(1, 60), (10, 6), (60, 1)])
def test_tenants_get_their_share_whatever_the_batch(job, connect, settings, polls, batch):
    settings.PGBROKER = {"QUEUES": FAIR, "TENANTS": {"*": {"weight": 5}, "gold": {"weight": 20}}}
    worker = connect()
    fill(job, first=200, gold=100, last=100)

    assert served(worker, polls, batch) == pytest.approx({"first": 10, "gold": 40, "last": 10}, abs=3)


def test_a_weight_can_be_changed_at_run_time(job, connect):
    worker = connect()
    fill(job, a=50, b=50)

    override(LimitScope.TENANT, "b", 30, LimitKind.WEIGHT)

    assert served(worker, 1, 40) == {"a": 10, "b": 30}


def test_a_lone_tenant_gets_the_whole_batch_in_priority_order(job, connect):
    worker = connect()
    handles = fill(job, a=30)
    urgent = job.using(tenant="a", priority=10).enqueue()

    assert [claim.id for claim in worker.poll(20)] == [urgent.id, *ids(handles[:19])]


def test_all_tenants_are_served_when_one_claim_cannot_cover_them(job, connect):
    worker = connect()
    fill(job, **{f"t{number}": 10 for number in range(80)})

    counts = served(worker, 5, 32)

    assert (len(counts), set(counts.values())) == (80, {2})


def test_tenants_whose_jobs_this_worker_cannot_run_take_no_share(job, declare, connect):
    worker = connect()
    unknown = declare("tests.unknown")(lambda: None)
    fill(unknown, **{f"t{number}": 1 for number in range(40)})
    handles = fill(job, last=5)

    assert [claim.id for claim in worker.poll(5)] == ids(handles)


def test_limits_apply_in_a_fair_queue(job, connect, settings):
    settings.PGBROKER = {"QUEUES": {"default": {"fair": True, "concurrency": 6}}, "TENANTS": {"a": {"concurrency": 1}}}
    worker = connect()
    fill(job, a=50, b=50, c=2)

    worker.claim(6)

    counts = Counter(claim.tenant_name for claim in worker.held)
    assert (counts["a"], counts.total()) == (1, 6)
    assert worker.claim() == []


def test_tenants_share_the_queues_own_limit_by_weight(job, connect, settings):
    settings.PGBROKER = {"QUEUES": {"default": {"fair": True, "concurrency": 1}}, "TENANTS": {"a": {"weight": 30}}}
    worker = connect()
    worker.session.gateway.connection.execute("select setseed(0)")
    fill(job, a=200, b=200, c=200)

    claims, counts = [], Counter()
    for _ in range(200):
        claims = worker.poll(10, results=[completed(claim) for claim in claims])
        counts.update(claim.tenant_name for claim in claims)

    assert counts == pytest.approx({"a": 120, "b": 40, "c": 40}, abs=30)


def test_jobs_enqueued_before_the_queue_became_fair_are_shared_too(job, connect, settings):
    settings.PGBROKER = {}
    earlier = connect()
    fill(job, a=50, b=5)
    settings.PGBROKER = {"QUEUES": FAIR}

    assert served(connect(), 1, 10) == {"a": 5, "b": 5}

    earlier.poll(1)
    assert earlier.poller.poll(1, 0.0).fair_turn


def test_maintenance_indexes_job_without_fair_tenant_id(job, connect, gateway):
    worker = connect()
    [handle] = fill(job, a=1)
    Job.objects.update(fair_tenant_id=None)
    assert worker.claim() == []

    assert FairIndexer().tick(gateway, 100).woken_queues == {"default"}

    assert worker.claim() == [handle.id]


def test_moved_redriven_and_sql_jobs_are_claimed(job, connect, rows):
    worker = connect()
    redriven = job.enqueue()
    worker.claim()
    worker.finish(outcome=Outcome.FAILED, state=JobState.DEAD)
    moved = job.using(queue="other").enqueue()

    redrive_jobs([redriven.id], actor="ada")
    move_jobs([moved.id], "default", actor="ada")
    by_sql = rows.one("select pgbroker.enqueue('tests.work')")

    assert worker.claim() == [redriven.id, moved.id, by_sql]
