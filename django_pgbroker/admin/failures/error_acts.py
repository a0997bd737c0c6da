"""What operators do to errors, as their screen offers it."""

from functools import partial
from typing import Any

from django.utils.translation import gettext_lazy as _

from django_pgbroker.admin.act import Act
from django_pgbroker.admin.act_forms import NoteForm, RedriveForm
from django_pgbroker.domain import verbs
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.verb_report import VerbReport
from django_pgbroker.operations import job_verbs
from django_pgbroker.operations.failures import error_groups, quarantine


def _change_dead_letters(change: Any, fingerprint: int, **asking: Any) -> VerbReport:
    report: VerbReport = change(JobFilter(fingerprint=fingerprint), **asking)
    return report


REDRIVE = Act(
    verbs.REDRIVE_JOB,
    partial(_change_dead_letters, job_verbs.redrive_jobs),
    _("Redrive all dead letters in %(target)s"),
    prompt=_("Are you sure you want to redrive all dead letters in %(target)s?"),
    form=RedriveForm,
    condition=lambda group: group.dead_count > 0,
    consequence=_("Redriven jobs return to their queues and keep their IDs and history."),
)
MUTE = Act(
    verbs.MUTE_ERROR,
    error_groups.mute_error,
    _("Mute %(target)s"),
    prompt=_("Are you sure you want to mute %(target)s?"),
    condition=lambda group: group.muted_at is None,
)
UNMUTE = Act(
    verbs.UNMUTE_ERROR,
    error_groups.unmute_error,
    _("Unmute %(target)s"),
    condition=lambda group: group.muted_at is not None,
)
NOTE = Act(
    verbs.NOTE_ERROR,
    error_groups.note_error,
    _("Edit the note on %(target)s"),
    form=NoteForm,
    condition=lambda _: True,
    consequence=_("Saving replaces the current note."),
)
DISCARD = Act(
    verbs.DISCARD_JOB,
    partial(_change_dead_letters, job_verbs.discard_jobs),
    _("Discard all dead letters in %(target)s"),
    prompt=_("Are you sure you want to discard all dead letters in %(target)s?"),
    condition=lambda group: group.dead_count > 0,
    consequence=_("Discarded jobs are marked as cancelled and are deleted when their retention period ends."),
    is_destructive=True,
)

QUARANTINE = Act(
    verbs.QUARANTINE_ERROR,
    quarantine.quarantine_error,
    _("Quarantine %(target)s"),
    prompt=_("Are you sure you want to quarantine %(target)s?"),
    condition=lambda group: group.quarantined_at is None,
    consequence=_("Jobs that fail with this error are not retried until the error group is released."),
    is_destructive=True,
    is_mild=True,
)
RELEASE = Act(
    verbs.RELEASE_ERROR,
    quarantine.release_error,
    _("Release %(target)s"),
    condition=lambda group: group.quarantined_at is not None,
    consequence=_("Jobs held by this quarantine can run immediately."),
)

#: In the order of the buttons.
ALL = (REDRIVE, MUTE, UNMUTE, NOTE, QUARANTINE, RELEASE, DISCARD)
