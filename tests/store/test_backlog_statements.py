"""Test that prefetch_jobs and acknowledge_successes either match the general statements or skip the job."""

from dataclasses import replace

import pytest

from django_pgbroker import cancel_job
from django_pgbroker.domain.states import JobState
from django_pgbroker.store.acknowledge import (
    acknowledge_jobs,
    read_ack_report,
    send_acknowledge_jobs,
    send_acknowledge_successes,
)
from django_pgbroker.store.claim import read_claimed_jobs, send_claim_jobs
from django_pgbroker.store.leases import renew_leases
from django_pgbroker.store.statement import _STATEMENTS, statement
from tests.store.jobs import completed

pytestmark = pytest.mark.oldest

BREAKER = (
    "insert into pgbroker.breaker (name, job_type_ids, failure_count, failure_share, window_seconds, open_seconds,"
    " probe_count, state, probe_ids) values ('bank', '{{%s}}', 5, 0.5, 60, 60, 1, %s, '{{%s}}')"
)


def prefetch(gateway, job_rows, **options):
    options = {"batch": 10, "begin": 0, "lease_seconds": 60, "worker_id": 1, "is_prefetch": True, **options}
    types = f"{{{job_rows.job_type}}}"
    return read_claimed_jobs(
        send_claim_jobs(gateway, queue_id=job_rows.queue, job_type_ids=types, versions="{2}", **options)
    )


def complete(gateway, *claims):
    return read_ack_report(send_acknowledge_successes(gateway, [completed(claim) for claim in claims]))


def all_rows(gateway, without=""):
    run = gateway.connection.execute
    found = {}
    for (table,) in run("select tablename from pg_tables where schemaname = 'pgbroker'").fetchall():
        query = f"select (to_jsonb(row) - %s::text)::text from pgbroker.{table} as row order by 1"
        found[table] = run(query, ["id" if table.endswith("_delta") else without]).fetchall()
    return found


def test_both_claims_lease_and_return_the_same_jobs(gateway, job_rows, move_clock):
    job_rows.fill(20)
    tenant = job_rows.rows.one("insert into pgbroker.tenant (name) values ('acme') returning id")
    job_rows.rows.run(
        "update pgbroker.job set tenant_id = %s, claim_order = now() - interval '2 d' where mod(id, 3) = 0", tenant
    )
    job_rows.rows.run(
        "update pgbroker.job_payload set version = 1 + mod(job_id, 2), correlation_id = job_id,"
        " arguments = jsonb_build_object('n', job_id), headers = jsonb_build_object('h', job_id)"
    )
    move_clock("0 s", stands_still=True)
    results = []
    for is_prefetch in (False, True):
        with gateway.connection.transaction(force_rollback=True):
            claims = prefetch(gateway, job_rows, is_prefetch=is_prefetch)
            assert len({claim.lease_token for claim in claims}) == 10
            claims = [claim._replace(lease_token=0, claim_seconds=0) for claim in claims]
            results.append((claims, all_rows(gateway, without="lease_token")))
    assert results[0] == results[1]


@pytest.mark.parametrize(
    "change",
    [
        "update pgbroker.job set lapses = 1",
        "update pgbroker.job set suspicion = 1",
        "update pgbroker.job set sequence_id = 1",
        "update pgbroker.job set expires_at = now()",
        "update pgbroker.job_payload set version = 3",
        "delete from pgbroker.job_payload",
        "update pgbroker.queue set paused_at = now()",
        "update pgbroker.job_type set quarantined_at = now()",
        BREAKER % ("{type}", 1, ""),
        BREAKER % (0, 2, 0),
    ],
)
def test_a_prefetch_takes_only_ordinary_jobs(gateway, job_rows, change):
    job_rows.fill(1)
    job_rows.rows.run(change.format(type=job_rows.job_type))
    before = job_rows.snapshot()
    assert prefetch(gateway, job_rows) == []
    assert job_rows.snapshot() == before


def test_a_prefetch_needs_its_permit(gateway, job_rows):
    job_rows.fill(1)
    assert prefetch(gateway, job_rows, needs_permit=True) == []


def test_concurrent_prefetches_get_different_jobs(gateway, other_gateway, job_rows, gate):
    job_rows.fill(30)
    with gate.held(gateway, lambda: prefetch(gateway, job_rows)) as late:
        committed = prefetch(other_gateway, job_rows)
        other_gateway.connection.execute("begin")
        uncommitted = prefetch(other_gateway, job_rows)
    other_gateway.connection.commit()
    assert len({claim.id for claim in committed + uncommitted + late.result()}) == 30


def test_a_prefetch_skips_a_job_that_changed_after_its_snapshot(gateway, job_rows, gate):
    job_rows.fill(1)
    with gate.held(gateway, lambda: prefetch(gateway, job_rows)) as late:
        job_rows.rows.run("update pgbroker.job set priority = 1")
        job_rows.rows.run("update pgbroker.job_payload set arguments = '{}'")
    assert late.result() == []
    assert [claim.arguments for claim in prefetch(gateway, job_rows)] == ["{}"]


def test_both_acknowledgements_write_the_same_rows(gateway, job_rows, move_clock):
    job_rows.fill(10)
    claims = job_rows.claim(gateway)
    run = job_rows.rows.run
    run("update pgbroker.job set run_group_id = nullif(mod(id, 3), 0), attempt = 3, deaths = 1, interruptions = 2")
    run("delete from pgbroker.job_payload where job_id = %s", claims[0].id)
    for claim, total in zip(claims, (5, None, 7), strict=False):
        run("update pgbroker.job set is_tracked = true where id = %s", claim.id)
        run("insert into pgbroker.job_progress values (%s, %s, 1, %s, 'load', now())", *claim[:2], total)
        run("insert into pgbroker.job_step values (%s, 'load', %s, '7', now())", *claim[:2])
    outcomes = [
        completed(claim, run_microseconds=4**n, **{"result" if n % 2 else "reason": f'"é, {n}"'})
        for n, claim in enumerate(reversed(claims))
    ]
    move_clock("0 s", stands_still=True)
    results = []
    for send in (send_acknowledge_jobs, send_acknowledge_successes):
        with gateway.connection.transaction(force_rollback=True):
            gateway.connection.execute(f"set local pgbroker.without_history = '{{{claims[2].id}}}'")
            assert not any(read_ack_report(send(gateway, outcomes)))
            results.append(all_rows(gateway))
    assert results[0] == results[1]
    assert len(results[1]["archived_job"]) == 9


def test_stale_locked_and_cancelled_jobs_are_left_unchanged(gateway, other_gateway, job_rows):
    job_rows.fill(4)
    stale, locked, cancelled, plain = job_rows.claim(gateway)
    left = [stale._replace(lease_token=1), locked, cancelled]
    cancel_job(cancelled.id, actor="test")
    before = job_rows.snapshot()
    with other_gateway.transaction():
        other_gateway.connection.execute("select from pgbroker.job where id = %s for key share", [locked.id])
        complete(gateway, *left)
        assert job_rows.snapshot() == before
        assert complete(gateway, plain, *left).busy == {claim.id for claim in left}
    assert job_rows.rows.state_of(plain.id) is JobState.COMPLETED


@pytest.mark.parametrize("change", ["renew", "cancel", "complete", "reclaim"])
def test_job_changed_during_acknowledgement_is_reported_busy(
    gateway, other_gateway, job_rows, gate, monkeypatch, *, change
):
    claim = job_rows.claim_one(other_gateway)
    # The statement reads the clock only after it has locked its rows, which is too late to pause it.
    original = statement("acknowledge_successes")
    text = original.text.replace("and cancel_requested_at", "and pgbroker.clock() is not null and cancel_requested_at")
    monkeypatch.setitem(_STATEMENTS, original.name, replace(original, text=text))
    with gate.held(gateway, lambda: complete(gateway, claim)) as late:
        {
            "renew": lambda: renew_leases(other_gateway, [claim], {claim.id}, 600),
            "cancel": lambda: cancel_job(claim.id, actor="test"),
            "complete": lambda: acknowledge_jobs(other_gateway, [completed(claim)]),
            "reclaim": lambda: job_rows.rows.run("update pgbroker.job set lease_token = lease_token + 1"),
        }[change]()
        before = job_rows.snapshot()
    assert late.result().busy == {claim.id}
    assert job_rows.snapshot() == before


def test_history_is_written_in_id_order(gateway, job_rows):
    job_rows.rows.run("truncate pgbroker.execution")
    job_rows.fill(10)
    claims = job_rows.claim(gateway)
    renew_leases(gateway, claims[:5], set(), 600)
    complete(gateway, *claims)
    assert job_rows.rows.one("select array_agg(job_id order by ctid) from pgbroker.execution") == [
        each.id for each in claims
    ]
