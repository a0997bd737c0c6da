"""Test concurrent access to circuit breakers and quarantines, using real connections."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from django_pgbroker.domain.failures.breakers import BreakerState, CircuitBreaker, DeclaredBreaker
from django_pgbroker.domain.records import AttemptResult, ErrorRecord
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.maintenance.breakers import BreakerMonitor
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.failures.breakers import (
    Counts,
    change_breaker,
    choose_probes,
    declare_breakers,
    find_tripped_breakers,
    record_breaker_counts,
)
from django_pgbroker.store.failures.quarantine import count_crashes
from django_pgbroker.store.failures.suspended_jobs import park_suspended_jobs, wake_suspended_jobs
from django_pgbroker.store.workers import record_heartbeat
from tests.maintenance.plans import plan_of
from tests.store.jobs import completed

DECLARED = DeclaredBreaker("type:shop.send_receipt", CircuitBreaker(failures=5, window=60), ("shop.send_receipt",))
ERROR = ErrorRecord("builtins.ValueError", "no", "", 4711)


@pytest.fixture
def breaker(gateway, job_rows, rows):
    rows.worker(knows=[job_rows.job_type])
    [stored] = declare_breakers(gateway, [DECLARED])
    return stored


@pytest.fixture
def ten_gateways(broker_database):
    opened = [open_gateway("default", f"test worker {number}") for number in range(10)]
    yield opened
    for each in opened:
        each.connection.close()


def test_concurrent_workers_open_breaker_once(ten_gateways, rows, breaker):
    def record(gateway):
        noted = []
        while not noted:
            noted = record_breaker_counts(gateway, {breaker.id: Counts(5, 0)})
        return noted[0].is_opened

    with ThreadPoolExecutor(10) as pool:
        answers = list(pool.map(record, ten_gateways))
    assert answers.count(True) == 1
    assert rows.one("select count(*) from pgbroker.breaker_change") == 1
    assert rows.one("select state from pgbroker.breaker") == BreakerState.OPEN


def test_concurrent_counts_add_up(ten_gateways, rows, breaker):
    def record(gateway):
        for _ in range(20):
            while not record_breaker_counts(gateway, {breaker.id: Counts(0, 3)}):
                pass

    with ThreadPoolExecutor(10) as pool:
        list(pool.map(record, ten_gateways))
    assert rows.one("select window_successes from pgbroker.breaker") == 10 * 20 * 3


def test_recording_results_skips_locked_breaker(gateway, other_gateway, breaker):
    with other_gateway.transaction():
        other_gateway.connection.execute("select from pgbroker.breaker for update")
        assert record_breaker_counts(gateway, {breaker.id: Counts(5, 0)}) == []
    [noted] = record_breaker_counts(gateway, {breaker.id: Counts(5, 0)})
    assert noted.is_opened


def test_concurrent_declarations_create_each_breaker_once_without_deadlock(ten_gateways, rows, job_rows):
    declared = [DeclaredBreaker(f"type:{letter}", CircuitBreaker()) for letter in "abcdef"]
    with ThreadPoolExecutor(10) as pool:
        found = list(pool.map(lambda gateway: declare_breakers(gateway, declared), ten_gateways))
    assert {len(each) for each in found} == {6}
    assert rows.one("select count(*) from pgbroker.breaker") == 6


def test_counts_expire_after_two_half_windows(gateway, rows, breaker):
    record_breaker_counts(gateway, {breaker.id: Counts(4, 0)})
    rows.run("update pgbroker.breaker set window_began_at = now() - interval '31 s'")
    [noted] = record_breaker_counts(gateway, {breaker.id: Counts(0, 1)})
    assert noted.reason.startswith("4 of 5 ")
    rows.run("update pgbroker.breaker set window_began_at = now() - interval '31 s'")
    [noted] = record_breaker_counts(gateway, {breaker.id: Counts(1, 0)})
    assert (noted.reason[:7], noted.is_opened) == ("1 of 2 ", False)
    rows.run("update pgbroker.breaker set window_began_at = now() - interval '61 s'")
    [noted] = record_breaker_counts(gateway, {breaker.id: Counts(1, 0)})
    assert noted.reason.startswith("1 of 1 ")


def test_breaker_opens_only_at_failure_share(gateway, breaker):
    record_breaker_counts(gateway, {breaker.id: Counts(0, 6)})
    [noted] = record_breaker_counts(gateway, {breaker.id: Counts(5, 0)})
    assert not noted.is_opened
    [noted] = record_breaker_counts(gateway, {breaker.id: Counts(1, 0)})
    assert noted.is_opened


def test_results_are_ignored_while_breaker_is_open(gateway, rows, breaker):
    record_breaker_counts(gateway, {breaker.id: Counts(5, 0)})
    before = rows.gateway.connection.execute("select * from pgbroker.breaker").fetchone()
    record_breaker_counts(gateway, {breaker.id: Counts(5, 5)})
    assert rows.gateway.connection.execute("select * from pgbroker.breaker").fetchone() == before


def test_claim_skips_quarantined_job_type(gateway, job_rows, rows):
    job_rows.fill(5)
    rows.run("update pgbroker.job_type set quarantined_at = now()")
    assert job_rows.claim(gateway) == []
    rows.run("update pgbroker.job_type set quarantined_at = null")
    assert len(job_rows.claim(gateway)) == 5


def test_claim_racing_with_quarantine_keeps_its_jobs_running(gateway, other_gateway, job_rows, gate, rows):
    job_rows.fill(3)
    with gate.held(gateway, lambda: job_rows.claim(gateway)) as answer:
        rows.run("update pgbroker.job_type set quarantined_at = now()")
    claims = answer.result()
    assert len(claims) == 3
    assert park_suspended_jobs(other_gateway, 10) == []
    assert {rows.state_of(claim.id) for claim in claims} == {JobState.RUNNING}


def test_parking_skips_locked_jobs(gateway, other_gateway, job_rows, gate, rows):
    job_rows.fill(4)
    rows.run("update pgbroker.job_type set quarantined_at = now()")
    with other_gateway.transaction():
        other_gateway.connection.execute("select from pgbroker.job order by id limit 2 for update")
        assert sum(each.jobs for each in park_suspended_jobs(gateway, 10)) == 2
    assert sum(each.jobs for each in park_suspended_jobs(gateway, 10)) == 2


def test_concurrent_unparking_wakes_each_job_once(gateway, other_gateway, job_rows, rows):
    job_rows.fill(4)
    rows.run("update pgbroker.job_type set quarantined_at = now()")
    park_suspended_jobs(gateway, 10)
    rows.run("update pgbroker.job_type set quarantined_at = null")
    with gateway.transaction():
        first = wake_suspended_jobs(gateway, [-job_rows.job_type], 3)
        second = wake_suspended_jobs(other_gateway, [-job_rows.job_type], 10)
    assert [each.jobs for each in (*first, *second)] == [3, 1]


def test_job_promoted_during_quarantine_is_parked_not_claimed(gateway, other_gateway, job_rows, rows):
    job = job_rows.job(JobState.SCHEDULED)
    rows.run("update pgbroker.job_type set quarantined_at = now()")
    rows.run("update pgbroker.job set state = 0 where id = %s", job)
    assert job_rows.claim(other_gateway) == []
    park_suspended_jobs(gateway, 10)
    assert rows.state_of(job) is JobState.PARKED


def test_concurrent_breaker_ticks_allow_one_probe(gateway, other_gateway, job_rows, rows, breaker):
    job_rows.fill(3)
    record_breaker_counts(gateway, {breaker.id: Counts(5, 0)})
    rows.run("update pgbroker.breaker set probes_at = now()")
    with gateway.transaction():
        assert BreakerMonitor().tick(gateway, 10).breakers_changed
        assert find_tripped_breakers(other_gateway, 10) == []
    assert rows.one("select cardinality(probe_ids) from pgbroker.breaker") == 1
    assert rows.one("select sum(max_attempts) from pgbroker.job") == 3 * 3 + 1


def test_manual_close_wins_over_later_automatic_transition(gateway, other_gateway, rows, breaker):
    record_breaker_counts(gateway, {breaker.id: Counts(5, 0)})
    assert change_breaker(other_gateway, breaker.id, BreakerState.OPEN, BreakerState.CLOSED, reason=None, actor="ada")
    assert not change_breaker(gateway, breaker.id, BreakerState.OPEN, BreakerState.HALF_OPEN, reason="late")
    assert rows.one("select state from pgbroker.breaker") == BreakerState.CLOSED


def test_probe_is_claimed_once_and_not_again_after_failing(gateway, other_gateway, job_rows, rows, breaker):
    job_rows.fill(3)
    record_breaker_counts(gateway, {breaker.id: Counts(5, 0)})
    rows.run("update pgbroker.breaker set probes_at = now()")
    BreakerMonitor().tick(gateway, 10)
    [probe] = rows.one("select probe_ids from pgbroker.breaker")
    [claim] = job_rows.claim(gateway)
    assert claim.id == probe
    assert job_rows.claim(other_gateway) == []
    with gateway.transaction():
        acknowledge_jobs(
            gateway, [AttemptResult(claim.id, claim.lease_token, Outcome.FAILED, JobState.PENDING, error=ERROR)]
        )
        assert job_rows.claim(gateway) == []
    assert job_rows.claim(other_gateway) == []
    BreakerMonitor().tick(gateway, 10)
    assert rows.one("select state from pgbroker.breaker") == BreakerState.OPEN


@pytest.mark.parametrize("opened", ["type", "queue"])
def test_probe_is_blocked_by_other_breakers_and_quarantine(gateway, job_rows, rows, breaker, opened):
    [other] = declare_breakers(gateway, [DeclaredBreaker("queue:default", CircuitBreaker(), queue="default")])
    held, tried = (breaker.id, other.id) if opened == "type" else (other.id, breaker.id)
    job = job_rows.job()
    rows.run("update pgbroker.breaker set state = 2, probe_ids = array[%s]::bigint[] where id = %s", job, tried)
    rows.run("update pgbroker.breaker set state = 1 where id = %s", held)
    assert job_rows.claim(gateway) == []
    assert reported_probes(gateway, rows) == frozenset()
    rows.run("update pgbroker.breaker set state = 2, probe_ids = array[%s]::bigint[] where id = %s", job, held)
    assert reported_probes(gateway, rows) == {job}
    rows.run("update pgbroker.job_type set quarantined_at = now()")
    assert reported_probes(gateway, rows) == frozenset()
    rows.run("update pgbroker.job_type set quarantined_at = null")
    assert [claim.id for claim in job_rows.claim(gateway)] == [job]


def reported_probes(gateway, rows):
    worker = rows.one("select min(id) from pgbroker.worker")
    return record_heartbeat(gateway, worker, running_count=0, concurrency=1, wall_clock=0.0).suspensions.probes


def test_run_claimed_before_half_open_is_not_a_probe_result(gateway, job_rows, rows, breaker):
    claim = job_rows.claim_one(gateway)
    record_breaker_counts(gateway, {breaker.id: Counts(5, 0)})
    rows.run("update pgbroker.breaker set probes_at = now()")
    BreakerMonitor().tick(gateway, 10)
    acknowledge_jobs(
        gateway, [AttemptResult(claim.id, claim.lease_token, Outcome.FAILED, JobState.PENDING, error=ERROR)]
    )
    BreakerMonitor().tick(gateway, 10)
    assert rows.one("select probe_ids from pgbroker.breaker") == [claim.id]
    BreakerMonitor().tick(gateway, 10)
    assert rows.one("select state from pgbroker.breaker") == BreakerState.HALF_OPEN
    assert [each.id for each in job_rows.claim(gateway)] == [claim.id]


def test_lost_probe_reopens_breaker(gateway, other_gateway, job_rows, rows, breaker):
    job_rows.fill(1)
    record_breaker_counts(gateway, {breaker.id: Counts(5, 0)})
    rows.run("update pgbroker.breaker set probes_at = now()")
    BreakerMonitor().tick(gateway, 10)
    [claim] = job_rows.claim(gateway)
    BreakerMonitor().tick(other_gateway, 10)
    assert rows.one("select state from pgbroker.breaker") == BreakerState.HALF_OPEN
    acknowledge_jobs(gateway, [AttemptResult(claim.id, claim.lease_token, Outcome.LOST, JobState.SCHEDULED, 5.0)])
    BreakerMonitor().tick(other_gateway, 10)
    assert rows.one("select state from pgbroker.breaker") == BreakerState.OPEN


def test_a_completed_probe_closes_the_breaker(gateway, job_rows, rows, breaker):
    job_rows.fill(2)
    record_breaker_counts(gateway, {breaker.id: Counts(5, 0)})
    rows.run("update pgbroker.breaker set probes_at = now()")
    BreakerMonitor().tick(gateway, 10)
    [claim] = job_rows.claim(gateway)
    acknowledge_jobs(gateway, [completed(claim)])
    BreakerMonitor().tick(gateway, 10)
    assert rows.one("select state from pgbroker.breaker") == BreakerState.CLOSED
    BreakerMonitor().tick(gateway, 10)
    assert len(job_rows.claim(gateway)) == 1


def test_concurrent_choose_probes_picks_different_jobs(gateway, other_gateway, job_rows, rows, breaker):
    job_rows.fill(2)
    record_breaker_counts(gateway, {breaker.id: Counts(5, 0)})
    rows.run("update pgbroker.breaker set probes_at = now()")
    park_suspended_jobs(gateway, 10)
    [tripped] = find_tripped_breakers(gateway, 10)
    with gateway.transaction():
        [first] = choose_probes(gateway, tripped, 1)
        [second] = choose_probes(other_gateway, tripped, 1)
    assert first.id != second.id


def test_count_deaths_skips_locked_types_and_returns_them(gateway, other_gateway, rows, job_rows):
    rows.job_type("shop.other")
    other_gateway.connection.execute("set lock_timeout = '2s'")
    with gateway.transaction():
        count_crashes(gateway, ["shop.send_receipt"], 2, 60)
        assert count_crashes(other_gateway, ["shop.other", "shop.send_receipt"], 2, 60) == ((), {"shop.send_receipt"})
    assert count_crashes(other_gateway, ["shop.send_receipt"], 2, 60) == ((("shop.send_receipt", 2),), frozenset())
    # Job types that are already quarantined or don't exist need no retry.
    assert count_crashes(gateway, ["shop.send_receipt", "shop.gone"], 2, 60) == ((), frozenset())
    assert rows.one("select death_count from pgbroker.job_type where name = 'shop.other'") == 1
    assert rows.one("select count(*) from pgbroker.audit_entry") == 1


@pytest.mark.parametrize("cache_mode", ["force_custom_plan", "force_generic_plan"])
def test_claim_reads_no_jobs_when_queue_breaker_is_open(gateway, job_rows, cache_mode):
    job_rows.fill(2_000)
    declared = DeclaredBreaker("queue:default", CircuitBreaker(failures=1), queue="default")
    [stored] = declare_breakers(gateway, [declared])
    params = {
        "queue_id": job_rows.queue, "job_type_ids": f"{{{job_rows.job_type}}}", "floor": 0.0, "batch": 10, "begin": 10,
        "lease_seconds": 60.0, "worker_id": 1, "registration": None, "versions": "{}", "most_suspicion": 1,
        "suspect_room": "{}", "needs_permit": False,
        "scan": 10,
    }  # fmt: skip
    assert plan_of(gateway, "claim_jobs", params, cache_mode).rows_read["job"] > 0
    record_breaker_counts(gateway, {stored.id: Counts(1, 0)})
    assert plan_of(gateway, "claim_jobs", params, cache_mode).rows_read.get("job", 0) == 0


def test_parking_reads_no_jobs_when_nothing_is_suspended(gateway, job_rows, breaker):
    job_rows.fill(2_000)
    plan = plan_of(gateway, "park_suspended_jobs", {"batch": 100, "head": 1_000}, "force_generic_plan")
    assert plan.rows_read.get("job", 0) == 0
    record_breaker_counts(gateway, {breaker.id: Counts(5, 0)})
    plan = plan_of(gateway, "park_suspended_jobs", {"batch": 100, "head": 1_000}, "force_generic_plan")
    assert plan.rows_read["job"] > 0
