"""The audit entries of exports, erasures and legal holds, and the parts of other entries that survive an erasure."""

from typing import Any

from django_pgbroker.domain.personal_data.match import ERASED, Match

EXPORT = "data.export"
ERASE = "data.erase"
PLACE_HOLD = "legal_hold.place"
RELEASE_HOLD = "legal_hold.release"

#: These entries are evidence of compliance. They are never erased or exported.
COMPLIANCE_ACTIONS = (EXPORT, ERASE, PLACE_HOLD, RELEASE_HOLD)

#: Keys with IDs, counts and configuration. Any other key is removed, including the keys of future actions.
_KEPT_KEYS = {
    "jobs", "queues", "queue", "job_type", "tenant", "limit", "run_group", "schedule", "error", "clone", "bulk",
    "background_job", "reached", "state", "states", "priority", "attempts", "cancel_requested", "is_enabled", "erased",
}  # fmt: skip


def scrub_entry(entry: dict[str, Any], match: Match | None) -> dict[str, Any]:
    """Return the entry without arguments, names and free text. Its target says whether anything was removed."""
    scrubbed = entry | {"reason": entry["reason"] and ERASED}
    for column in ("target", "before", "after"):
        if entry[column] is not None:
            scrubbed[column] = {key: value for key, value in as_dict(entry[column]).items() if key in _KEPT_KEYS}
    # The admin and the commands display these keys.
    scrubbed["target"] |= {key: ERASED for key in ("name", "signal") if key in as_dict(entry["target"])}
    if match and match.is_mentioned(entry["actor"]):
        scrubbed["actor"] = ERASED
    if scrubbed != entry:
        scrubbed["target"]["erased"] = True
    return scrubbed


def as_dict(value: Any) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}
