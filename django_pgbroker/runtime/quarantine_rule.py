"""After how many deaths of its workers a job waits in quarantine. Asked by the reclaimer and by child pools."""

from django_pgbroker.conf import get_settings
from django_pgbroker.registry import registry


def deaths_before_quarantine(job_type: str) -> int | None:
    """What the job type says, where this process knows it, or else the setting; ``None`` is never."""
    own = registry.get(job_type).quarantine_after if registry.knows(job_type) else None
    return get_settings().quarantine_after_deaths if own is None else own
