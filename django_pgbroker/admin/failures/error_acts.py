"""What operators do to errors, as their screen offers it."""

from functools import partial
from typing import Any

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
    "Redrive all dead letters of {}",
    form=RedriveForm,
    condition=lambda group: group.dead_count > 0,
    consequence="They go back to their queues, as the same jobs.",
)
MUTE = Act(
    verbs.MUTE_ERROR, error_groups.mute_error, "Mute {}", condition=lambda group: group.muted_at is None
)  # fmt: skip
UNMUTE = Act(
    verbs.UNMUTE_ERROR, error_groups.unmute_error, "Unmute {}", condition=lambda group: group.muted_at is not None
)
NOTE = Act(
    verbs.NOTE_ERROR, error_groups.note_error, "Write a note on {}", form=NoteForm, condition=lambda _: True,
    consequence="It takes the place of the former note; an empty one takes that away.",
)  # fmt: skip
DISCARD = Act(
    verbs.DISCARD_JOB,
    partial(_change_dead_letters, job_verbs.discard_jobs),
    "Discard all dead letters of {}",
    condition=lambda group: group.dead_count > 0,
    consequence="They are cancelled, and go with the history when it is old.",
    is_destructive=True,
)

QUARANTINE = Act(
    verbs.QUARANTINE_ERROR,
    quarantine.quarantine_error,
    "Quarantine {}",
    condition=lambda group: group.quarantined_at is None,
    consequence="Jobs that would be tried again after this error wait until somebody releases it.",
    is_destructive=True,
    is_mild=True,
)
RELEASE = Act(
    verbs.RELEASE_ERROR,
    quarantine.release_error,
    "Release {}",
    condition=lambda group: group.quarantined_at is not None,
    consequence="Jobs that wait because of it may run at once.",
)

#: In the order of the buttons.
ALL = (REDRIVE, MUTE, UNMUTE, NOTE, QUARANTINE, RELEASE, DISCARD)
