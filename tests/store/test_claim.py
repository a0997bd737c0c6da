"""Test the claim statement: order, batch size, exclusivity and the jobs it must skip."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.states import JobState
from django_pgbroker.store.claim import send_claim_jobs
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.queues import pause_queue, resume_queue


def test_claim_takes_lease_counts_attempt_and_returns_payload(gateway, job_rows):
    job_id = job_rows.job(priority=3)
    [claim] = job_rows.claim(gateway, worker_id=7)

    row = job_rows.live(job_id)
    assert (row["state"], row["attempt"], row["worker_id"], row["lease_token"]) == (1, 1, 7, claim.lease_token)
    assert row["started_at"] == row["leased_at"]
    lease = job_rows.rows.one("select extract(epoch from lease_expires_at - leased_at) from pgbroker.job")
    assert lease == 60
    assert claim[:8] == (job_id, claim.lease_token, job_rows.job_type, claim.tenant_id, job_rows.queue, 1, 3, 3)
    assert (claim.version, claim.arguments, claim.headers, claim.correlation_id) == (
        2, '{"order_id": 7}', '{"trace": "abc"}', "c-1",
    )  # fmt: skip


def test_claimed_job_fields_match_statement_columns(gateway, job_rows):
    cursor = send_claim_jobs(
        gateway, queue_id=job_rows.queue, job_type_ids="{1}", batch=1, begin=1, lease_seconds=60, worker_id=1
    )
    assert tuple(column.name for column in cursor.description) == ClaimedJob._fields


def test_jobs_are_claimed_by_claim_order_then_id(gateway, job_rows):
    late, urgent, early = job_rows.job(due_in=-10), job_rows.job(due_in=-5, priority=5), job_rows.job(due_in=-20)
    assert [claim.id for claim in job_rows.claim(gateway)] == [urgent, early, late]
    job_rows.rows.run("update pgbroker.job set state = 0, lease_token = null, claim_order = now()")
    assert [claim.id for claim in job_rows.claim(gateway)] == [late, urgent, early]


def test_first_claims_are_marked_started_up_to_free_slots(gateway, job_rows):
    late, early = job_rows.job(due_in=-10), job_rows.job(due_in=-20)
    claims = job_rows.claim(gateway, begin=1)
    assert [(claim.id, claim.has_begun) for claim in claims] == [(early, True), (late, False)]
    assert job_rows.live(early)["started_at"]
    assert job_rows.live(late)["started_at"] is None


def test_job_with_previously_expired_lease_is_never_prefetched(gateway, job_rows):
    job_rows.fill(3)
    suspect = job_rows.job(due_in=0)
    job_rows.rows.run("update pgbroker.job set lapses = 1 where id = %s", suspect)
    waiting = job_rows.claim(gateway, 4, begin=0)
    assert suspect not in {claim.id for claim in waiting}
    assert {(claim.has_begun, claim.left_behind) for claim in waiting} == {(False, 1)}

    job_rows.fill(1)
    first, second = job_rows.claim(gateway, 2, begin=1)
    assert (first.id, first.has_begun, second.has_begun, second.left_behind) == (suspect, True, False, 0)


def test_lease_tokens_increase(gateway, job_rows):
    job_rows.fill(20)
    tokens = [claim.lease_token for _ in range(4) for claim in job_rows.claim(gateway, 5)]
    assert len(set(tokens)) == 20
    assert min(tokens[5:10]) > max(tokens[:5])


def test_job_without_payload_is_still_claimed(gateway, job_rows):
    job_id = job_rows.job()
    job_rows.rows.run("delete from pgbroker.job_payload")
    [claim] = job_rows.claim(gateway)
    assert (claim.id, claim.arguments, claim.version) == (job_id, None, None)


def test_lower_bound_skips_earlier_jobs(gateway, job_rows):
    old, new = job_rows.job(due_in=-100), job_rows.job(due_in=-10)
    lower_bound = job_rows.rows.one("select extract(epoch from now() - interval '50 s')::float8")
    assert [claim.id for claim in job_rows.claim(gateway, lower_bound=lower_bound)] == [new]
    assert [claim.id for claim in job_rows.claim(gateway)] == [old]


@pytest.mark.parametrize("state", [JobState.RUNNING, JobState.SCHEDULED, JobState.BLOCKED, JobState.PARKED])
def test_only_pending_jobs_are_claimed(gateway, job_rows, state):
    job_rows.job(state, attempt=1)
    assert job_rows.claim(gateway) == []


def test_unknown_job_types_are_not_claimed(gateway, job_rows):
    foreign = job_rows.rows.job(job_rows.queue, job_type_id=job_rows.rows.job_type("other.type"))
    known = job_rows.job()
    before = job_rows.live(foreign)

    assert [claim.id for claim in job_rows.claim(gateway)] == [known]
    assert job_rows.claim(gateway, job_type_ids=[]) == []
    assert job_rows.live(foreign) == before


def test_jobs_in_other_queues_are_not_claimed(gateway, job_rows):
    job_rows.rows.job(job_rows.rows.queue("other"), job_type_id=job_rows.job_type)
    assert job_rows.claim(gateway) == []


def test_expired_job_is_not_claimed(gateway, job_rows):
    job_rows.job(expires_in=-0.001)
    in_time = job_rows.job(expires_in=60)
    assert [claim.id for claim in job_rows.claim(gateway)] == [in_time]


def test_pause_applies_to_workers_that_were_not_notified(gateways, job_rows):
    job_rows.fill(100)
    caller = CallerGateway()
    pause_queue(caller, "default", "tests", "code", None)

    assert [job_rows.claim(other_gateway) for other_gateway in gateways] == [[], [], [], []]
    assert job_rows.rows.one("select count(*) from pgbroker.job where state = 0 and attempt = 0") == 100

    resume_queue(caller, "default", "tests", "code", None)
    assert sum(len(job_rows.claim(other_gateway, 25)) for other_gateway in gateways) == 100


def test_pause_applies_to_prepared_claim_statements(gateway, job_rows):
    job_rows.fill(100)
    for _ in range(8):  # past the point where a generic plan is chosen
        assert len(job_rows.claim(gateway, 5)) == 5
    pause_queue(CallerGateway(), "default", "tests", "code", None)
    assert job_rows.claim(gateway, 5) == []


@pytest.mark.parametrize("limit", [1, 5])
@pytest.mark.parametrize("planner", ["internal settings", "nested loops forced"])
def test_concurrent_claims_respect_limit_and_never_overlap(gateways, job_rows, limit, planner):
    """B041: a LIMIT subquery that is re-executed for each outer row would return too many jobs."""
    job_rows.rows.run("analyze pgbroker.job")  # analyze the empty table, so that its statistics become stale
    job_rows.fill(2_000)
    if planner == "nested loops forced":
        for each in gateways:
            for setting in ("hashjoin = off", "material = off", "mergejoin = off", "seqscan = on", "sort = on"):
                each.connection.execute(f"set enable_{setting}")

    def claim_many(each):
        return [job_rows.claim(each, limit) for _ in range(60)]

    with ThreadPoolExecutor(len(gateways)) as pool:
        batches = [batch for claims in pool.map(claim_many, gateways) for batch in claims]

    assert max(len(batch) for batch in batches) == limit
    ids = [claim.id for batch in batches for claim in batch]
    assert len(ids) == len(set(ids)) == 240 * limit
    assert job_rows.rows.one("select count(*) from pgbroker.job where state = 1 and attempt = 1") == len(ids)
    assert job_rows.rows.one("select count(*) from pgbroker.job where attempt > 1") == 0


def test_claim_skips_locked_rows_without_waiting(gateway, other_gateway, job_rows):
    held, free = job_rows.job(due_in=-20), job_rows.job(due_in=-10)
    gateway.connection.execute("set lock_timeout = '100ms'")
    with other_gateway.transaction():
        assert [claim.id for claim in job_rows.claim(other_gateway, 1)] == [held]
        assert [claim.id for claim in job_rows.claim(gateway)] == [free]


def test_rolled_back_claim_leaves_job_unchanged(gateway, other_gateway, job_rows):
    job_id = job_rows.job()
    before = job_rows.live(job_id)
    gateway.connection.execute("begin")
    [first] = job_rows.claim(gateway)
    gateway.connection.execute("rollback")

    assert job_rows.live(job_id) == before
    [second] = job_rows.claim(other_gateway)
    assert (second.id, second.attempt) == (job_id, 1)
    assert second.lease_token > first.lease_token
