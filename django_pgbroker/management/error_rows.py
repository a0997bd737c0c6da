"""Format error groups as table rows and JSON."""

from typing import Any

from django_pgbroker.domain.options import write_fingerprint
from django_pgbroker.management.listing import write_moment

ERROR_HEAD = (
    "fingerprint",
    "class",
    "message",
    "seen",
    "dead",
    "tenants",
    "types",
    "first seen",
    "last seen",
    "flags",
)

#: The columns to drop on a narrow terminal, in this order.
SPARE_COLUMNS = ("tenants", "types", "first seen", "last seen")


def error_row(group: Any) -> tuple[str, ...]:
    """Return the cells for ``ERROR_COLUMNS``."""
    return (
        write_fingerprint(group.fingerprint),
        group.error_class.rpartition(".")[2],
        " ".join((group.message or "").split()),
        str(group.seen_count),
        str(group.dead_count),
        str(group.tenant_count),
        str(group.job_type_count),
        write_moment(group.first_seen_at),
        write_moment(group.last_seen_at),
        ", ".join(flags_of(group)),
    )


def flags_of(group: Any) -> list[str]:
    """Return the flags that operators have set on an error group."""
    flags = {"muted": group.muted_at, "quarantined": group.quarantined_at, "noted": group.note}
    return [flag for flag, value in flags.items() if value]


def encode_error(group: Any) -> dict[str, Any]:
    """Return the documented JSON object for an error group."""
    return {
        "fingerprint": write_fingerprint(group.fingerprint),
        "error_class": group.error_class,
        "error": group.message,
        "seen": group.seen_count,
        "dead": group.dead_count,
        "tenants": group.tenant_count,
        "types": group.job_type_count,
        "first_seen_at": group.first_seen_at,
        "last_seen_at": group.last_seen_at,
        "last_job": group.last_job_id,
        "muted_at": group.muted_at,
        "muted_by": group.muted_by,
        "mute_reason": group.mute_reason,
        "quarantined_at": group.quarantined_at,
        "quarantined_by": group.quarantined_by,
        "quarantine_reason": group.quarantine_reason,
        "note": group.note,
        "noted_at": group.noted_at,
        "noted_by": group.noted_by,
    }
