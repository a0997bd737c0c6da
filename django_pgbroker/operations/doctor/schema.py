"""Check the schema: applied migrations, indexes and the query plan for claims."""

from django_pgbroker.operations.doctor.finding import CheckContext, Finding, Level
from django_pgbroker.operations.setup.installation import read_migration_state
from django_pgbroker.store.doctor import find_busiest_queue, inspect_indexes, plan_claim

#: The indexes that the migrations create, by table. A test keeps this in sync.
EXPECTED_INDEXES = {
    "alert": {"alert_pkey", "alert_unsent"},
    "alert_channel": {"alert_channel_pkey"},
    "archived_job": {"archived_job_pkey", "archived_job_group", "archived_job_tenant", "archived_job_type"},
    "audit_entry": {"audit_entry_pkey", "audit_entry_target"},
    "archived_job_dead": {"archived_job_dead_pkey", "archived_job_dead_fingerprint", "archived_job_dead_group"},
    "breaker": {"breaker_pkey", "breaker_name_key", "breaker_tripped"},
    "breaker_change": {"breaker_change_pkey", "breaker_change_breaker"},
    "celery_message": {"celery_message_pkey"},
    "celery_subscription": {"celery_subscription_pkey"},
    "enqueue_count": {"enqueue_count_pkey", "enqueue_count_tenant"},
    "enqueue_quota": {"enqueue_quota_pkey"},
    "error_delta": {"error_delta_pkey"},
    "error_group": {"error_group_pkey", "error_group_dead", "error_group_minded", "error_group_seen"},
    "error_group_member": {"error_group_member_pkey", "error_group_member_key"},
    "execution": {"execution_pkey", "execution_tenant"},
    "installation": {"installation_pkey"},
    "job": {
        "job_pkey",
        "job_blocked",
        "job_claim",
        "job_due",
        "job_expiring",
        "job_fair",
        "job_group",
        "job_parked",
        "job_parked_fair",
        "job_running",
        "job_sequence",
        "job_sequence_commit",
        "job_tenant",
    },
    "job_dependency": {
        "job_dependency_pkey",
        "job_dependency_child",
        "job_dependency_deadline",
        "job_dependency_group",
        "job_dependency_held",
        "job_dependency_parent",
        "job_dependency_signal",
        "job_dependency_unstarted",
        "job_dependency_wanted",
    },
    "job_key": {"job_key_pkey", "job_key_expiry"},
    "job_limit": {"job_limit_pkey", "job_limit_name_key", "job_limit_target"},
    "job_name": {"job_name_pkey", "job_name_job", "job_name_key", "job_name_member"},
    "job_log": {"job_log_pkey", "job_log_time"},
    "job_payload": {"job_payload_pkey"},
    "job_progress": {"job_progress_pkey"},
    "job_step": {"job_step_pkey"},
    "job_tag": {"job_tag_pkey", "job_tag_job"},
    "job_type": {"job_type_pkey", "job_type_name_key", "job_type_quarantined"},
    "legal_hold": {"legal_hold_pkey", "legal_hold_tenant_key"},
    "limit_job_type": {"limit_job_type_pkey", "limit_job_type_key"},
    "limit_key": {"limit_key_pkey", "limit_key_due", "limit_key_limit"},
    "queue": {"queue_pkey", "queue_name_key"},
    "parent_ending": {"parent_ending_pkey", "parent_ending_group", "parent_ending_job"},
    "retention_pass": {"retention_pass_pkey"},
    "revocation": {"revocation_pkey", "revocation_expiry"},
    "run_group": {"run_group_pkey", "run_group_name_key", "run_group_parent", "run_group_unsealed"},
    "run_group_delta": {"run_group_delta_pkey", "run_group_delta_group"},
    "schedule": {"schedule_pkey", "schedule_due", "schedule_failing", "schedule_name_key"},
    "schedule_run": {
        "schedule_run_pkey",
        "schedule_run_occurrence_key",
        "schedule_run_created",
        "schedule_run_made",
        "schedule_run_live",
    },
    "signal": {"signal_pkey", "signal_name_key"},
    "stat_minute": {"stat_minute_pkey"},
    "stat_summary": {"stat_summary_pkey"},
    "stat_total": {"stat_total_pkey"},
    "stat_delta": {"stat_delta_pkey"},
    "tenant": {"tenant_pkey", "tenant_name_key"},
    "worker": {"worker_pkey", "worker_live"},
}

#: An extra index on these tables slows down every job, and the planner may prefer it to the claim index.
_NO_EXTRA_INDEX_TABLES = ("job", "job_payload")


def check_migrations(context: CheckContext) -> Finding:
    """Check that the applied migrations match this code."""
    state = read_migration_state(context.database)
    figures = {"missing": list(state.missing), "unknown": list(state.unknown)}
    if state.is_disabled:
        return Finding(
            Level.INCOMPLETE, "django_pgbroker migrations are disabled in MIGRATION_MODULES.", figures=figures
        )
    if state.missing:
        return Finding(
            Level.ALARM,
            f"Unapplied migrations: {', '.join(state.missing)}.",
            f"Run `manage.py migrate django_pgbroker --database {context.database}` before you start the new workers.",
            figures,
        )
    if state.unknown:
        return Finding(
            Level.WARNING,
            state.describe_unknown(),
            "Finish the deployment. Run two releases side by side only during a rollout.",
            figures,
        )
    return Finding(Level.OK, "All migrations are applied.", figures=figures)


def check_indexes(context: CheckContext) -> Finding:
    """Check that the expected indexes exist and are valid, and that the hot tables have no others."""
    found = inspect_indexes(context.gateway)
    by_table: dict[str, set[str]] = {}
    for index in found:
        by_table.setdefault(index.table, set()).add(index.name)
    missing = sorted(name for table, names in EXPECTED_INDEXES.items() for name in names - by_table.get(table, set()))
    invalid = sorted(index.name for index in found if not index.is_valid)
    extra = sorted(
        name for table in _NO_EXTRA_INDEX_TABLES for name in by_table.get(table, set()) - EXPECTED_INDEXES[table]
    )
    figures = {"missing": missing, "invalid": invalid, "extra": extra}
    if missing:
        return Finding(
            Level.ALARM,
            f"Missing indexes: {', '.join(missing)}.",
            "Create them with CREATE INDEX CONCURRENTLY, using the definitions in django_pgbroker/migrations/sql.",
            figures,
        )
    if invalid:
        return Finding(
            Level.ALARM,
            f"Invalid indexes, which queries cannot use: {', '.join(invalid)}.",
            f"Run `REINDEX INDEX CONCURRENTLY pgbroker.{invalid[0]};` as the owner.",
            figures,
        )
    if extra:
        return Finding(
            Level.WARNING,
            f"Extra indexes on frequently written tables: {', '.join(extra)}.",
            "Extra indexes slow down every job and can change the claim query plan. Drop them, or compare throughput "
            "without them.",
            figures,
        )
    return Finding(
        Level.OK, f"All {sum(map(len, EXPECTED_INDEXES.values()))} indexes exist and are valid.", figures=figures
    )


def check_claim_plan(context: CheckContext) -> Finding:
    """Check that the claim query uses its index under the planner settings of a worker's connection."""
    queue = find_busiest_queue(context.gateway)
    queue_id, name = (queue[0], f"queue {queue[1]}") if queue else (0, "no queues yet")
    figures: dict[str, list[dict[str, str | None]]] = {}
    bad_plans = []
    for mode in ("force_custom_plan", "force_generic_plan"):
        nodes = plan_claim(context.gateway, queue_id, mode)
        figures[mode] = [node._asdict() for node in nodes]
        uses_index = any(node.index_name == "job_claim" for node in nodes)
        scans = [node.table for node in nodes if node.kind == "Seq Scan" and node.table.startswith("job")]
        if scans or not uses_index:
            bad_plans.append(mode.removeprefix("force_").replace("_", " "))
    if bad_plans:
        return Finding(
            Level.ALARM,
            f"The claim query ({name}) scans all jobs instead of using the job_claim index in the "
            f"{' and the '.join(bad_plans)}.",
            "See the `indexes` check, then run `ANALYZE pgbroker.job;` as the owner. "
            "Also review planner settings for this role "
            "and database, such as enable_indexscan and random_page_cost.",
            figures,
        )
    return Finding(Level.OK, f"The claim query ({name}) uses the job_claim index.", figures=figures)
