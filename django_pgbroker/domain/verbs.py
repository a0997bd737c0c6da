"""Every act of an operator, in one list: its name in the audit, its permission, the states that it applies to."""

from dataclasses import dataclass
from typing import Any

from django_pgbroker.domain.roles import Role
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.translation import gettext_noop as _

_WAITING = frozenset({JobState.PENDING, JobState.SCHEDULED, JobState.BLOCKED, JobState.PARKED})
_FAILED = frozenset({JobState.DEAD, JobState.CANCELLED, JobState.EXPIRED})


_NONE: frozenset[JobState] = frozenset()


@dataclass(frozen=True)
class Verb:
    """An action that an operator can perform.

    Args:
        name: The name in the audit log, such as ``job.cancel``.
        label: The button label, in English.
        done: The past participle for result messages, in English: "3 jobs were *cancelled*".
        permission: The codename of the Django permission that allows the action.
        role: The lowest role that has the permission by default.
        states: The job states that the action applies to. Empty for actions that change no jobs.
        by_filter: The states that a filter can select. Defaults to ``states``. Empty for actions on a single job.
        needs_reason: Whether the admin requires a reason.
    """

    name: str
    label: str
    done: str
    permission: str
    role: Role
    states: frozenset[JobState] = frozenset()
    by_filter: frozenset[JobState] | None = None
    needs_reason: bool = False

    @property
    def subject(self) -> str:
        """What it acts on, as the part of its name before the dot: ``job``, ``queue``, ``run_group``, …"""
        return self.name.partition(".")[0]

    @property
    def filter_states(self) -> frozenset[JobState]:
        """From which states a filter can take jobs."""
        return self.states if self.by_filter is None else self.by_filter

    @property
    def matched_states(self) -> frozenset[JobState]:
        """What a filter without states means: all that wait or run, or else the dead letters."""
        return frozenset({JobState.DEAD}) if JobState.DEAD in self.filter_states else self.filter_states

    def applies_to(self, state: JobState) -> bool:
        """Whether a job in this state can be taken by it."""
        return state in self.states


CANCEL_JOB = Verb(
    "job.cancel",
    _("Cancel"),
    _("cancelled"),
    "cancel_job",
    Role.OPERATOR,
    _WAITING | {JobState.RUNNING},
    needs_reason=True,
)
RUN_JOB_NOW = Verb(
    "job.run_now", _("Run now"), _("queued to run now"), "run_job_now", Role.OPERATOR, frozenset({JobState.SCHEDULED})
)
#: By a filter it takes the retries that wait: all the dead letters at once are for those who may redrive.
RETRY_JOB = Verb(
    "job.retry",
    _("Retry now"),
    _("queued for retry"),
    "retry_job",
    Role.OPERATOR,
    _FAILED | {JobState.SCHEDULED},
    by_filter=frozenset({JobState.SCHEDULED}),
)
POSTPONE_JOB = Verb(
    "job.postpone",
    _("Postpone"),
    _("postponed"),
    "postpone_job",
    Role.OPERATOR,
    frozenset({JobState.PENDING, JobState.SCHEDULED}),
)
SET_JOB_PRIORITY = Verb(
    "job.set_priority", _("Change priority"), _("reprioritized"), "set_job_priority", Role.OPERATOR, _WAITING
)
MOVE_JOB = Verb("job.move", _("Move to queue"), _("moved"), "move_job", Role.OPERATOR, _WAITING)
#: A blocked job stops waiting for what it depends on; that is decided job by job.
RELEASE_JOB = Verb(
    "job.release",
    _("Release"),
    _("released"),
    "release_job",
    Role.OPERATOR,
    frozenset({JobState.PARKED, JobState.BLOCKED}),
    by_filter=frozenset({JobState.PARKED}),
)
EDIT_JOB = Verb(
    "job.edit", _("Edit arguments"), _("edited"), "edit_job", Role.ADMIN, _WAITING | {JobState.DEAD}, by_filter=_NONE
)
CLONE_JOB = Verb("job.clone", _("Clone"), _("cloned"), "clone_job", Role.ADMIN, frozenset(JobState), by_filter=_NONE)
ENQUEUE_JOB = Verb("job.enqueue", _("Enqueue"), _("enqueued"), "enqueue_job", Role.ADMIN)
REDRIVE_JOB = Verb("job.redrive", _("Redrive"), _("redriven"), "redrive_job", Role.ADMIN, _FAILED)
DISCARD_JOB = Verb(
    "job.discard",
    _("Discard"),
    _("discarded"),
    "discard_job",
    Role.ADMIN,
    frozenset({JobState.DEAD}),
    needs_reason=True,
)

PAUSE_QUEUE = Verb("queue.pause", _("Pause"), _("paused"), "pause_queue", Role.OPERATOR, needs_reason=True)
RESUME_QUEUE = Verb("queue.resume", _("Resume"), _("resumed"), "pause_queue", Role.OPERATOR)
SET_QUEUE = Verb("queue.set", _("Change settings"), _("changed"), "set_queue", Role.ADMIN)
PURGE_QUEUE = Verb(
    "queue.purge", _("Purge"), _("purged"), "purge_queue", Role.ADMIN, frozenset({JobState.PENDING}), needs_reason=True
)

DRAIN_WORKER = Verb("worker.drain", _("Drain"), _("asked to drain"), "drain_worker", Role.OPERATOR)
STOP_WORKER = Verb("worker.stop", _("Stop"), _("asked to stop"), "stop_worker", Role.ADMIN, needs_reason=True)
RESIZE_WORKER = Verb("worker.resize", _("Resize"), _("asked to resize"), "resize_worker", Role.OPERATOR)
PAUSE_ON_WORKER = Verb(
    "worker.pause_queue", _("Pause queue"), _("asked to pause the queue"), "pause_queue_on_worker", Role.OPERATOR
)
RESUME_ON_WORKER = Verb(
    "worker.resume_queue", _("Resume queue"), _("asked to resume the queue"), "pause_queue_on_worker", Role.OPERATOR
)

QUARANTINE_TYPE = Verb(
    "job_type.quarantine", _("Quarantine"), _("quarantined"), "quarantine_job_type", Role.OPERATOR, needs_reason=True
)
RELEASE_TYPE = Verb("job_type.release", _("Release"), _("released"), "quarantine_job_type", Role.OPERATOR)

OPEN_BREAKER = Verb("breaker.open", _("Hold open"), _("opened"), "trip_breaker", Role.OPERATOR, needs_reason=True)
CLOSE_BREAKER = Verb("breaker.close", _("Close"), _("closed"), "trip_breaker", Role.OPERATOR)

MUTE_ERROR = Verb("error.mute", _("Mute"), _("muted"), "mute_error", Role.OPERATOR, needs_reason=True)
UNMUTE_ERROR = Verb("error.unmute", _("Unmute"), _("unmuted"), "mute_error", Role.OPERATOR)
NOTE_ERROR = Verb("error.note", _("Edit note"), _("updated"), "note_error", Role.OPERATOR)
QUARANTINE_ERROR = Verb(
    "error.quarantine", _("Quarantine"), _("quarantined"), "quarantine_error", Role.OPERATOR, needs_reason=True
)
RELEASE_ERROR = Verb("error.release", _("Release"), _("released"), "quarantine_error", Role.OPERATOR)

CANCEL_GROUP = Verb(
    "run_group.cancel",
    _("Cancel"),
    _("cancelled"),
    "cancel_run_group",
    Role.OPERATOR,
    _WAITING | {JobState.RUNNING},
    by_filter=_NONE,
    needs_reason=True,
)
REDRIVE_GROUP = Verb(
    "run_group.redrive", _("Redrive"), _("redriven"), "redrive_run_group", Role.ADMIN, _FAILED, by_filter=_NONE
)
SEAL_GROUP = Verb("run_group.seal", _("Seal"), _("sealed"), "seal_run_group", Role.OPERATOR)

SEND_SIGNAL = Verb("signal.send", _("Send"), _("sent"), "send_signal", Role.OPERATOR)

CREATE_SCHEDULE = Verb("schedule.create", _("Create"), _("created"), "edit_schedule", Role.ADMIN)
EDIT_SCHEDULE = Verb("schedule.edit", _("Edit"), _("edited"), "edit_schedule", Role.ADMIN)
ENABLE_SCHEDULE = Verb("schedule.enable", _("Enable"), _("enabled"), "toggle_schedule", Role.OPERATOR)
DISABLE_SCHEDULE = Verb(
    "schedule.disable", _("Disable"), _("disabled"), "toggle_schedule", Role.OPERATOR, needs_reason=True
)
RUN_SCHEDULE = Verb("schedule.run_now", _("Run now"), _("triggered"), "run_schedule_now", Role.OPERATOR)
BACKFILL_SCHEDULE = Verb("schedule.backfill", _("Backfill"), _("backfilled"), "backfill_schedule", Role.ADMIN)
DELETE_SCHEDULE = Verb("schedule.delete", _("Delete"), _("deleted"), "edit_schedule", Role.ADMIN, needs_reason=True)
#: By ``pgbroker_schedules sync`` and after migrate: the audit's name for what code declares.
SYNC_SCHEDULE = Verb("schedule.sync", _("Sync"), _("synced"), "edit_schedule", Role.ADMIN)

#: In the order in which screens offer them.
VERBS = (
    CANCEL_JOB, RUN_JOB_NOW, RETRY_JOB, POSTPONE_JOB, SET_JOB_PRIORITY, MOVE_JOB, RELEASE_JOB, EDIT_JOB, CLONE_JOB,
    ENQUEUE_JOB, REDRIVE_JOB, DISCARD_JOB, PAUSE_QUEUE, RESUME_QUEUE, SET_QUEUE, PURGE_QUEUE, DRAIN_WORKER, STOP_WORKER,
    RESIZE_WORKER, PAUSE_ON_WORKER, RESUME_ON_WORKER, QUARANTINE_TYPE, RELEASE_TYPE, OPEN_BREAKER, CLOSE_BREAKER,
    MUTE_ERROR, UNMUTE_ERROR, NOTE_ERROR, QUARANTINE_ERROR, RELEASE_ERROR, CANCEL_GROUP, REDRIVE_GROUP, SEAL_GROUP,
    SEND_SIGNAL, CREATE_SCHEDULE, EDIT_SCHEDULE, ENABLE_SCHEDULE, DISABLE_SCHEDULE, RUN_SCHEDULE, BACKFILL_SCHEDULE,
    DELETE_SCHEDULE, SYNC_SCHEDULE,
)  # fmt: skip


def find_verb(name: str) -> Verb:
    """The verb of this name, such as ``job.cancel``.

    Raises:
        KeyError: there is none.
    """
    return _BY_NAME[name]


_BY_NAME = {verb.name: verb for verb in VERBS}


def permissions_of(subject: str) -> list[tuple[str, Any]]:
    """Codename and name of the permissions of the verbs on one subject, as ``Meta.permissions`` wants them."""
    found = {verb.permission: f"Can {verb.permission.replace('_', ' ')}" for verb in VERBS if verb.subject == subject}
    return list(found.items())
