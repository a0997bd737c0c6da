"""The row-level security policy and the grants of every object in the schema, for ``pgbroker_dbroles``."""

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from django_pgbroker.domain.dbroles.policies import (
    ALL_TENANTS_ONLY,
    HAS_ACTIVE_NAME,
    HAS_VISIBLE_SCHEDULE,
    IN_ANY_TENANT,
    Policy,
    all_of,
    any_of,
    by_tenant,
    is_active,
    links,
    policy,
    sees,
)
from django_pgbroker.domain.limits.rules import LimitScope

DEFAULT_PREFIX = "pgbroker"
#: This role is optional, because 0.2.0 didn't create it and the login that migrates may be unable to.
MAINTENANCE = "maintenance"
RUNTIME_ROLES = ("producer", "worker", "operator", "reader", MAINTENANCE)
UNRESTRICTED_ROLES = ("worker", "operator", "reader", "owner", MAINTENANCE)

#: ``update`` without a list of columns leaves these out.
IMMUTABLE_COLUMNS = {"id", "tenant_id", "created_by", "job_id", "run_group_id", "schedule_id", "name"}

#: The policy of a table without tenant data.
SHARED = None


class Access(NamedTuple):
    """Who can use an object. Privileges are written like ``"insert update(state, unmet)"``.

    Workers and operators also get the privileges of ``producer`` and ``both``. They and readers can select from every
    table. To lock a row, a role needs ``update`` on at least one column.

    The maintenance role has the privileges of a worker, unless ``maintenance`` replaces them. ``select(-a, -b)`` means
    every other column, including ``ctid``, by which rows are pruned.
    """

    policy: Policy | None = None
    producer: str = ""
    both: str = ""
    worker: str = ""
    operator: str = ""
    reader: str = ""
    maintenance: str | None = None
    is_definer: bool = False

    def list_privileges(self, role: str, columns: Sequence[str]) -> Iterator[tuple[str, str]]:
        """Yield each privilege of a role with its column, which is empty for the whole object."""
        if role == MAINTENANCE and self.maintenance is None:
            role = "worker"
        shared = f"{self.producer} {self.both}" if role in {"worker", "operator"} else ""
        for privilege, listed in re.findall(r"(\w+)(?:\((.*?)\))?", f"{getattr(self, role)} {shared}"):
            if listed.startswith("-"):
                hidden = listed.replace("-", "").split(", ")
                yield from ((privilege, column) for column in (*columns, "ctid") if column not in hidden)
            elif listed:
                yield from ((privilege, column) for column in listed.split(", ") if column in columns)
            elif privilege == "update":
                yield from ((privilege, column) for column in columns if column not in IMMUTABLE_COLUMNS)
            else:
                yield privilege, ""


_WRITE = "insert update delete"
#: Enqueueing locks a key by inserting a row with only its hash.
_UNUSED_KEY = all_of("(job_id IS NULL)", "(tenant_id IS NULL)", IN_ANY_TENANT)

TABLES = {
    # Names and configuration
    "tenant": Access(policy(HAS_ACTIVE_NAME), producer="select insert(name)", maintenance="select"),
    "queue": Access(SHARED, producer="select insert(name, ageing_seconds)", both="update", maintenance="select update"),
    "job_type": Access(SHARED, producer="select insert(name)", both="update", maintenance="select update"),
    "installation": Access(SHARED, producer="select"),
    "worker": Access(SHARED, both="update", worker="insert delete", maintenance="select update delete"),
    # A control command can run code in a worker, and events contain the arguments of every tenant's tasks.
    "celery_subscription": Access(ALL_TENANTS_ONLY, both=_WRITE, maintenance=""),
    "celery_message": Access(ALL_TENANTS_ONLY, both=_WRITE, maintenance=""),
    # Jobs
    "job": Access(
        by_tenant(run_group_id="group"),
        producer="select insert delete update(state, available_at, claim_order, parked_on, parked_reason, unmet, "
        "cancel_requested_at, cancel_requested_by, cancel_reason, queue_id, job_type_id, priority, max_attempts, "
        "timeout_seconds, expires_at, deadline_at, fair_tenant_id, sequence_id, transaction_id)",
        worker="update",
        maintenance="select update delete",
    ),
    "job_payload": Access(
        policy(sees("live_job", "job_id"), check=sees("new_job", "job_id")),
        producer="select insert delete update(arguments, version, headers, correlation_id)",
        maintenance="select delete",
    ),
    "job_progress": Access(
        policy(sees("job", "job_id")), producer="select delete", worker="insert update", maintenance="select delete"
    ),
    "job_step": Access(
        policy(sees("job", "job_id")),
        producer="select delete",
        worker="insert update",
        maintenance="select(job_id, finished_at) delete",
    ),
    "job_tag": Access(
        policy(is_active(), check=all_of(is_active(), sees("job", "job_id"))),
        producer="select insert",
        both="delete",
        maintenance="select delete",
    ),
    "job_key": Access(
        policy(is_active(), _UNUSED_KEY, check=any_of(_UNUSED_KEY, all_of(is_active(), *links(job_id="job")))),
        producer="select insert delete update(job_id, tenant_id, held_until, request)",
        maintenance="select delete update(held_until)",
    ),
    "enqueue_count": Access(by_tenant(), producer="select insert", worker="delete", maintenance="select delete"),
    # History
    "archived_job": Access(
        by_tenant(id="job", run_group_id="group"),
        producer="select insert update(progress)",
        both="delete",
        operator="update(arguments, version)",
    ),
    "execution": Access(by_tenant(job_id="job"), producer="select", worker="insert"),
    "job_log": Access(
        by_tenant(job_id="job"),
        producer="select",
        both="delete",
        worker="insert",
        maintenance="select(-message) delete",
    ),
    "audit_entry": Access(
        policy(is_active(), check=any_of(is_active(), "(tenant_id IS NULL)")),
        producer="insert",
        maintenance="select(id, occurred_at, tenant_id) insert",
    ),
    "legal_hold": Access(by_tenant(), operator="insert delete"),
    "retention_pass": Access(ALL_TENANTS_ONLY, worker=_WRITE),
    "stat_minute": Access(ALL_TENANTS_ONLY, worker=_WRITE),
    "stat_summary": Access(ALL_TENANTS_ONLY, worker=_WRITE),
    "stat_total": Access(ALL_TENANTS_ONLY, worker=_WRITE),
    "stat_delta": Access(policy(check=IN_ANY_TENANT), producer="insert", worker="delete"),
    # Failures
    "error_group": Access(ALL_TENANTS_ONLY, both="update", worker="insert delete"),
    "error_group_member": Access(by_tenant(), both="insert update", worker="delete"),
    "error_delta": Access(by_tenant(), both=_WRITE),
    "breaker": Access(SHARED, both="update", worker="insert delete"),
    "breaker_change": Access(SHARED, both="insert", worker="delete"),
    "alert": Access(ALL_TENANTS_ONLY, worker=_WRITE),
    "alert_channel": Access(ALL_TENANTS_ONLY, worker=_WRITE),
    # Limits
    "job_limit": Access(
        policy(f"(scope <> {LimitScope.TENANT.value})", is_active("target_id")),
        producer="select",
        both=f"{_WRITE} update(name)",
        maintenance="select",
    ),
    "limit_job_type": Access(SHARED, producer="select", both=_WRITE, maintenance="select"),
    "enqueue_quota": Access(ALL_TENANTS_ONLY, both="insert delete", maintenance=""),
    "limit_key": Access(by_tenant(), both="insert update", worker="delete"),
    # Workflows
    "job_dependency": Access(
        by_tenant(job_id="job", depends_on_job_id="job", depends_on_group_id="group"),
        producer="select insert update",
        worker="delete",
        maintenance="select update delete",
    ),
    "job_name": Access(
        by_tenant(job_id="job", run_group_id="group"),
        producer="select insert",
        worker="delete",
        maintenance="select delete",
    ),
    "revocation": Access(by_tenant(), producer=f"select {_WRITE}", maintenance=""),
    "signal": Access(by_tenant(), producer="select insert", worker="delete", maintenance="select delete"),
    "run_group": Access(
        by_tenant(parent_id="group"),
        producer="select insert update",
        worker="delete",
        maintenance="select update delete",
    ),
    "run_group_delta": Access(
        policy(sees("group", "run_group_id"), check=all_of(IN_ANY_TENANT, *links(run_group_id="group"))),
        producer="select insert delete",
    ),
    "parent_ending": Access(
        policy(
            sees("job", "job_id"),
            sees("group", "run_group_id"),
            check=all_of(IN_ANY_TENANT, *links(job_id="job", run_group_id="group")),
        ),
        producer=f"select {_WRITE}",
    ),
    # Schedules
    "schedule": Access(by_tenant(), producer=f"select {_WRITE} update(name)", maintenance="select(-definition)"),
    "schedule_run": Access(
        policy(
            HAS_VISIBLE_SCHEDULE,
            check=all_of(sees("schedule", "schedule_id"), *links(job_id="job", run_group_id="group")),
        ),
        producer="select",
        both="insert update update(job_id, run_group_id)",
        worker="delete",
        maintenance="select delete",
    ),
}

#: The partitions that statements name directly. The others have no grants. All have the policy of their table.
PARTITIONS = {
    "archived_job_dead": Access(),
    "archived_job_finished": Access(),
    "archived_job_finished_default": Access(worker="delete update(reason)"),
    "execution_default": Access(worker="delete update(reason)"),
}

#: Identity columns need no grant on their sequence. The metrics read the last job ID.
SEQUENCES = {
    "lease_token_seq": Access(worker="usage", maintenance=""),
    "job_id_seq": Access(both="select", reader="select"),
}

SCHEMA = Access(producer="usage", reader="usage")
CALLABLE_BY_ALL = Access(producer="execute", reader="execute")

FUNCTIONS = {
    "clock": CALLABLE_BY_ALL,
    "enqueue": Access(producer="execute", maintenance=""),
    "insert_job_v1": Access(producer="execute", maintenance=""),
    "insert_keyed_job_v1": Access(producer="execute", maintenance=""),
    "insert_tagged_job_v1": Access(producer="execute", maintenance=""),
    "insert_workflow_v1": Access(producer="execute", maintenance=""),
    "complete_job": Access(worker="execute", is_definer=True, maintenance=""),
    "charge_quotas": Access(producer="execute", is_definer=True, maintenance=""),
    "count_queue_depth": Access(producer="execute", is_definer=True, maintenance=""),
    "create_partition": Access(worker="execute", is_definer=True),
    "drop_partition": Access(worker="execute", is_definer=True),
    "detach_partition": Access(worker="execute", is_definer=True),
    "trim_history": Access(worker="execute", is_definer=True),
    "prune_audit_log": Access(worker="execute", is_definer=True),
    "keep_audit": Access(),
}
