"""Every table has a rule that limits its size. Add a new table here and to docs/run/postgresql.md."""

import pytest

from django_pgbroker.maintenance.registry import ALL_TASKS
from tests.personal_data.sample_data import ADA
from tests.retention.history import maintain

pytestmark = pytest.mark.slow

#: The maintenance task that deletes the table's rows.
PRUNED_BY = {
    "archived_job": "retention",
    "execution": "retention",
    "job_log": "log_pruner",
    "retention_pass": "retention_rules",
    "audit_entry": "audit_pruner",  # Only with audit_days.
    "breaker_change": "audit_pruner",
    "job_dependency": "workflow_pruner",
    "job_name": "workflow_pruner",
    "job_tag": "workflow_pruner",
    "run_group": "workflow_pruner",
    "schedule_run": "workflow_pruner",
    "signal": "workflow_pruner",
    "run_group_delta": "group_folder",
    "parent_ending": "settler",
    "error_delta": "error_grouper",
    "error_group": "error_pruner",
    "error_group_member": "error_pruner",
    "job_key": "job_key_pruner",
    "enqueue_count": "job_key_pruner",
    "limit_key": "limit_key_pruner",
    "stat_minute": "stat_pruner",
    "stat_delta": "stat_summarizer",
    "worker": "presence",
}

#: Rows are deleted when their job finishes. A dead letter keeps its steps.
DELETED_WITH_JOB = {"job", "job_payload", "job_progress", "job_step"}

#: The size doesn't depend on the number of jobs.
BOUNDED_BY = {
    "installation": "one row",
    "tenant": "tenants",
    "legal_hold": "tenants",
    "queue": "queues",
    "job_type": "job types",
    "schedule": "schedules",
    "breaker": "declared circuit breakers",
    "job_limit": "limits",
    "enqueue_quota": "quotas in the settings",
    "limit_job_type": "limits times job types",
    "alert": "error groups, queues, job types, breakers and schedules",
    "revocation": "the revocations of a tenant in one week, because adding one deletes expired ones",
    "celery_subscription": "Celery's workers and monitors, because renewing one deletes expired ones",
    "celery_message": "the events of one minute, because renewing a subscription deletes expired ones",
    "alert_channel": "webhooks",
    "stat_total": "queues times job types",
    "stat_summary": "queues times the points of a chart",
}


def test_every_table_has_one_rule(rows):
    tables = rows.one(
        "select array_agg(relname::text) from pg_class"
        " where relnamespace = 'pgbroker'::regnamespace and relkind in ('r', 'p', 'm') and not relispartition"
    )
    assert sorted(tables) == sorted([*PRUNED_BY, *DELETED_WITH_JOB, *BOUNDED_BY])
    assert set(PRUNED_BY.values()) <= {task.name for task in ALL_TASKS}


def test_only_bounded_tables_have_rows_long_after_the_last_job(history, shop, rows):
    history.configure(rules=[{"outcome": "dead", "days": 30}], audit_days=30)
    shop.plant("acme", ADA)
    rows.run("insert into pgbroker.breaker_change (breaker_id, from_state, to_state) values (1, 0, 1)")
    # Schedules keep creating jobs, and an operator's note keeps an error group.
    rows.run("delete from pgbroker.schedule")
    rows.run("update pgbroker.error_group set note = null, muted_at = null")
    for _ in range(6):
        history.age(100)
        maintain(*(task for task in ALL_TASKS if task.name in PRUNED_BY.values()))
    left = [table for table, _ in shop.dump() if table in {*PRUNED_BY, *DELETED_WITH_JOB}]
    assert left == ["retention_pass"]  # The row for the partition of dead letters.
