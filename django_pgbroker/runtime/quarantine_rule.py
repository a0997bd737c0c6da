"""The number of worker deaths after which a job is quarantined."""

from django_pgbroker.conf import get_settings
from django_pgbroker.registry import registry


def deaths_before_quarantine(job_type: str) -> int | None:
    """Return the job type's ``quarantine_after`` if it is known and set, or else the setting. ``None`` means never."""
    own = registry.get(job_type).quarantine_after if registry.knows(job_type) else None
    return get_settings().quarantine_after_deaths if own is None else own
