"""What operators do to queues, as their screen offers it."""

from django.utils.translation import gettext_lazy as _

from django_pgbroker.admin.act import Act
from django_pgbroker.admin.act_forms import AgeingForm, PauseForm
from django_pgbroker.domain import verbs
from django_pgbroker.operations import job_verbs, queues

PAUSE = Act(
    verbs.PAUSE_QUEUE,
    queues.pause_queue,
    _("Pause %(target)s"),
    form=PauseForm,
    condition=lambda queue: not queue.is_paused,
    consequence=_("Workers stop claiming jobs from this queue. Running jobs continue."),
)
RESUME = Act(verbs.RESUME_QUEUE, queues.resume_queue, _("Resume %(target)s"), condition=lambda queue: queue.is_paused)
SET = Act(
    verbs.SET_QUEUE,
    queues.set_queue,
    _("Change the settings of %(target)s"),
    form=AgeingForm,
    condition=lambda _: True,
    consequence=_("Waiting jobs are reordered to match the new settings."),
)
PURGE = Act(
    verbs.PURGE_QUEUE,
    job_verbs.purge_queue,
    _("Purge %(target)s"),
    prompt=_("Are you sure you want to purge %(target)s?"),
    condition=lambda _: True,
    consequence=_(
        "All pending jobs in the queue are cancelled. Scheduled, blocked, parked and running jobs are not affected."
    ),
    is_destructive=True,
)

ALL = (PAUSE, RESUME, SET, PURGE)
