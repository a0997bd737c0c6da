"""What operators do to run groups, as their screen offers it."""

from typing import Any

from django.utils.translation import gettext_lazy as _

from django_pgbroker.admin.act import Act
from django_pgbroker.admin.act_forms import PlainRedriveForm
from django_pgbroker.domain import verbs
from django_pgbroker.domain.verb_report import VerbReport
from django_pgbroker.operations.workflows import group_verbs


def _cancel(group_id: int, **asking: Any) -> VerbReport | bool:
    """A group that was only sealed by it has no job to speak of."""
    report = group_verbs.cancel_group(group_id, **asking)
    is_about_jobs = report.ids or report.refused or report.requested or report.background_job_id
    return report if is_about_jobs else True


SEAL = Act(
    verbs.SEAL_GROUP,
    group_verbs.seal_group,
    _("Seal %(target)s"),
    condition=lambda group: group.sealed_at is None,
    consequence=_("No more jobs can be added to a sealed run group, which allows it to finish."),
)
REDRIVE = Act(
    verbs.REDRIVE_GROUP,
    group_verbs.redrive_group,
    _("Redrive %(target)s"),
    prompt=_("Are you sure you want to redrive %(target)s?"),
    form=PlainRedriveForm,
    condition=lambda group: group.failed_count + group.cancelled_count + group.expired_count > 0,
    consequence=_("Its dead, cancelled and expired jobs return to their queues, including those in nested groups."),
)
CANCEL = Act(
    verbs.CANCEL_GROUP,
    _cancel,
    _("Cancel %(target)s"),
    prompt=_("Are you sure you want to cancel %(target)s?"),
    condition=lambda group: group.ended_at is None,
    consequence=(
        _(
            "Waiting jobs are cancelled immediately, running jobs are asked to stop, and no more jobs can be "
            "added. If the run group is not sealed yet, it can never complete."
        )
    ),
    is_destructive=True,
)

#: In the order of the buttons.
ALL = (SEAL, REDRIVE, CANCEL)
