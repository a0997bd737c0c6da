"""Test what acknowledging writes for each outcome: job state, execution history and statistics."""

from datetime import datetime

import pytest

from django_pgbroker.domain.states import UNCOUNTED_OUTCOMES, JobState, Outcome
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.leases import reclaim_jobs, renew_leases
from tests.store.jobs import ERROR, OUTCOMES, completed, result

NOTHING = (frozenset(), frozenset())


@pytest.mark.parametrize(("outcome", "next_state"), OUTCOMES)
def test_job_moves_to_next_state_and_counters_are_updated(gateway, job_rows, outcome, next_state):
    claim = job_rows.claim_one(gateway, attempt=1)

    assert acknowledge_jobs(gateway, [result(claim, outcome, next_state)]) == NOTHING

    assert job_rows.rows.state_of(claim.id) is next_state
    row = job_rows.archived(claim.id) if next_state.is_finished else job_rows.live(claim.id)
    assert row["attempt"] == (1 if outcome in UNCOUNTED_OUTCOMES else 2)
    assert row["deaths"] == (outcome is Outcome.LOST)
    assert row["interruptions"] == (outcome is Outcome.INTERRUPTED)
    assert bool(job_rows.live(claim.id)) is not next_state.is_finished
    assert bool(job_rows.rows.one("select true from pgbroker.job_payload")) is not next_state.is_finished


def test_every_outcome_except_release_records_execution_and_stats(gateway, job_rows):
    job_rows.fill(len(OUTCOMES))
    claims = job_rows.claim(gateway, len(OUTCOMES))
    pairs = list(zip(claims, OUTCOMES, strict=True))
    acknowledge_jobs(gateway, [result(claim, *transition, reason="because") for claim, transition in pairs])

    for claim, (outcome, _) in pairs:
        executions = job_rows.executions(claim.id)
        if outcome is Outcome.RELEASED:
            assert executions == []
            continue
        [row] = executions
        assert (row["lease_token"], row["outcome"], row["attempt"], row["worker_id"]) == (
            claim.lease_token, int(outcome), 1, 1,
        )  # fmt: skip
        assert (row["reason"], row["run_microseconds"]) == ("because", 1500)
        error = ERROR if outcome in {Outcome.FAILED, Outcome.TIMED_OUT} else (None,) * 4
        assert [row[key] for key in ("error_class", "error_message", "traceback", "fingerprint")] == list(error)
    assert job_rows.rows.one("select sum(jobs) from pgbroker.stat_minute") == len(OUTCOMES) - 1


def test_archived_job_keeps_columns_of_live_job(gateway, job_rows):
    job_id = job_rows.job(priority=4, max_attempts=5)
    before = job_rows.live(job_id)
    [claim] = job_rows.claim(gateway)
    acknowledge_jobs(gateway, [completed(claim, result='{"total": [1, "ü"]}')])

    row = job_rows.archived(job_id)
    for column in ("tenant_id", "queue_id", "job_type_id", "created_at", "available_at", "priority", "max_attempts"):
        assert row[column] == before[column], column
    assert (row["arguments"], row["headers"], row["version"]) == ({"order_id": 7}, {"trace": "abc"}, 2)
    assert (row["correlation_id"], row["created_by"], row["result"]) == ("c-1", "alice", {"total": [1, "ü"]})
    assert (row["error_class"], row["error_message"], row["fingerprint"], row["reason"]) == (None, None, None, None)
    assert job_rows.rows.one("select tableoid::regclass::text from pgbroker.archived_job") != (
        "pgbroker.archived_job_finished_default"
    )


def test_dead_letter_is_stored_in_dead_partition_with_error_and_payload(gateway, job_rows):
    claim = job_rows.claim_one(gateway)
    acknowledge_jobs(gateway, [result(claim, Outcome.FAILED, JobState.DEAD, reason="attempts spent")])

    row = job_rows.archived(claim.id)
    assert (row["error_class"], row["error_message"], row["fingerprint"]) == (ERROR[0], ERROR[1], ERROR[3])
    assert (row["reason"], row["arguments"]) == ("attempts spent", {"order_id": 7})
    assert (
        job_rows.rows.one("select tableoid::regclass::text from pgbroker.archived_job") == "pgbroker.archived_job_dead"
    )


def test_job_without_payload_is_still_archived(gateway, job_rows):
    claim = job_rows.claim_one(gateway)
    job_rows.rows.run("delete from pgbroker.job_payload")
    assert acknowledge_jobs(gateway, [completed(claim)]) == NOTHING
    assert job_rows.rows.state_of(claim.id) is JobState.COMPLETED


def test_rows_go_to_default_partitions_when_no_partition_matches(gateway, job_rows, move_clock):
    move_clock("5 years")
    claim = job_rows.claim_one(gateway)
    assert acknowledge_jobs(gateway, [completed(claim)]) == NOTHING
    assert job_rows.rows.one("select tableoid::regclass::text from pgbroker.archived_job") == (
        "pgbroker.archived_job_finished_default"
    )
    assert job_rows.rows.one("select tableoid::regclass::text from pgbroker.execution") == "pgbroker.execution_default"


def test_released_job_keeps_its_queue_position(gateway, job_rows):
    job_id = job_rows.job(priority=2)
    before = job_rows.live(job_id)
    [claim] = job_rows.claim(gateway)
    acknowledge_jobs(gateway, [result(claim, Outcome.RELEASED, JobState.PENDING)])
    assert job_rows.live(job_id) == before


def test_losing_unstarted_claim_counts_no_attempt_or_crash(gateway, job_rows):
    job_rows.fill(2)
    begun, waiting = job_rows.claim(gateway, begin=1)
    job_rows.rows.run("update pgbroker.job set worker_id = id")  # Each was lost alone.
    job_rows.expire_leases(begun, waiting)
    assert {job.id: job.next_state for job in reclaim_jobs(gateway, 10)} == {
        begun.id: JobState.SCHEDULED, waiting.id: JobState.PENDING,
    }  # fmt: skip

    assert [job_rows.live(begun.id)[key] for key in ("attempt", "lapses", "deaths")] == [1, 1, 1]
    assert [job_rows.live(waiting.id)[key] for key in ("attempt", "lapses", "deaths")] == [0, 1, 0]
    assert [job_rows.executions(each.id)[0]["outcome"] for each in (begun, waiting)] == [Outcome.LOST, Outcome.LOST]


def test_renewal_marks_prefetched_claim_as_started(gateway, job_rows):
    job_rows.fill(2)
    ran, waited = job_rows.claim(gateway, begin=0)
    renew_leases(gateway, [ran, waited], {ran.id}, 60)
    job_rows.expire_leases(ran, waited)
    reclaim_jobs(gateway, 10)
    assert [job_rows.live(each.id)["suspicion"] for each in (ran, waited)] == [1, 0]


def test_renewal_does_not_clear_started_mark(gateway, job_rows):
    claim = job_rows.claim_one(gateway)
    renew_leases(gateway, [claim], set(), 60)
    job_rows.expire_leases(claim)
    reclaim_jobs(gateway, 10)
    assert job_rows.live(claim.id)["attempt"] == 1


def test_interrupted_job_keeps_its_queue_position(gateway, job_rows):
    job_id = job_rows.job(priority=2)
    before = job_rows.live(job_id)
    [claim] = job_rows.claim(gateway)
    acknowledge_jobs(gateway, [result(claim, Outcome.INTERRUPTED, JobState.PENDING)])
    assert job_rows.live(job_id) == {**before, "interruptions": 1}


def test_retry_delay_starts_now_and_priority_is_kept(gateway, job_rows):
    claim = job_rows.claim_one(gateway, priority=2, due_in=-3600)
    acknowledge_jobs(gateway, [result(claim, Outcome.FAILED, JobState.SCHEDULED, delay_seconds=90.5)])

    row = job_rows.live(claim.id)
    due_in, lifted = job_rows.rows.gateway.connection.execute(
        "select extract(epoch from available_at - now())::float8,"
        " extract(epoch from available_at - claim_order)::float8 from pgbroker.job"
    ).fetchone()
    assert 85 < due_in <= 90.5
    assert lifted == 2 * 60
    assert [row[key] for key in ("lease_token", "leased_at", "lease_expires_at", "started_at", "worker_id")] == [
        None
    ] * 5


def test_mixed_batch_applies_each_result_to_its_own_job(gateway, job_rows):
    job_rows.fill(24)
    claims = job_rows.claim(gateway, 24)
    results = [
        result(claim, *OUTCOMES[number % len(OUTCOMES)], reason=f"job {claim.id}", run_microseconds=claim.id * 1000)
        for number, claim in enumerate(claims)
    ]
    assert acknowledge_jobs(gateway, results[::-1]) == NOTHING

    for each in results:
        assert job_rows.rows.state_of(each.job_id) is each.next_state
        executions = job_rows.executions(each.job_id)
        assert [row["outcome"] for row in executions] == [each.outcome][: each.outcome]
        assert all(row["reason"] == each.reason for row in executions)
        assert all(row["run_microseconds"] == each.run_microseconds for row in executions)


def test_minute_stats_match_executions(gateway, job_rows):
    job_rows.fill(60)
    while claims := job_rows.claim(gateway, 12):
        choices = [pair for pair in OUTCOMES if pair[1].is_finished or pair[0] is Outcome.SNOOZED]
        acknowledge_jobs(
            gateway,
            [
                result(claim, *choices[number % len(choices)], run_microseconds=4_000 * (number + 1))
                for number, claim in enumerate(claims)
            ],
        )

    by_outcome = (
        "select jsonb_object_agg(outcome, numbers) from (select outcome, jsonb_build_array({}) as numbers"
        " from pgbroker.{} group by outcome) as row"
    )
    stats = job_rows.rows.one(by_outcome.format("sum(jobs), sum(run_microseconds)", "stat_minute"))
    assert stats == job_rows.rows.one(by_outcome.format("count(*), sum(run_microseconds)", "execution"))
    assert sum(jobs for jobs, _ in stats.values()) == 60
    assert job_rows.rows.one("select count(distinct run_bucket) from pgbroker.stat_minute") >= 4


def test_run_bucket_is_log2_of_milliseconds(gateway, job_rows):
    buckets = {0: 0, 999: 0, 1000: 1, 1999: 1, 2000: 2, 3999: 2, 4000: 3, 10**12: 27}
    job_rows.fill(len(buckets))
    claims = job_rows.claim(gateway, len(buckets))
    acknowledge_jobs(
        gateway, [completed(claim, run_microseconds=ran) for claim, ran in zip(claims, buckets, strict=True)]
    )
    found = job_rows.rows.one("select array_agg(run_bucket order by run_bucket) from pgbroker.stat_minute")
    assert found == sorted(set(buckets.values()))
    assert job_rows.rows.one("select jobs from pgbroker.stat_minute where run_bucket = 0") == 2


def test_finished_at_is_time_of_acknowledgement(gateway, job_rows):
    claim = job_rows.claim_one(gateway)
    before = job_rows.rows.one("select clock_timestamp()")
    acknowledge_jobs(gateway, [completed(claim)])
    after = job_rows.rows.one("select clock_timestamp()")
    assert before <= datetime.fromisoformat(job_rows.archived(claim.id)["finished_at"]) <= after
