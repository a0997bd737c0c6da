"""Test that a job's idempotency key never changes, even if 0.1.0 has stored the job."""

import pytest

from django_pgbroker import redrive_jobs
from django_pgbroker.migrations._schema_change import SchemaChange
from django_pgbroker.store.claim import claim_jobs
from tests.worker.links import make_fake_context

IDENTITY = SchemaChange("0011_identity", migration="0011_identity")
OLD_SHAPES = SchemaChange("0041_old_shapes", migration="0041_old_shapes")


def test_the_key_is_the_same_after_a_retry_and_a_redrive(declare, run_until_empty):
    keys, tokens = [], []

    @declare(max_attempts=2)
    def charge(ctx):
        keys.append(ctx.idempotency_key)
        tokens.append(ctx.lease_token)
        raise ValueError

    handle = charge.enqueue()
    run_until_empty()
    redrive_jobs([handle.id], actor="ada")
    run_until_empty()

    assert keys == [keys[0]] * 4
    assert keys[0].startswith(f"pgbroker-job-{handle.id}-")
    assert tokens == sorted(set(tokens))


@pytest.fixture
def upgrade(broker_database, rows):
    """Return a function that reapplies the migration to the existing rows."""

    def upgrade():
        script = [OLD_SHAPES.reverse_sql, IDENTITY.reverse_sql, IDENTITY.sql, OLD_SHAPES.sql]
        rows.gateway.connection.execute(";".join(script), prepare=False)

    return upgrade


def claim(rows):
    wanted = {"queue_id": rows.queue(), "job_type_ids": [rows.job_type()]}
    [claimed] = claim_jobs(rows.gateway, **wanted, batch=1, lease_seconds=60, worker_id=1)
    return claimed


def has_plain_key(rows, *, created_in=None):
    """Claim the stored job, or a new one created ``created_in`` seconds from now, and check for a plain key."""
    if created_in is not None:
        job_id = rows.job(rows.queue())
        rows.run("update pgbroker.job set created_at = now() + %s * interval '1 s' where id = %s", created_in, job_id)
    claimed = claim(rows)
    return make_fake_context(claimed).idempotency_key == f"pgbroker-job-{claimed.id}"


def test_only_jobs_created_before_migration_keep_the_plain_key(rows, upgrade):
    rows.job(rows.queue())
    upgrade()

    assert has_plain_key(rows)
    assert not has_plain_key(rows, created_in=0)


def test_a_role_that_could_claim_before_the_migration_needs_no_new_grant(broker_database, rows):
    job_id = rows.job(rows.queue())
    grants = [f"grant all on {what} schema pgbroker to shop" for what in ("", "all tables in", "all sequences in")]
    undo = [OLD_SHAPES.reverse_sql, IDENTITY.reverse_sql]
    script = [*undo, "create role shop", *grants, "grant execute on function pgbroker.clock to shop"]

    with rows.gateway.connection.transaction(force_rollback=True):
        rows.gateway.connection.execute(";".join([*script, IDENTITY.sql, "set local role shop"]), prepare=False)
        rows.worker()
        assert claim(rows).id == job_id
