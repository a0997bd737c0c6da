"""Test storing steps and cursors: on the handler's connection, fenced, and deleted with the job."""

import threading

import pytest
from django.db import DatabaseError, connection, transaction

from django_pgbroker.domain.progress import ProgressReport
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.acknowledge import acknowledge_jobs, read_ack_report
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.leases import reclaim_jobs, renew_leases
from django_pgbroker.store.progress import CURSOR, find_steps, record_step, send_record_progress
from django_pgbroker.store.waiting_jobs import expire_jobs
from tests.maintenance.waiting import wait_until
from tests.store.jobs import completed, result

NOTHING = (frozenset(), frozenset())


@pytest.fixture
def caller(broker_database) -> CallerGateway:
    """The gateway that a handler uses."""
    return CallerGateway()


def save_step(caller, claim, name="load", result="7"):
    return record_step(caller, claim.id, claim.lease_token, name, result)


def mark(gateway, claim):
    assert (
        read_ack_report(send_record_progress(gateway, [ProgressReport(claim.id, claim.lease_token, None)])) == NOTHING
    )


def test_steps_and_cursor_round_trip(gateway, caller, job_rows):
    claim, other = job_rows.claim_one(gateway), job_rows.claim_one(gateway)
    assert save_step(caller, claim, "load", '{"rows": 3}')
    assert save_step(caller, claim, 'an "odd" name', "null")
    assert save_step(caller, claim, CURSOR, "41")
    assert save_step(caller, claim, CURSOR, "42")
    assert save_step(caller, other, "load", "1")
    assert find_steps(caller, claim.id) == {
        "load": ('{"rows": 3}', None),
        'an "odd" name': ("null", None),
        CURSOR: ("42", None),
    }


def test_stale_claim_cannot_record_steps(gateway, other_gateway, caller, job_rows):
    old = job_rows.claim_one(gateway)
    assert save_step(caller, old, "load", "1")
    job_rows.expire_leases(old)
    assert len(reclaim_jobs(other_gateway, 10)) == 1
    assert not save_step(caller, old, "send", "1")
    job_rows.rows.run("update pgbroker.job set state = 0")
    [new] = job_rows.claim(other_gateway)
    assert not save_step(caller, old, "load", "666")
    assert not save_step(caller, old, CURSOR, "666")
    assert find_steps(caller, old.id) == {"load": ("1", None)}
    assert save_step(caller, new, "send", "2")
    assert find_steps(caller, old.id) == {"load": ("1", None), "send": ("2", None)}


def test_step_is_saved_only_if_handler_transaction_commits(gateway, caller, job_rows):
    claim = job_rows.claim_one(gateway)
    with transaction.atomic():
        assert save_step(caller, claim, "undone")
        transaction.set_rollback(True)
    with transaction.atomic():
        assert save_step(caller, claim, "done")
    assert set(find_steps(caller, claim.id)) == {"done"}


def test_unstorable_step_does_not_break_handler_transaction(gateway, caller, job_rows):
    claim = job_rows.claim_one(gateway)
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("create temporary table mine (id int) on commit drop")
        with pytest.raises(DatabaseError):
            save_step(caller, claim, "x" * 201)
        cursor.execute("insert into mine values (1)")
        assert save_step(caller, claim, "load")
    assert set(find_steps(caller, claim.id)) == {"load"}


def test_uncommitted_step_allows_renewal_but_prevents_reclaim(gateway, other_gateway, caller, job_rows):
    """Otherwise the step's effects could commit after another worker has repeated them."""
    claim = job_rows.claim_one(gateway)
    with transaction.atomic():
        assert save_step(caller, claim)
        assert renew_leases(gateway, [claim], {claim.id}, 60) == (frozenset(),) * 3
        mark(gateway, claim)
        job_rows.rows.run("update pgbroker.job set cancel_requested_at = now() where id = %s", claim.id)
        job_rows.rows.run("update pgbroker.job set cancel_requested_at = null where id = %s", claim.id)
        job_rows.expire_leases(claim)
        assert reclaim_jobs(other_gateway, 10) == []
        assert acknowledge_jobs(gateway, [completed(claim)]).busy == {claim.id}
    assert acknowledge_jobs(gateway, [completed(claim)]) == NOTHING
    assert find_steps(caller, claim.id) == {}


def test_step_waits_for_concurrent_reclaim_and_is_rejected(gateway, other_gateway, caller, job_rows):
    claim = job_rows.claim_one(gateway)
    job_rows.expire_leases(claim)
    answers = []

    def try_to_save():
        answers.append(save_step(CallerGateway(), claim))
        connection.close()

    thread = threading.Thread(target=try_to_save)
    with other_gateway.transaction():
        assert len(reclaim_jobs(other_gateway, 10)) == 1
        thread.start()
        waiting = "select 1 from pg_stat_activity where wait_event_type = 'Lock' and query like '%%job_step as step%%'"
        wait_until(lambda: job_rows.rows.one(waiting), "the step waits")
    thread.join(60)
    assert answers == [False]
    assert find_steps(caller, claim.id) == {}


@pytest.mark.parametrize(
    ("transition", "is_kept"),
    [
        ((Outcome.COMPLETED, JobState.COMPLETED), False),
        ((Outcome.CANCELLED, JobState.CANCELLED), False),
        ((Outcome.FAILED, JobState.DEAD), True),
        ((Outcome.FAILED, JobState.SCHEDULED), True),
        ((Outcome.INTERRUPTED, JobState.PENDING), True),
        ((Outcome.LOST, JobState.SCHEDULED), True),
    ],
)
def test_steps_are_kept_only_for_retries_and_dead_letters(gateway, caller, job_rows, transition, is_kept):
    claim, other = job_rows.claim_one(gateway), job_rows.claim_one(gateway)
    for each in (claim, other):
        mark(gateway, each)
        save_step(caller, each)
        save_step(caller, each, CURSOR, "42")
    acknowledge_jobs(gateway, [result(claim, *transition)])
    assert bool(find_steps(caller, claim.id)) is is_kept
    assert len(find_steps(caller, other.id)) == 2


def test_steps_are_deleted_when_job_expires(gateway, caller, job_rows):
    claim = job_rows.claim_one(gateway)
    mark(gateway, claim)
    save_step(caller, claim)
    acknowledge_jobs(gateway, [result(claim, Outcome.FAILED, JobState.SCHEDULED)])
    job_rows.rows.run("update pgbroker.job set expires_at = now() - interval '1 s'")
    assert expire_jobs(gateway, 10) == [claim.id]
    assert find_steps(caller, claim.id) == {}


def test_a_large_value_is_only_read_by_its_name(gateway, caller, job_rows):
    job_rows.fill(1)
    [claim] = job_rows.claim(gateway, 1)
    text = f'"{"x" * 100_000}"'
    save_step(caller, claim, "large", text)

    assert find_steps(caller, claim.id) == {"large": None}
    assert find_steps(caller, claim.id, "large") == {"large": (text, None)}


def test_a_cursor_that_the_previous_release_replaced_has_no_types(gateway, caller, job_rows):
    job_rows.fill(1)
    [claim] = job_rows.claim(gateway, 1)
    record_step(caller, claim.id, claim.lease_token, CURSOR, "[1]", types='{"pgbroker.types": ["tuple"]}')
    assert find_steps(caller, claim.id)[CURSOR].types == '{"pgbroker.types": ["tuple"]}'

    job_rows.rows.run("update pgbroker.job_step set result = '2', lease_token = lease_token + 1")

    assert find_steps(caller, claim.id) == {CURSOR: ("2", None)}
