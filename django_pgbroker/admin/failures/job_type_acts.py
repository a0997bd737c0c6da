"""What operators do to job types, as their screen offers it."""

from django.utils.translation import gettext_lazy as _

from django_pgbroker.admin.act import Act
from django_pgbroker.domain import verbs
from django_pgbroker.operations.failures import quarantine

QUARANTINE = Act(
    verbs.QUARANTINE_TYPE,
    quarantine.quarantine_job_type,
    _("Quarantine %(target)s"),
    prompt=_("Are you sure you want to quarantine %(target)s?"),
    condition=lambda job_type: not job_type.is_quarantined,
    consequence=_("Jobs of this type do not start until it is released. Running jobs continue."),
    is_destructive=True,
    is_mild=True,
)
RELEASE = Act(
    verbs.RELEASE_TYPE,
    quarantine.release_job_type,
    _("Release %(target)s"),
    condition=lambda job_type: job_type.is_quarantined,
    consequence=_("Jobs of this type can run immediately."),
)

ALL = (QUARANTINE, RELEASE)
