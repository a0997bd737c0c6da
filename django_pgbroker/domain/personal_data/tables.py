"""How export and erasure treat each table. A test fails if a table is missing here."""

from enum import Enum, auto
from typing import NamedTuple


class Link(Enum):
    """How a table's rows are found."""

    #: The key is the ID of a selected job or run group.
    JOB = auto()
    GROUP = auto()
    #: By ``tenant_id``, and only for a whole tenant.
    TENANT = auto()
    #: ``Selection`` has a rule for this table.
    RULE = auto()


class Table(NamedTuple):
    """A table with personal data. Erasure deletes its selected rows, except where ``scrubbed`` is set.

    Attributes:
        key: The first column of an index.
        scrubbed: The columns to clear in rows that other jobs, or the audit log, still need.
        is_exported: False for bookkeeping, and for rows that tenants share.
        large: The columns that can have arguments or results.
    """

    name: str
    link: Link
    key: str = "id"
    scrubbed: tuple[str, ...] = ()
    is_exported: bool = True
    large: tuple[str, ...] = ()


TABLES = {
    table.name: table
    for table in (
        Table("job", Link.JOB),
        Table("job_payload", Link.JOB, "job_id", large=("arguments",)),
        Table("job_progress", Link.JOB, "job_id"),
        Table("job_step", Link.JOB, "job_id", large=("result",)),
        Table("archived_job", Link.JOB, large=("arguments", "result")),
        Table("execution", Link.JOB, "job_id"),
        Table("job_log", Link.JOB, "job_id"),
        Table("job_tag", Link.JOB, "job_id"),
        Table("job_name", Link.JOB, "job_id"),
        Table("job_dependency", Link.JOB, "job_id"),
        Table("job_key", Link.RULE),
        Table("limit_key", Link.RULE, scrubbed=("key",)),
        Table("signal", Link.RULE, large=("payload",)),
        Table("run_group", Link.GROUP, scrubbed=("name", "created_by", "reason")),
        Table("run_group_delta", Link.GROUP, "run_group_id", is_exported=False),
        Table("schedule", Link.RULE, large=("definition",)),
        Table("schedule_run", Link.RULE),
        Table("enqueue_count", Link.TENANT),
        Table("error_group_member", Link.TENANT),
        Table(
            "error_group",
            Link.RULE,
            "fingerprint",
            scrubbed=("message", "traceback", "note", "mute_reason", "quarantine_reason"),
            is_exported=False,
        ),
        Table(
            "audit_entry",
            Link.RULE,
            scrubbed=("actor", "target", "reason", "before", "after"),
            large=("before", "after"),
        ),
    )
}

#: The tables that are neither exported nor erased, and why.
KEPT_TABLES = {
    "tenant": "Audit entries refer to the name.",
    "legal_hold": "It prevents erasure, and its reason is confidential.",
    "error_delta": "Only numbers, until they are added to the error groups.",
    "parent_ending": "Only IDs, until the dependents have been updated.",
    "stat_minute": "Only numbers, without a tenant.",
    "stat_summary": "Only numbers, without a tenant.",
    "stat_total": "Only numbers, without a tenant.",
    "stat_delta": "Only numbers, without a tenant.",
    "breaker": "Its reasons contain counts and job IDs, never error text.",
    "breaker_change": "Its reasons contain counts and job IDs, never error text.",
    "alert": "Only numbers, IDs and the names of queues, job types and breakers. Error text is read when it is sent.",
    "revocation": "The IDs and stamps of revoked Celery tasks. They expire after a week.",
    "celery_message": "Celery's events and control commands, until they are read. They expire after a minute.",
    "celery_subscription": "Describes processes.",
    "alert_channel": "Only times.",
    "installation": "Configuration.",
    "retention_pass": "Configuration, and the progress of a maintenance task.",
    "queue": "Configuration.",
    "job_type": "Configuration.",
    "job_limit": "Configuration.",
    "enqueue_quota": "Configuration.",
    "limit_job_type": "Configuration.",
    "worker": "Describes processes.",
}

#: Reports and exports list the files in ``PAYLOAD_STORAGE`` under this name.
FILES = "payload_file"
