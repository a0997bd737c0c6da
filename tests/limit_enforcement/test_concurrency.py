"""Concurrency limits, one poll cycle at a time."""

from collections import Counter

import pytest

from django_pgbroker import Concurrency, Debounce, JobState, Unique, cancel_job, edit_job, pause_queue, release_jobs
from django_pgbroker.domain.limits.rules import LimitScope
from django_pgbroker.domain.states import Outcome, ParkedReason
from django_pgbroker.models import Job, LimitKey
from django_pgbroker.registry import registry
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.leases import reclaim_jobs
from django_pgbroker.store.limits.admission import prune_limit_keys
from django_pgbroker.store.limits.definitions import reset_limit
from tests.limit_enforcement.claimers import arguments_of, ids, override
from tests.store.jobs import OUTCOMES

pytestmark = pytest.mark.oldest


def export(account_id=0, region="eu"):
    pass


def test_each_key_has_its_own_slots_across_workers(declare, connect):
    job = declare(concurrency=Concurrency(2, key="{account_id}"))(export)
    first, second = connect(), connect()
    job.enqueue_many({"account_id": account} for account in (1, 1, 1, 1, 2, 2, 2))

    claims = first.poll(1) + second.poll()

    assert Counter(arguments_of(claims, "account_id")) == {1: 2, 2: 2}
    waiting = Job.objects.exclude(state=JobState.RUNNING).values_list("state", "parked_reason", "attempt")
    assert list(waiting) == [(JobState.PARKED, ParkedReason.LIMIT, 0)] * 3


@pytest.mark.parametrize(("outcome", "state"), [each for each in OUTCOMES if each[1] is not JobState.PENDING])
def test_any_attempt_outcome_wakes_oldest_parked_job(declare, connect, outcome, state):
    job = declare(concurrency=1)(export)
    worker = connect()
    first, second, third = job.enqueue_many([{}] * 3)
    assert worker.claim() == [first.id]

    assert worker.finish(outcome=outcome, state=state) == ["default"]

    assert third.status() is JobState.PARKED
    assert worker.claim() == [second.id]


def test_a_job_needs_a_slot_of_every_limit_and_holds_none_while_it_waits(declare, connect):
    job = declare(concurrency=[Concurrency(1, key="{account_id}"), 3])(export)
    worker = connect()
    job.enqueue_many({"account_id": account} for account in (1, 1, 1, 2, 3, 4, 4))

    rounds = []
    while worker.claim():
        rounds.append(sorted(arguments_of(worker.held, "account_id")))
        worker.finish()

    assert rounds[0] == [1, 2, 3]
    assert all(len(set(accounts)) == len(accounts) <= 3 for accounts in rounds)
    assert not Job.objects.exists()


def test_woken_job_that_parks_on_another_key_wakes_the_next_job(declare, connect):
    job = declare(concurrency=[Concurrency(1, key="{account_id}"), Concurrency(1, key="{region}")])(export)
    worker = connect()
    job.enqueue(1, "eu")
    [first] = worker.poll()
    job.enqueue(1, "us")
    last = job.enqueue(1, "asia")
    assert worker.claim() == []
    job.enqueue(2, "us")
    assert len(worker.claim()) == 1

    worker.finish(first)

    assert worker.claim() == [last.id]


def test_job_types_share_a_limit_by_name_and_a_default_counts_as_the_argument(declare, connect):
    one = declare("tests.one", concurrency=Concurrency(1, key="{account_id}", name="crm"))(export)
    other = declare("tests.other", concurrency=Concurrency(1, key="{pk}", name="crm"))(lambda pk: None)
    worker = connect()
    handles = [one.enqueue(), other.enqueue(pk=0), other.enqueue(pk="0"), other.enqueue(pk=1)]

    assert worker.claim() == [handles[0].id, handles[3].id]


@pytest.mark.parametrize("is_declared", [True, False])
def test_jobs_stored_under_an_alias_share_the_limit(declare, connect, is_declared):
    declare("tests.old")(export).enqueue_many([{}] * 2)
    registry.forget("tests.old")
    job = declare(aliases=["tests.old"], concurrency=1 if is_declared else None)(export)
    job.enqueue()
    if not is_declared:
        override(LimitScope.JOB_TYPES, job.name, 1)

    assert len(connect().claim()) == 1


@pytest.mark.parametrize(("per_tenant", "running"), [(False, 1), (True, 2)])
def test_tenants_share_a_key_unless_it_is_per_tenant(declare, connect, per_tenant, running):
    job = declare(concurrency=Concurrency(1, key="{account_id}", per_tenant=per_tenant))(export)
    worker = connect()
    for tenant in ("a", "a", "b"):
        job.using(tenant=tenant).enqueue()

    assert len(worker.claim()) == running


@pytest.mark.parametrize("value", ["", "100%s {x}", "é" * 5000, None, 1.5, True, [1, {"a": None}], '"\\,{}'])
def test_any_json_value_is_a_key(declare, connect, value):
    job = declare(concurrency=Concurrency(1, key="%s:{account_id}%"))(export)
    worker = connect()
    handles = [job.enqueue(value), job.enqueue(value), job.enqueue("other")]

    assert worker.claim() == [handles[0].id, handles[2].id]


def test_jobs_over_queue_limit_stay_pending(declare, connect, settings):
    settings.PGBROKER = {"QUEUES": {"default": {"concurrency": 2}}}
    job = declare()(export)
    worker = connect()
    handles = job.enqueue_many([{}] * 5)

    assert worker.claim() == ids(handles[:2])
    assert {each.status() for each in handles[2:]} == {JobState.PENDING}
    assert worker.finish() == ["default"]
    assert worker.claim() == ids(handles[2:4])


def test_a_tenants_own_limit_replaces_the_limit_for_every_tenant(declare, connect, settings):
    settings.PGBROKER = {"TENANTS": {"*": {"concurrency": 1}, "big": {"concurrency": 3}, "heavy": {"weight": 50}}}
    job = declare()(export)
    worker = connect()
    for tenant in ("big", "heavy", "new"):
        job.using(tenant=tenant).enqueue_many([{}] * 5)

    worker.claim(20)

    assert Counter(claim.tenant_name for claim in worker.held) == {"big": 3, "heavy": 1, "new": 1}


@pytest.mark.parametrize(
    ("scope", "target"),
    [
        (LimitScope.JOB_TYPES, "tests.export"),
        (LimitScope.QUEUE, "default"),
        (LimitScope.TENANT, "default"),
        (LimitScope.TENANT, "*"),
    ],
)
def test_a_limit_set_at_run_time_counts_the_jobs_that_already_run(declare, connect, scope, target):
    job = declare()(export)
    worker = connect()
    job.enqueue_many([{}] * 9)
    assert len(worker.claim(2)) == 2

    limit_id = override(scope, target, 3)
    assert len(worker.claim()) == 1

    override(scope, target, 5)
    worker.sweep()
    assert len(worker.claim()) == 2

    reset_limit(CallerGateway(), limit_id)
    worker.sweep()
    assert len(worker.claim()) == 4


@pytest.mark.parametrize("running", [0, 1])
def test_jobs_leave_the_limit_for_every_tenant_when_their_tenant_gets_its_own(declare, connect, running):
    job = declare()(export)
    worker = connect()
    job.using(tenant="acme").enqueue_many([{}] * 4)
    override(LimitScope.TENANT, "*", running)
    assert len(worker.claim()) == running

    override(LimitScope.TENANT, "acme", 3)

    assert worker.sweep() == 4 - running
    assert len(worker.claim()) == 3 - running
    assert worker.sweep() == 0


def test_jobs_leave_a_shared_limit_when_a_deploy_removes_it_from_their_type(declare, connect):
    shared = Concurrency(1, name="shared")
    other, job = declare("tests.other", concurrency=shared)(export), declare(concurrency=shared)(export)
    first, _, waiting = other.enqueue(), other.enqueue(), job.enqueue()
    assert connect().claim() == [first.id]

    registry.forget(job.name)
    declare()(export)

    assert connect().claim() == [waiting.id]


def test_a_reclaimed_job_frees_its_slot(declare, connect, rows):
    job = declare(concurrency=1, max_attempts=1)(export)
    dead, worker = connect(), connect()
    first, second = job.enqueue_many([{}] * 2)
    assert dead.claim() == [first.id]
    assert worker.sweep() == 0

    rows.run("update pgbroker.job set lease_expires_at = now() - interval '1 hour' where state = 1")
    rows.run("update pgbroker.worker set stopped_at = now() where id = %s", dead.session.worker_id)
    reclaim_jobs(worker.session.gateway, 10)

    assert worker.sweep() == 1
    assert worker.claim() == [second.id]


def test_a_job_whose_lease_has_expired_before_is_not_prefetched(declare, connect):
    job = declare(concurrency=5)(export)
    worker = connect()
    first, second, fresh = job.enqueue_many([{}] * 3)
    Job.objects.exclude(pk=fresh.id).update(lapses=1)

    assert [(claim.id, claim.has_begun) for claim in worker.poll(free=1)] == [(first.id, True), (fresh.id, False)]
    assert (second.status(), worker.poller.needs_free_slot) == (JobState.PENDING, True)


def test_an_outcome_for_a_lost_lease_does_not_free_the_slot_of_the_new_lease(declare, connect):
    job = declare(concurrency=1)(export)
    worker = connect()
    first, _ = job.enqueue_many([{}] * 2)
    [lost] = worker.poll()
    worker.finish(lost, outcome=Outcome.LOST, state=JobState.PENDING)
    assert worker.claim() == [first.id]

    worker.finish(lost)

    assert worker.claim() == []


def test_the_slot_of_a_woken_job_that_is_cancelled_goes_to_the_next(declare, connect):
    job = declare(concurrency=1)(export)
    worker = connect()
    _, second, third = job.enqueue_many([{}] * 3)
    worker.claim()
    worker.finish()

    cancel_job(second.id, actor="ada")
    worker.sweep()

    assert worker.claim() == [third.id]


def test_jobs_in_paused_queue_do_not_block_other_queues(declare, connect):
    job = declare(concurrency=1)(export)
    worker, other = connect(), connect("other")
    job.enqueue_many([{}] * 5)
    worker.claim()
    waiting = job.using(queue="other").enqueue()
    assert other.claim() == []

    pause_queue("default", actor="ada")

    assert worker.finish() == ["other"]
    assert other.claim() == [waiting.id]


def test_jobs_of_a_queue_without_workers_do_not_hold_up_others(declare, connect, move_clock):
    job = declare(concurrency=1)(export)
    gone, other = connect(), connect("other")
    job.enqueue_many([{}] * 40)
    gone.claim()
    first, second = job.using(queue="other").enqueue_many([{}] * 2)
    assert other.claim() == []
    gone.finish()

    move_clock("3 seconds")
    other.sweep()

    assert other.claim() == [first.id]
    other.finish()
    assert other.claim() == [second.id]


@pytest.mark.parametrize("is_edited", [True, False])
def test_a_parked_job_leaves_its_key_when_its_arguments_change(declare, connect, is_edited):
    unique = Unique(key="{region}", on_conflict="replace")
    job = declare(concurrency=Concurrency(1, key="{account_id}"), unique=unique)(export)
    worker = connect()
    *_, last = job.enqueue_many({"account_id": 1, "region": region} for region in ("eu", "us", "asia"))
    worker.claim()

    if is_edited:
        edit_job(last.id, {"account_id": 2, "region": "asia"}, actor="ada")
    else:
        job.enqueue(2, "asia")

    assert worker.claim() == [last.id]


def test_a_debounced_job_that_is_parked_still_waits_after_a_repeat(declare, connect, move_clock):
    job = declare(concurrency=1, debounce=Debounce(600))(export)
    worker = connect()
    job.enqueue_many([{"account_id": 1}, {"account_id": 2}])
    move_clock("601 seconds")
    worker.claim()

    repeat = job.enqueue(2)
    worker.finish()

    assert (repeat.is_duplicate, repeat.status()) == (True, JobState.SCHEDULED)


def test_releasing_a_parked_job_does_not_bypass_its_limit(declare, connect):
    job = declare(concurrency=1)(export)
    worker = connect()
    _, second = job.enqueue_many([{}] * 2)
    worker.claim()

    release_jobs([second.id], actor="ada")

    assert worker.claim() == []


def test_backlog_on_full_key_is_parked_quickly_and_does_not_block_other_jobs(declare, connect):
    job, plain = declare(concurrency=Concurrency(1, key="{account_id}"))(export), declare("tests.plain")(export)
    worker = connect()
    first, *_ = job.enqueue_many([{}] * 6000)
    other_key, other_type = job.enqueue(1), plain.enqueue()

    assert [claim.id for _ in range(16) for claim in worker.poll(1)] == [first.id, other_type.id, other_key.id]


def test_only_unused_keys_are_pruned(declare, connect, gateway):
    job = declare(concurrency=Concurrency(1, key="{account_id}"))(export)
    worker = connect()
    job.enqueue_many({"account_id": account} for account in ("done", "running", "parked", "parked"))
    done, _, parked = worker.poll()
    worker.finish(done)
    worker.finish(parked._replace(key_ids=None))

    assert prune_limit_keys(gateway, 0, 100, idle_seconds=3600) == (0, 0)
    assert prune_limit_keys(gateway, 0, 100, idle_seconds=0) == (1, 0)
    assert sorted(LimitKey.objects.values_list("key", flat=True)) == ["parked", "running"]
