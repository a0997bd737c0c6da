"""What operators do to job types, as their screen offers it."""

from django_pgbroker.admin.act import Act
from django_pgbroker.domain import verbs
from django_pgbroker.operations.failures import quarantine

QUARANTINE = Act(
    verbs.QUARANTINE_TYPE,
    quarantine.quarantine_job_type,
    "Quarantine {}",
    condition=lambda job_type: not job_type.is_quarantined,
    consequence="Its jobs wait until somebody releases it; those that run go on.",
    is_destructive=True,
    is_mild=True,
)
RELEASE = Act(
    verbs.RELEASE_TYPE,
    quarantine.release_job_type,
    "Release {}",
    condition=lambda job_type: job_type.is_quarantined,
    consequence="Its jobs may run at once.",
)

ALL = (QUARANTINE, RELEASE)
