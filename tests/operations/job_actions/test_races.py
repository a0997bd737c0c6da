"""A job action racing with a worker, a maintenance task or another action on a second connection."""

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from django.contrib.auth import get_user_model
from django.db import connection, transaction
from django.test import Client
from django.utils import timezone

from django_pgbroker import BrokerDatabaseError, JobFilter
from django_pgbroker.domain.action_report import RefusalKind
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import AuditEntry, Job
from django_pgbroker.operations.actions.jobs import cancel_jobs, redrive_jobs
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.claim import claim_one_job
from django_pgbroker.store.leases import renew_leases
from tests.admin.forms import find_confirmation
from tests.admin.pages import levels_of, list_url
from tests.factories import JobFactory, QueueFactory
from tests.maintenance.connections import other_gateway, rows
from tests.maintenance.waiting import wait_until
from tests.operations.job_actions.cases import ACTION_CASES, make_job, state_of

pytestmark = pytest.mark.slow

__all__ = ["other_gateway", "rows"]

EVERY_ACTION = pytest.mark.parametrize("case", ACTION_CASES, ids=lambda case: case.action.name)


def claim(gateway, job_id):
    return bool(gateway.fetch("claim_one_job", {"id": job_id, "lease_seconds": 60.0, "worker_id": 1}))


def complete(gateway, job_id):
    return acknowledge(gateway, job_id, Outcome.COMPLETED, JobState.COMPLETED)


def retry_later(gateway, job_id):
    return acknowledge(gateway, job_id, Outcome.FAILED, JobState.SCHEDULED)


def die(gateway, job_id):
    return acknowledge(gateway, job_id, Outcome.FAILED, JobState.DEAD)


def acknowledge(gateway, job_id, outcome, next_state):
    token = Job.objects.using("default").values_list("lease_token", flat=True).filter(pk=job_id).first()
    report = acknowledge_jobs(gateway, [AttemptResult(job_id, token or 0, outcome, next_state, delay_seconds=600.0)])
    return not report.busy and not report.stale


def promote(gateway, job_id):
    return gateway.execute("promote_one_job", {"id": job_id}) == 1


def expire(gateway, job_id):
    gateway.connection.execute("update pgbroker.job set expires_at = now() - interval '1 s' where id = %s", [job_id])
    return bool(gateway.fetch("expire_jobs", {"batch": 10}))


def action(name, **more):
    def racer(gateway, job_id):
        return bool(gateway.fetch(name, {"ids": array_of_integers([job_id]), **more}))

    racer.__name__ = name
    return racer


WHO = {"actor": "grace", "reason": None}

#: The competing operations, by the job's initial state.
RACERS = {
    JobState.PENDING: [claim, expire, action("cancel_jobs", **WHO)],
    JobState.SCHEDULED: [promote, expire, action("cancel_jobs", **WHO), action("run_jobs_now")],
    JobState.PARKED: [action("release_jobs"), expire, action("cancel_jobs", **WHO)],
    JobState.BLOCKED: [expire, action("cancel_jobs", **WHO)],
    JobState.RUNNING: [complete, retry_later, die],
    JobState.DEAD: [
        action("discard_jobs", **WHO),
        action("redrive_jobs", keep_attempts=False, timeout_seconds=60, is_revival=False, at_most_once="{}"),
    ],
    JobState.CANCELLED: [
        action("redrive_jobs", keep_attempts=True, timeout_seconds=60, is_revival=False, at_most_once="{}")
    ],
    JobState.EXPIRED: [
        action("redrive_jobs", keep_attempts=True, timeout_seconds=60, is_revival=False, at_most_once="{}")
    ],
}

#: The job's state after each competing operation.
AFTER = {
    "claim": JobState.RUNNING,
    "expire": JobState.EXPIRED,
    "cancel_jobs": JobState.CANCELLED,
    "promote": JobState.PENDING,
    "run_jobs_now": JobState.PENDING,
    "release_jobs": JobState.PENDING,
    "complete": JobState.COMPLETED,
    "retry_later": JobState.SCHEDULED,
    "die": JobState.DEAD,
    "discard_jobs": JobState.CANCELLED,
    "redrive_jobs": JobState.PENDING,
}

#: Races in which the action applies to the job before or after the racer. test_matrix.py covers the other refusals.
EVERY_RACE = pytest.mark.parametrize(
    ("case", "state", "racer"),
    [
        pytest.param(case, state, racer, id=f"{state.label}-{racer.__name__}-{case.action.name}")
        for state, racers in RACERS.items()
        for racer in racers
        for case in ACTION_CASES
        if case.action.applies_to(state) or case.action.applies_to(AFTER[racer.__name__])
    ],
)


def check(report, case, job_id, met):
    """Check that the action changed the job once or refused it, as expected for a job in state ``met``."""
    if case.action.applies_to(met):
        assert (report.changed, report.refused) == (1, 0)
        assert state_of(job_id) is case.target(met)
    else:
        assert (report.changed, report.refused) == (0, 1)
        assert state_of(job_id) is met
    entries = AuditEntry.objects.filter(actor="ada").values_list("before__state", flat=True)
    assert list(entries) == [met.label] * report.changed


@EVERY_RACE
def test_action_waits_for_competing_transaction_and_sees_its_result(  # noqa: PLR0917
    case, state, racer, broker_database, other_gateway, rows
):
    job_id = make_job(state)

    def call():
        try:
            return case.call(job_id, actor="ada")
        finally:
            connection.close()

    waiting = "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and query ~ 'for (no key )?update'"
    with ThreadPoolExecutor(1) as pool:
        with other_gateway.transaction():
            assert racer(other_gateway, job_id), "the racer has the job"
            future = pool.submit(call)
            wait_until(lambda: future.done() or rows.one(waiting), "the action waits")
            assert not future.done(), "the action did not wait for the competing transaction"
        report = future.result(timeout=60)
    check(report, case, job_id, AFTER[racer.__name__])


@EVERY_ACTION
@pytest.mark.parametrize("state", [JobState.PENDING, JobState.SCHEDULED, JobState.RUNNING], ids=str)
def test_worker_skips_job_locked_by_action_and_succeeds_after_commit(case, state, broker_database, other_gateway):
    job_id = make_job(state)
    token = Job.objects.get(pk=job_id).lease_token
    with transaction.atomic():
        report = case.call(job_id, actor="ada")
        held = state_of(job_id)
        other_gateway.connection.execute("set lock_timeout = '5s'")
        if state is JobState.RUNNING:
            result = AttemptResult(job_id, token, Outcome.COMPLETED, JobState.COMPLETED)
            assert acknowledge_jobs(other_gateway, [result]).busy == {job_id}
        else:
            assert not claim(other_gateway, job_id)
    if state is JobState.RUNNING:
        assert not any(acknowledge_jobs(other_gateway, [result]))
        ended = JobState.CANCELLED if case.action.name == "job.cancel" else JobState.COMPLETED
        assert state_of(job_id) is ended
    else:
        assert claim(other_gateway, job_id) is (held is JobState.PENDING)
    assert AuditEntry.objects.count() == report.changed


def test_action_times_out_on_locked_job(broker_database, other_gateway, monkeypatch):
    monkeypatch.setattr("django_pgbroker.operations.actions.job_batch._LOCK_TIMEOUT_MILLISECONDS", 50)
    job_id = make_job(JobState.PENDING)
    with other_gateway.transaction():
        other_gateway.connection.execute("select from pgbroker.job for update")
        with pytest.raises(BrokerDatabaseError) as raised:
            cancel_jobs(job_id, actor="ada")
        assert raised.value.sqlstate == "55P03"
    assert cancel_jobs(job_id, actor="ada").changed == 1


def test_concurrent_bulk_actions_do_not_deadlock_or_lose_jobs(broker_database):
    """Jobs move back and forth between the tables, so locking them out of order would cause a deadlock."""
    ids = [make_job(JobState.DEAD) for _ in range(60)]

    def loop(action, chosen):
        done = 0
        try:
            for _ in range(30):
                report = action(chosen, actor="ada")
                assert RefusalKind.NOT_FOUND not in {refusal.kind for refusal in report.refusals}
                done += report.changed
        finally:
            connection.close()
        return done

    with ThreadPoolExecutor(3) as pool:
        loops = [(redrive_jobs, ids), (cancel_jobs, ids), (redrive_jobs, ids[::2])]
        changed = [each.result(timeout=30) for each in [pool.submit(loop, *one) for one in loops]]
    assert sum(changed) >= len(ids)
    assert {state_of(job_id) for job_id in ids} <= {JobState.PENDING, JobState.CANCELLED}
    assert sum(AuditEntry.objects.values_list("count", flat=True)) == sum(changed)


def test_lease_renewal_skips_job_locked_by_action_and_renews_others(broker_database, other_gateway):
    job_id, other = make_job(JobState.PENDING), make_job(JobState.PENDING)
    claims = [claim_one_job(other_gateway, each, 1, 60.0) for each in (job_id, other)]
    with transaction.atomic():
        cancel_jobs(job_id, actor="ada")
        other_gateway.connection.execute("set lock_timeout = '5s'")
        assert not renew_leases(other_gateway, claims, {job_id, other}, 3600.0).stale
    far = timezone.now() + timedelta(minutes=30)
    assert [job.lease_expires_at > far for job in Job.objects.order_by("id")] == [False, True]


def race(other_gateway, rows, statement, call):
    """Return the result of a call that has to wait for a statement of another transaction."""

    def call_and_close():
        try:
            return call()
        finally:
            connection.close()

    waiting = "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and datname = current_database()"
    with ThreadPoolExecutor(1) as pool:
        with other_gateway.transaction():
            other_gateway.connection.execute(statement, prepare=False)
            future = pool.submit(call_and_close)
            wait_until(lambda: future.done() or rows.one(waiting), "the action waits")
        return future.result(timeout=60)


def test_search_skips_a_job_that_is_edited_while_the_action_waits(broker_database, other_gateway, rows, monkeypatch):
    monkeypatch.setattr("django_pgbroker.operations.actions.job_batch._LOCK_TIMEOUT_MILLISECONDS", 60_000)
    edited, other = (JobFactory(payload__arguments={"campaign": "spring"}).pk for _ in range(2))
    edit = (
        f"select from pgbroker.job where id = {edited} for no key update;"
        f"update pgbroker.job_payload set arguments = '{{}}' where job_id = {edited}"
    )
    report = race(other_gateway, rows, edit, lambda: cancel_jobs(JobFilter(search="campaign=spring"), actor="ada"))
    assert (report.ids, report.refused) == ((other,), 0)


def test_admin_keeps_a_pause_that_is_committed_while_it_resumes(broker_database, other_gateway, rows, monkeypatch):
    monkeypatch.setattr("django_pgbroker.operations.databases._REQUEST_LOCK_TIMEOUT_MILLISECONDS", 60_000)
    queue, browser = QueueFactory(name="mail", paused_at=timezone.now(), paused_by="ada"), Client()
    browser.force_login(get_user_model().objects.create_superuser("root"))
    form = find_confirmation(browser.post(f"{list_url('queue')}{queue.pk}/resume/"))

    page = race(other_gateway, rows, "update pgbroker.queue set paused_by = 'bob'", lambda: form.submit(browser))

    queue.refresh_from_db()
    assert (levels_of(page), queue.paused_by) == (["error"], "bob")
