"""Two processes at a breaker, or at a quarantine, at the same time, with real connections."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from django_pgbroker.domain.failures.breaker_states import BreakerState
from django_pgbroker.domain.failures.breakers import CircuitBreaker, DeclaredBreaker
from django_pgbroker.domain.records import ErrorRecord, Verdict
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.maintenance.gatekeeper import Gatekeeper
from django_pgbroker.runtime.connections import open_gateway
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.failures.barred_jobs import park_barred_jobs, wake_barred_jobs
from django_pgbroker.store.failures.breakers import (
    Counts,
    change_breaker,
    choose_probes,
    declare_breakers,
    find_tripped_breakers,
    note_results,
)
from django_pgbroker.store.failures.quarantine import count_deaths
from django_pgbroker.store.workers import beat_worker
from tests.maintenance.plans import plan_of
from tests.store.jobs import completed

DECLARED = DeclaredBreaker("type:shop.send_receipt", CircuitBreaker(failures=5, window=60), ("shop.send_receipt",))
ERROR = ErrorRecord("builtins.ValueError", "no", "", 4711)


@pytest.fixture
def breaker(gateway, shop, rows):
    rows.worker(knows=[shop.job_type])
    [stored] = declare_breakers(gateway, [DECLARED])
    return stored


@pytest.fixture
def ten(broker_database):
    opened = [open_gateway("default", f"test worker {number}") for number in range(10)]
    yield opened
    for each in opened:
        each.connection.close()


def test_ten_workers_that_open_a_breaker_at_once_record_one_change(ten, rows, breaker):
    def tell(gateway):
        noted = []
        while not noted:
            noted = note_results(gateway, {breaker.id: Counts(5, 0)})
        return noted[0].is_opened

    with ThreadPoolExecutor(10) as pool:
        answers = list(pool.map(tell, ten))
    assert answers.count(True) == 1
    assert rows.one("select count(*) from pgbroker.breaker_change") == 1
    assert rows.one("select state from pgbroker.breaker") == BreakerState.OPEN


def test_what_ten_workers_count_at_once_adds_up(ten, rows, breaker):
    def tell(gateway):
        for _ in range(20):
            while not note_results(gateway, {breaker.id: Counts(0, 3)}):
                pass

    with ThreadPoolExecutor(10) as pool:
        list(pool.map(tell, ten))
    assert rows.one("select window_successes from pgbroker.breaker") == 10 * 20 * 3


def test_a_count_that_is_told_while_another_session_holds_the_breaker_is_not_waited_for(gateway, rival, breaker):
    with rival.transaction():
        rival.connection.execute("select from pgbroker.breaker for update")
        assert note_results(gateway, {breaker.id: Counts(5, 0)}) == []
    [noted] = note_results(gateway, {breaker.id: Counts(5, 0)})
    assert noted.is_opened


def test_many_workers_that_start_at_once_make_one_row_each_and_none_waits_in_a_circle(ten, rows, shop):
    declared = [DeclaredBreaker(f"type:{letter}", CircuitBreaker()) for letter in "abcdef"]
    with ThreadPoolExecutor(10) as pool:
        found = list(pool.map(lambda gateway: declare_breakers(gateway, declared), ten))
    assert {len(each) for each in found} == {6}
    assert rows.one("select count(*) from pgbroker.breaker") == 6


def test_counts_leave_the_window_after_its_two_halves(gateway, rows, breaker):
    note_results(gateway, {breaker.id: Counts(4, 0)})
    rows.run("update pgbroker.breaker set window_began_at = now() - interval '31 s'")
    [noted] = note_results(gateway, {breaker.id: Counts(0, 1)})
    assert noted.reason.startswith("4 of 5 ")
    rows.run("update pgbroker.breaker set window_began_at = now() - interval '31 s'")
    [noted] = note_results(gateway, {breaker.id: Counts(1, 0)})
    assert (noted.reason[:7], noted.is_opened) == ("1 of 2 ", False)
    rows.run("update pgbroker.breaker set window_began_at = now() - interval '61 s'")
    [noted] = note_results(gateway, {breaker.id: Counts(1, 0)})
    assert noted.reason.startswith("1 of 1 ")


def test_successes_alone_open_nothing_and_a_share_below_the_rule_neither(gateway, breaker):
    note_results(gateway, {breaker.id: Counts(0, 6)})
    [noted] = note_results(gateway, {breaker.id: Counts(5, 0)})
    assert not noted.is_opened
    [noted] = note_results(gateway, {breaker.id: Counts(1, 0)})
    assert noted.is_opened


def test_results_that_arrive_while_it_is_open_change_nothing(gateway, rows, breaker):
    note_results(gateway, {breaker.id: Counts(5, 0)})
    before = rows.gateway.connection.execute("select * from pgbroker.breaker").fetchone()
    note_results(gateway, {breaker.id: Counts(5, 5)})
    assert rows.gateway.connection.execute("select * from pgbroker.breaker").fetchone() == before


def test_a_claim_that_starts_after_the_quarantine_is_committed_takes_nothing(gateway, shop, rows):
    shop.fill(5)
    rows.run("update pgbroker.job_type set quarantined_at = now()")
    assert shop.claim(gateway) == []
    rows.run("update pgbroker.job_type set quarantined_at = null")
    assert len(shop.claim(gateway)) == 5


def test_a_claim_under_way_while_a_type_is_quarantined_keeps_what_it_took_and_nothing_is_parked_under_it(
    gateway, rival, shop, gate, rows
):
    shop.fill(3)
    with gate.held(gateway, lambda: shop.claim(gateway)) as answer:
        rows.run("update pgbroker.job_type set quarantined_at = now()")
    claims = answer.result()
    assert len(claims) == 3
    assert park_barred_jobs(rival, 10) == []
    assert {rows.state_of(claim.id) for claim in claims} == {JobState.RUNNING}


def test_parking_and_a_claim_at_once_leave_each_job_to_one_of_them(gateway, rival, shop, gate, rows):
    shop.fill(4)
    rows.run("update pgbroker.job_type set quarantined_at = now()")
    with rival.transaction():
        rival.connection.execute("select from pgbroker.job order by id limit 2 for update")
        assert sum(each.jobs for each in park_barred_jobs(gateway, 10)) == 2
    assert sum(each.jobs for each in park_barred_jobs(gateway, 10)) == 2


def test_two_that_wake_at_once_wake_each_job_once(gateway, rival, shop, rows):
    shop.fill(4)
    rows.run("update pgbroker.job_type set quarantined_at = now()")
    park_barred_jobs(gateway, 10)
    rows.run("update pgbroker.job_type set quarantined_at = null")
    with gateway.transaction():
        first = wake_barred_jobs(gateway, [-shop.job_type], 3)
        second = wake_barred_jobs(rival, [-shop.job_type], 10)
    assert [each.jobs for each in (*first, *second)] == [3, 1]


def test_a_job_that_is_promoted_while_its_type_is_quarantined_is_not_claimed(gateway, rival, shop, rows):
    job = shop.job(JobState.SCHEDULED)
    rows.run("update pgbroker.job_type set quarantined_at = now()")
    rows.run("update pgbroker.job set state = 0 where id = %s", job)
    assert shop.claim(rival) == []
    park_barred_jobs(gateway, 10)
    assert rows.state_of(job) is JobState.PARKED


def test_two_gatekeepers_at_once_let_one_probe_through(gateway, rival, shop, rows, breaker):
    shop.fill(3)
    note_results(gateway, {breaker.id: Counts(5, 0)})
    rows.run("update pgbroker.breaker set probes_at = now()")
    with gateway.transaction():
        assert Gatekeeper().tick(gateway, 10).has_gate_news
        assert find_tripped_breakers(rival, 10) == []
    assert rows.one("select cardinality(probe_ids) from pgbroker.breaker") == 1
    assert rows.one("select sum(max_attempts) from pgbroker.job") == 3 * 3 + 1


def test_an_operator_who_closes_a_breaker_first_wins_over_the_gatekeeper(gateway, rival, rows, breaker):
    note_results(gateway, {breaker.id: Counts(5, 0)})
    assert change_breaker(rival, breaker.id, BreakerState.OPEN, BreakerState.CLOSED, reason=None, actor="ada")
    assert not change_breaker(gateway, breaker.id, BreakerState.OPEN, BreakerState.HALF_OPEN, reason="late")
    assert rows.one("select state from pgbroker.breaker") == BreakerState.CLOSED


def test_a_probe_is_claimed_once_and_is_none_any_more_when_it_has_failed(gateway, rival, shop, rows, breaker):
    shop.fill(3)
    note_results(gateway, {breaker.id: Counts(5, 0)})
    rows.run("update pgbroker.breaker set probes_at = now()")
    Gatekeeper().tick(gateway, 10)
    [probe] = rows.one("select probe_ids from pgbroker.breaker")
    [claim] = shop.claim(gateway)
    assert claim.id == probe
    assert shop.claim(rival) == []
    with gateway.transaction():
        acknowledge_jobs(gateway, [Verdict(claim.id, claim.lease_token, Outcome.FAILED, JobState.PENDING, error=ERROR)])
        assert shop.claim(gateway) == []
    assert shop.claim(rival) == []
    Gatekeeper().tick(gateway, 10)
    assert rows.one("select state from pgbroker.breaker") == BreakerState.OPEN


@pytest.mark.parametrize("opened", ["type", "queue"])
def test_a_probe_passes_no_other_breaker_that_does_not_name_it(gateway, shop, rows, breaker, opened):
    [other] = declare_breakers(gateway, [DeclaredBreaker("queue:default", CircuitBreaker(), queue="default")])
    held, tried = (breaker.id, other.id) if opened == "type" else (other.id, breaker.id)
    job = shop.job()
    rows.run("update pgbroker.breaker set state = 2, probe_ids = array[%s]::bigint[] where id = %s", job, tried)
    rows.run("update pgbroker.breaker set state = 1 where id = %s", held)
    assert shop.claim(gateway) == []
    assert probes_told(gateway, rows) == frozenset()
    rows.run("update pgbroker.breaker set state = 2, probe_ids = array[%s]::bigint[] where id = %s", job, held)
    assert probes_told(gateway, rows) == {job}
    rows.run("update pgbroker.job_type set quarantined_at = now()")
    assert probes_told(gateway, rows) == frozenset()
    rows.run("update pgbroker.job_type set quarantined_at = null")
    assert [claim.id for claim in shop.claim(gateway)] == [job]


def probes_told(gateway, rows):
    worker = rows.one("select min(id) from pgbroker.worker")
    return beat_worker(gateway, worker, running_count=0, concurrency=1, wall_clock=0.0).gates.probes


def test_a_run_that_was_claimed_before_the_trial_says_nothing_about_it(gateway, shop, rows, breaker):
    claim = shop.claim_one(gateway)
    note_results(gateway, {breaker.id: Counts(5, 0)})
    rows.run("update pgbroker.breaker set probes_at = now()")
    Gatekeeper().tick(gateway, 10)
    acknowledge_jobs(gateway, [Verdict(claim.id, claim.lease_token, Outcome.FAILED, JobState.PENDING, error=ERROR)])
    Gatekeeper().tick(gateway, 10)
    assert rows.one("select probe_ids from pgbroker.breaker") == [claim.id]
    Gatekeeper().tick(gateway, 10)
    assert rows.one("select state from pgbroker.breaker") == BreakerState.HALF_OPEN
    assert [each.id for each in shop.claim(gateway)] == [claim.id]


def test_a_probe_whose_worker_dies_opens_the_breaker_again_when_it_is_taken_back(gateway, rival, shop, rows, breaker):
    shop.fill(1)
    note_results(gateway, {breaker.id: Counts(5, 0)})
    rows.run("update pgbroker.breaker set probes_at = now()")
    Gatekeeper().tick(gateway, 10)
    [claim] = shop.claim(gateway)
    Gatekeeper().tick(rival, 10)
    assert rows.one("select state from pgbroker.breaker") == BreakerState.HALF_OPEN
    acknowledge_jobs(gateway, [Verdict(claim.id, claim.lease_token, Outcome.LOST, JobState.SCHEDULED, 5.0)])
    Gatekeeper().tick(rival, 10)
    assert rows.one("select state from pgbroker.breaker") == BreakerState.OPEN


def test_a_completed_probe_closes_the_breaker(gateway, shop, rows, breaker):
    shop.fill(2)
    note_results(gateway, {breaker.id: Counts(5, 0)})
    rows.run("update pgbroker.breaker set probes_at = now()")
    Gatekeeper().tick(gateway, 10)
    [claim] = shop.claim(gateway)
    acknowledge_jobs(gateway, [completed(claim)])
    Gatekeeper().tick(gateway, 10)
    assert rows.one("select state from pgbroker.breaker") == BreakerState.CLOSED
    Gatekeeper().tick(gateway, 10)
    assert len(shop.claim(gateway)) == 1


def test_two_that_choose_probes_at_once_choose_different_jobs(gateway, rival, shop, rows, breaker):
    shop.fill(2)
    note_results(gateway, {breaker.id: Counts(5, 0)})
    rows.run("update pgbroker.breaker set probes_at = now()")
    park_barred_jobs(gateway, 10)
    [tripped] = find_tripped_breakers(gateway, 10)
    with gateway.transaction():
        [first] = choose_probes(gateway, tripped, 1)
        [second] = choose_probes(rival, tripped, 1)
    assert first.id != second.id


def test_who_counts_deaths_beside_another_waits_for_nothing_and_is_told_what_was_not_counted(
    gateway, rival, rows, shop
):
    rows.job_type("shop.other")
    rival.connection.execute("set lock_timeout = '2s'")
    with gateway.transaction():
        count_deaths(gateway, ["shop.send_receipt"], 2, 60)
        assert count_deaths(rival, ["shop.other", "shop.send_receipt"], 2, 60) == ((), {"shop.send_receipt"})
    assert count_deaths(rival, ["shop.send_receipt"], 2, 60) == ((("shop.send_receipt", 2),), frozenset())
    # one that is quarantined, or gone, is done with
    assert count_deaths(gateway, ["shop.send_receipt", "shop.gone"], 2, 60) == ((), frozenset())
    assert rows.one("select death_count from pgbroker.job_type where name = 'shop.other'") == 1
    assert rows.one("select count(*) from pgbroker.audit_entry") == 1


@pytest.mark.parametrize("cache_mode", ["force_custom_plan", "force_generic_plan"])
def test_a_claim_does_not_wade_through_a_queue_whose_breaker_is_open(gateway, shop, cache_mode):
    shop.fill(2_000)
    declared = DeclaredBreaker("queue:default", CircuitBreaker(failures=1), queue="default")
    [stored] = declare_breakers(gateway, [declared])
    params = {
        "queue_id": shop.queue, "job_type_ids": f"{{{shop.job_type}}}", "floor": 0.0, "batch": 10, "begin": 10,
        "lease_seconds": 60.0, "worker_id": 1, "registration": None, "versions": "{}", "most_suspicion": 1,
        "suspect_room": "{}", "needs_permit": False,
        "scan": 10,
    }  # fmt: skip
    assert plan_of(gateway, "claim_jobs", params, cache_mode).rows_read["job"] > 0
    note_results(gateway, {stored.id: Counts(1, 0)})
    assert plan_of(gateway, "claim_jobs", params, cache_mode).rows_read.get("job", 0) == 0


def test_where_nothing_is_barred_the_gatekeeper_looks_at_no_job(gateway, shop, breaker):
    shop.fill(2_000)
    plan = plan_of(gateway, "park_barred_jobs", {"batch": 100, "head": 1_000}, "force_generic_plan")
    assert plan.rows_read.get("job", 0) == 0
    note_results(gateway, {breaker.id: Counts(5, 0)})
    plan = plan_of(gateway, "park_barred_jobs", {"batch": 100, "head": 1_000}, "force_generic_plan")
    assert plan.rows_read["job"] > 0
