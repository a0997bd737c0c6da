"""Each change of a job's state writes to every index that covers the new row, so each index needs a reason."""

import pytest
from django.db import connection

pytestmark = pytest.mark.django_db

TURN_TENANT = "CASE WHEN (fair_tenant_id IS NULL) THEN (0)::bigint ELSE fair_tenant_id END"

#: The columns and predicate of each index of ``job``, and its reason.
INDEXES = {
    "job_pkey": ("(id)", "Acknowledgements, renewals and actions find jobs by ID. No other index has every job."),
    "job_claim": ("(queue_id, claim_order, id) WHERE (state = 0)", "A claim reads the head of its queue."),
    "job_running": (
        "(id) WHERE (state = 1)",
        "Maintenance finds expired leases. The expiry isn't indexed, so that a renewal can be a HOT update.",
    ),
    "job_due": ("(queue_id, available_at, id) WHERE (state = 2)", "A poll cycle promotes the jobs that are due."),
    "job_blocked": ("(id) WHERE (state = 3)", "Blocked jobs are counted and repaired without reading the backlog."),
    "job_parked": ("(parked_on, claim_order, id) WHERE (state = 4)", "A key with room wakes its first parked jobs."),
    "job_parked_fair": (
        f"(parked_on, ( {TURN_TENANT}), claim_order, id) WHERE ((state = 4) AND ( {TURN_TENANT} >= 0))",
        "The tenants of a fair queue take turns on a key.",
    ),
    "job_expiring": (
        "(expires_at, id) WHERE ((state <> 1) AND (expires_at < 'infinity'::timestamp with time zone))",
        "Maintenance expires waiting jobs.",
    ),
    "job_fair": (
        "(queue_id, fair_tenant_id, claim_order, id) WHERE ((state = 0) AND (fair_tenant_id IS NOT NULL))",
        "A fair claim finds the next tenants and their first jobs.",
    ),
    "job_group": ("(run_group_id, id) WHERE (run_group_id IS NOT NULL)", "A run group lists and cancels its members."),
    "job_sequence": ("(sequence_id, id) WHERE (sequence_id IS NOT NULL)", "A claim finds a sequence's first job."),
    "job_sequence_commit": (
        "(sequence_id, transaction_id, id) WHERE ((sequence_id IS NOT NULL) AND (transaction_id IS NOT NULL))",
        "A sequence finds jobs that committed late, below its lower bound.",
    ),
    "job_tenant": (
        "(tenant_id) WHERE ((tenant_id > 1) AND (state <> 1))",
        "Quotas and the admin count a tenant's waiting jobs.",
    ),
}


def test_the_live_table_has_exactly_the_listed_indexes():
    with connection.cursor() as cursor:
        cursor.execute("select indexname, indexdef from pg_indexes where schemaname = 'pgbroker' and tablename = 'job'")
        found = {name: " ".join(text.partition(" USING btree ")[2].split()) for name, text in cursor.fetchall()}

    assert found == {name: definition for name, (definition, _reason) in INDEXES.items()}
