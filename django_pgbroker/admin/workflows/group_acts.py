"""What operators do to run groups, as their screen offers it."""

from typing import Any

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
    "Seal {}",
    condition=lambda group: group.sealed_at is None,
    consequence="Nothing can be added to it any more, so that it can end.",
)
REDRIVE = Act(
    verbs.REDRIVE_GROUP,
    group_verbs.redrive_group,
    "Redrive {}",
    form=PlainRedriveForm,
    condition=lambda group: group.failed_count + group.cancelled_count + group.expired_count > 0,
    consequence="Its dead, cancelled and expired members go back to their queues; of the groups within it too.",
)
CANCEL = Act(
    verbs.CANCEL_GROUP,
    _cancel,
    "Cancel {}",
    condition=lambda group: group.ended_at is None,
    consequence=(
        "It takes no members any more. Those that wait end at once, those that run are asked to. "
        "If it is not sealed yet, it can never be completed."
    ),
    is_destructive=True,
)

#: In the order of the buttons.
ALL = (SEAL, REDRIVE, CANCEL)
