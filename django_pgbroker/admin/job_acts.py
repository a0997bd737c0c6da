"""What operators do to jobs, as the screens of live and of finished jobs offer it."""

from django.utils.translation import gettext_lazy as _

from django_pgbroker.admin.act import Act
from django_pgbroker.admin.act_forms import MoveForm, PlainRedriveForm, PostponeForm, PriorityForm, RedriveForm
from django_pgbroker.domain import verbs
from django_pgbroker.operations import job_verbs

CANCEL = Act(
    verbs.CANCEL_JOB,
    job_verbs.cancel_jobs,
    _("Cancel %(target)s"),
    prompt=_("Are you sure you want to cancel %(target)s?"),
    consequence=_("Waiting jobs are cancelled immediately. Running jobs are asked to stop."),
    is_destructive=True,
    is_bulk=True,
)
RUN_NOW = Act(
    verbs.RUN_JOB_NOW,
    job_verbs.run_jobs_now,
    _("Run %(target)s now"),
    prompt=_("Are you sure you want to run %(target)s now?"),
    is_bulk=True,
)
RETRY = Act(
    verbs.RETRY_JOB,
    job_verbs.retry_jobs,
    _("Retry %(target)s now"),
    prompt=_("Are you sure you want to retry %(target)s now?"),
    is_bulk=True,
)
POSTPONE = Act(verbs.POSTPONE_JOB, job_verbs.postpone_jobs, _("Postpone %(target)s"), form=PostponeForm, is_bulk=True)
SET_PRIORITY = Act(
    verbs.SET_JOB_PRIORITY,
    job_verbs.set_job_priorities,
    _("Change the priority of %(target)s"),
    form=PriorityForm,
    is_bulk=True,
)
MOVE = Act(verbs.MOVE_JOB, job_verbs.move_jobs, _("Move %(target)s to another queue"), form=MoveForm, is_bulk=True)
RELEASE = Act(
    verbs.RELEASE_JOB,
    job_verbs.release_jobs,
    _("Release %(target)s"),
    prompt=_("Are you sure you want to release %(target)s?"),
    consequence=_("A job may be parked again if the reason for parking it still applies."),
    is_bulk=True,
)
REDRIVE = Act(
    verbs.REDRIVE_JOB,
    job_verbs.redrive_jobs,
    _("Redrive %(target)s"),
    prompt=_("Are you sure you want to redrive %(target)s?"),
    form=PlainRedriveForm,
    bulk_form=RedriveForm,
    consequence=_("Redriven jobs return to their queues and keep their IDs and history."),
    is_bulk=True,
)
DISCARD = Act(
    verbs.DISCARD_JOB,
    job_verbs.discard_jobs,
    _("Discard %(target)s"),
    prompt=_("Are you sure you want to discard %(target)s?"),
    consequence=_("Discarded jobs are marked as cancelled and are deleted when their retention period ends."),
    is_destructive=True,
    is_bulk=True,
)

ON_LIVE = (RUN_NOW, RETRY, POSTPONE, SET_PRIORITY, MOVE, RELEASE, CANCEL)
ON_FINISHED = (REDRIVE, RETRY, DISCARD)
