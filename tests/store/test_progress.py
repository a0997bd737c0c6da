"""Test storing job progress: fencing, locking and moving it to the archive."""

import sys

import pytest

from django_pgbroker.domain.progress import Progress, ProgressReport, make_progress
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.acknowledge import acknowledge_jobs, read_ack_report
from django_pgbroker.store.leases import reclaim_jobs, renew_leases
from django_pgbroker.store.progress import send_record_progress
from django_pgbroker.store.waiting_jobs import expire_jobs
from tests.store.jobs import completed, result

NOTHING = (frozenset(), frozenset())


def report(claim, done=1.0, total=None, stage=None):
    return ProgressReport(claim.id, claim.lease_token, Progress(done, total, stage))


def record(gateway, *reports):
    return read_ack_report(send_record_progress(gateway, reports))


def stored(job_rows):
    """Return the stored progress by job ID."""
    found = job_rows.rows.gateway.connection.execute("select job_id, done, total, stage from pgbroker.job_progress")
    return {job_id: tuple(progress) for job_id, *progress in found}


def test_the_newest_progress_of_many_jobs_is_stored_in_one_statement(gateway, job_rows):
    job_rows.fill(3)
    first, second, third = job_rows.claim(gateway)
    assert record(gateway, report(second, 5, 10, "load"), report(first, 1)) == NOTHING
    assert record(gateway, report(third, 0, 3), report(second, 6.5, 10, 'a "quoted" \\ stage')) == NOTHING
    assert stored(job_rows) == {
        first.id: (1, None, None), second.id: (6.5, 10, 'a "quoted" \\ stage'), third.id: (0, 3, None),
    }  # fmt: skip


def test_extreme_valid_progress_values_can_be_stored(gateway, job_rows):
    claim = job_rows.claim_one(gateway)
    for progress in (
        make_progress(sys.float_info.max, 5e-324, "\x00\ud800"), make_progress(10**300, 10**301), make_progress(-0.0),
    ):  # fmt: skip
        assert record(gateway, ProgressReport(claim.id, claim.lease_token, progress)) == NOTHING
        assert stored(job_rows)[claim.id] == progress
        assert acknowledge_jobs(gateway, [result(claim, Outcome.INTERRUPTED, JobState.PENDING)]) == NOTHING
        [claim] = job_rows.claim(gateway)
    record(gateway, report(claim, 1e308, 1.7e308))
    assert acknowledge_jobs(gateway, [completed(claim)]) == NOTHING
    assert float(job_rows.archived(claim.id)["progress"]["done"]) == 1.7e308


def test_job_row_is_updated_only_by_first_report(gateway, job_rows):
    claim = job_rows.claim_one(gateway)
    place = "select ctid::text, is_tracked from pgbroker.job where id = %s"
    record(gateway, report(claim, 1))
    at_first = gateway.connection.execute(place, [claim.id]).fetchone()
    for done in range(2, 5):
        record(gateway, report(claim, done))
    assert gateway.connection.execute(place, [claim.id]).fetchone() == at_first
    assert at_first[1] is True


def test_a_mark_alone_stores_no_progress(gateway, job_rows):
    claim = job_rows.claim_one(gateway)
    assert record(gateway, ProgressReport(claim.id, claim.lease_token, None)) == NOTHING
    assert stored(job_rows) == {}
    assert job_rows.live(claim.id)["is_tracked"] is True


def test_stale_claim_stores_no_progress_and_is_reported(gateway, other_gateway, job_rows):
    old = job_rows.claim_one(gateway)
    record(gateway, report(old, 1, 10))
    job_rows.expire_leases(old)
    assert len(reclaim_jobs(other_gateway, 10)) == 1
    assert record(gateway, report(old, 9, 10)).stale == {old.id}
    job_rows.rows.run("update pgbroker.job set state = 0")
    [new] = job_rows.claim(other_gateway)
    assert record(gateway, report(old, 9, 10)).stale == {old.id}
    assert stored(job_rows) == {old.id: (1, 10, None)}
    assert record(other_gateway, report(new, 2, 10)) == NOTHING
    assert stored(job_rows) == {old.id: (2, 10, None)}


def test_progress_for_finished_job_is_stale(gateway, job_rows):
    claim = job_rows.claim_one(gateway)
    acknowledge_jobs(gateway, [completed(claim)])
    assert record(gateway, report(claim)).stale == {claim.id}
    assert stored(job_rows) == {}


def test_row_locked_by_acknowledge_is_busy_and_others_are_written(gateway, other_gateway, job_rows):
    job_rows.fill(2)
    held, free = job_rows.claim(gateway)
    with other_gateway.transaction():
        acknowledge_jobs(other_gateway, [completed(held)])
        assert record(gateway, report(held), report(free)) == (frozenset({held.id}), frozenset())
    assert set(stored(job_rows)) == {free.id}


def test_progress_and_renewal_do_not_block_each_other(gateway, other_gateway, job_rows):
    claim = job_rows.claim_one(gateway)
    record(gateway, report(claim, 1))
    with other_gateway.transaction():
        record(other_gateway, report(claim, 2))
        assert not any(renew_leases(gateway, [claim], (), 60))
    with other_gateway.transaction():
        renew_leases(other_gateway, [claim], (), 60)
        assert record(gateway, report(claim, 3)) == NOTHING
    assert stored(job_rows)[claim.id] == (3, None, None)


@pytest.mark.parametrize(
    ("outcome", "next_state", "kept"),
    [
        (Outcome.COMPLETED, JobState.COMPLETED, {"done": 10, "total": 10, "stage": "load"}),
        (Outcome.CANCELLED, JobState.CANCELLED, {"done": 4, "total": 10, "stage": "load"}),
        (Outcome.FAILED, JobState.DEAD, {"done": 4, "total": 10, "stage": "load"}),
    ],
)
def test_archive_keeps_last_progress_and_completion_sets_done_to_total(gateway, job_rows, outcome, next_state, kept):
    claim = job_rows.claim_one(gateway)
    record(gateway, report(claim, 4, 10, "load"))
    assert acknowledge_jobs(gateway, [result(claim, outcome, next_state)]) == NOTHING
    assert job_rows.archived(claim.id)["progress"] == kept
    assert stored(job_rows) == {}


def test_completion_without_total_keeps_done(gateway, job_rows):
    claim = job_rows.claim_one(gateway)
    record(gateway, report(claim, 4))
    acknowledge_jobs(gateway, [completed(claim)])
    assert job_rows.archived(claim.id)["progress"] == {"done": 4, "total": None, "stage": None}


def test_job_without_progress_is_archived_with_null_progress(gateway, job_rows):
    job_rows.fill(2)
    plain, tracked = job_rows.claim(gateway)
    record(gateway, report(tracked))
    acknowledge_jobs(gateway, [completed(plain), completed(tracked)])
    assert job_rows.archived(plain.id)["progress"] is None
    assert job_rows.archived(tracked.id)["progress"] == {"done": 1, "total": None, "stage": None}


@pytest.mark.parametrize(
    ("outcome", "next_state"),
    [(Outcome.FAILED, JobState.SCHEDULED), (Outcome.INTERRUPTED, JobState.PENDING), (Outcome.LOST, JobState.SCHEDULED)],
)
def test_progress_stays_while_the_job_waits_for_another_attempt(gateway, job_rows, outcome, next_state):
    claim = job_rows.claim_one(gateway)
    record(gateway, report(claim, 4, 10))
    acknowledge_jobs(gateway, [result(claim, outcome, next_state)])
    assert stored(job_rows) == {claim.id: (4, 10, None)}


def test_expired_job_is_archived_with_its_progress(gateway, job_rows):
    claim = job_rows.claim_one(gateway)
    record(gateway, report(claim, 4, 10))
    acknowledge_jobs(gateway, [result(claim, Outcome.FAILED, JobState.SCHEDULED)])
    job_rows.rows.run("update pgbroker.job set expires_at = now() - interval '1 s'")
    plain = job_rows.job(expires_in=-1)
    assert set(expire_jobs(gateway, 10)) == {claim.id, plain}
    assert job_rows.archived(claim.id)["progress"] == {"done": 4, "total": 10, "stage": None}
    assert job_rows.archived(plain)["progress"] is None
    assert stored(job_rows) == {}
