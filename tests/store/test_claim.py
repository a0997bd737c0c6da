"""Test the claim statement: order, batch size, exclusivity and the jobs it must skip."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.states import JobState
from django_pgbroker.store.claim import send_claim_jobs
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.pause import pause_queue, resume_queue


def test_claim_takes_lease_counts_attempt_and_returns_payload(gateway, shop):
    job_id = shop.job(priority=3)
    [claim] = shop.claim(gateway, worker_id=7)

    row = shop.live(job_id)
    assert (row["state"], row["attempt"], row["worker_id"], row["lease_token"]) == (1, 1, 7, claim.lease_token)
    assert row["started_at"] == row["leased_at"]
    lease = shop.rows.one("select extract(epoch from lease_expires_at - leased_at) from pgbroker.job")
    assert lease == 60
    assert claim[:8] == (job_id, claim.lease_token, shop.job_type, claim.tenant_id, shop.queue, 1, 3, 3)
    assert (claim.version, claim.arguments, claim.headers, claim.correlation_id) == (
        2, '{"order_id": 7}', '{"trace": "abc"}', "c-1",
    )  # fmt: skip


def test_claimed_job_fields_match_statement_columns(gateway, shop):
    cursor = send_claim_jobs(
        gateway, queue_id=shop.queue, job_type_ids="{1}", batch=1, begin=1, lease_seconds=60, worker_id=1
    )
    assert tuple(column.name for column in cursor.description) == ClaimedJob._fields


def test_jobs_are_claimed_by_claim_order_then_id(gateway, shop):
    late, urgent, early = shop.job(due_in=-10), shop.job(due_in=-5, priority=5), shop.job(due_in=-20)
    assert [claim.id for claim in shop.claim(gateway)] == [urgent, early, late]
    shop.rows.run("update pgbroker.job set state = 0, lease_token = null, claim_order = now()")
    assert [claim.id for claim in shop.claim(gateway)] == [late, urgent, early]


def test_first_claims_are_marked_started_up_to_free_slots(gateway, shop):
    late, early = shop.job(due_in=-10), shop.job(due_in=-20)
    claims = shop.claim(gateway, begin=1)
    assert [(claim.id, claim.has_begun) for claim in claims] == [(early, True), (late, False)]
    assert shop.live(early)["started_at"]
    assert shop.live(late)["started_at"] is None


def test_job_with_previously_expired_lease_is_never_prefetched(gateway, shop):
    shop.fill(3)
    suspect = shop.job(due_in=0)
    shop.rows.run("update pgbroker.job set lapses = 1 where id = %s", suspect)
    waiting = shop.claim(gateway, 4, begin=0)
    assert suspect not in {claim.id for claim in waiting}
    assert {(claim.has_begun, claim.left_behind) for claim in waiting} == {(False, 1)}

    shop.fill(1)
    first, second = shop.claim(gateway, 2, begin=1)
    assert (first.id, first.has_begun, second.has_begun, second.left_behind) == (suspect, True, False, 0)


def test_lease_tokens_increase(gateway, shop):
    shop.fill(20)
    tokens = [claim.lease_token for _ in range(4) for claim in shop.claim(gateway, 5)]
    assert len(set(tokens)) == 20
    assert min(tokens[5:10]) > max(tokens[:5])


def test_job_without_payload_is_still_claimed(gateway, shop):
    job_id = shop.job()
    shop.rows.run("delete from pgbroker.job_payload")
    [claim] = shop.claim(gateway)
    assert (claim.id, claim.arguments, claim.version) == (job_id, None, None)


def test_lower_bound_skips_earlier_jobs(gateway, shop):
    old, new = shop.job(due_in=-100), shop.job(due_in=-10)
    floor = shop.rows.one("select extract(epoch from now() - interval '50 s')::float8")
    assert [claim.id for claim in shop.claim(gateway, floor=floor)] == [new]
    assert [claim.id for claim in shop.claim(gateway)] == [old]


@pytest.mark.parametrize("state", [JobState.RUNNING, JobState.SCHEDULED, JobState.BLOCKED, JobState.PARKED])
def test_only_pending_jobs_are_claimed(gateway, shop, state):
    shop.job(state, attempt=1)
    assert shop.claim(gateway) == []


def test_unknown_job_types_are_not_claimed(gateway, shop):
    foreign = shop.rows.job(shop.queue, job_type_id=shop.rows.job_type("other.type"))
    known = shop.job()
    before = shop.live(foreign)

    assert [claim.id for claim in shop.claim(gateway)] == [known]
    assert shop.claim(gateway, job_type_ids=[]) == []
    assert shop.live(foreign) == before


def test_jobs_in_other_queues_are_not_claimed(gateway, shop):
    shop.rows.job(shop.rows.queue("other"), job_type_id=shop.job_type)
    assert shop.claim(gateway) == []


def test_expired_job_is_not_claimed(gateway, shop):
    shop.job(expires_in=-0.001)
    in_time = shop.job(expires_in=60)
    assert [claim.id for claim in shop.claim(gateway)] == [in_time]


def test_pause_applies_to_workers_that_were_not_notified(rivals, shop):
    shop.fill(100)
    caller = CallerGateway()
    pause_queue(caller, "default", "tests", "code", None)

    assert [shop.claim(rival) for rival in rivals] == [[], [], [], []]
    assert shop.rows.one("select count(*) from pgbroker.job where state = 0 and attempt = 0") == 100

    resume_queue(caller, "default", "tests", "code", None)
    assert sum(len(shop.claim(rival, 25)) for rival in rivals) == 100


def test_pause_applies_to_prepared_claim_statements(gateway, shop):
    shop.fill(100)
    for _ in range(8):  # past the point where a generic plan is chosen
        assert len(shop.claim(gateway, 5)) == 5
    pause_queue(CallerGateway(), "default", "tests", "code", None)
    assert shop.claim(gateway, 5) == []


@pytest.mark.parametrize("limit", [1, 5])
@pytest.mark.parametrize("planner", ["as set by the broker", "nested loops forced"])
def test_concurrent_claims_respect_limit_and_never_overlap(rivals, shop, limit, planner):
    """B041: a LIMIT subquery that is re-executed for each outer row would return too many jobs."""
    shop.rows.run("analyze pgbroker.job")  # analyze the empty table, so that its statistics become stale
    shop.fill(2_000)
    if planner == "nested loops forced":
        for each in rivals:
            for setting in ("hashjoin = off", "material = off", "mergejoin = off", "seqscan = on", "sort = on"):
                each.connection.execute(f"set enable_{setting}")

    def claim_many(each):
        return [shop.claim(each, limit) for _ in range(60)]

    with ThreadPoolExecutor(len(rivals)) as pool:
        batches = [batch for claims in pool.map(claim_many, rivals) for batch in claims]

    assert max(len(batch) for batch in batches) == limit
    ids = [claim.id for batch in batches for claim in batch]
    assert len(ids) == len(set(ids)) == 240 * limit
    assert shop.rows.one("select count(*) from pgbroker.job where state = 1 and attempt = 1") == len(ids)
    assert shop.rows.one("select count(*) from pgbroker.job where attempt > 1") == 0


def test_claim_skips_locked_rows_without_waiting(gateway, rival, shop):
    held, free = shop.job(due_in=-20), shop.job(due_in=-10)
    gateway.connection.execute("set lock_timeout = '100ms'")
    with rival.transaction():
        assert [claim.id for claim in shop.claim(rival, 1)] == [held]
        assert [claim.id for claim in shop.claim(gateway)] == [free]


def test_rolled_back_claim_leaves_job_unchanged(gateway, rival, shop):
    job_id = shop.job()
    before = shop.live(job_id)
    gateway.connection.execute("begin")
    [first] = shop.claim(gateway)
    gateway.connection.execute("rollback")

    assert shop.live(job_id) == before
    [second] = shop.claim(rival)
    assert (second.id, second.attempt) == (job_id, 1)
    assert second.lease_token > first.lease_token
