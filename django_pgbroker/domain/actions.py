"""Every operator action, declared once. See ``Action`` for the fields.

The order of the declarations is the order of ``Meta.permissions``, so changing it requires a migration.
"""

from dataclasses import replace
from operator import attrgetter
from typing import Any

from django_pgbroker.domain.action_types import Action, Kind, Parameter, Role
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.formatting import gettext_noop as _
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.limits.rules import MAX_RATE, MAX_RUNNING, MAX_WEIGHT, LimitKind
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.queue_settings import MAX_AGEING_SECONDS
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.validation import MAX_TEXT_LENGTH

MAX_NOTE_LENGTH = 2_000

#: The limit for async tasks, the largest pool. The limits for threads and child processes are lower.
MAX_CONCURRENCY = 10_000

_WAITING = frozenset({JobState.PENDING, JobState.SCHEDULED, JobState.BLOCKED, JobState.PARKED})
_FAILED = frozenset({JobState.DEAD, JobState.CANCELLED, JobState.EXPIRED})
_NONE: frozenset[JobState] = frozenset()

_OPERATIONS = "django_pgbroker.operations"

_PAUSE = attrgetter("paused_at", "paused_by", "pause_reason", "resume_at")
_QUARANTINE = attrgetter("quarantined_at", "quarantine_reason")
_MUTE = attrgetter("muted_at", "mute_reason")
_LIMIT = attrgetter("maximum", "per_seconds", "burst", "overridden_at")


def _finish_time(job: Any) -> object:
    """A discard sets it again, and so does each run after a redrive."""
    return getattr(job, "finished_at", None)


def _accepts_jobs(worker: Any) -> bool:
    return worker.is_live and not any((worker.drain_requested_at, worker.draining_at, worker.stop_requested_at))


def _active_queues(worker: Any) -> list[str]:
    return [name for name in worker.queues if name not in worker.paused_queues]


# fmt: off

# Jobs

_ARGUMENTS = Parameter("arguments", Kind.ARGUMENTS, help="Set all handler arguments from this JSON object.")
_KEEP_ATTEMPTS = Parameter(
    "keep_attempts", Kind.FLAG, _("Allow only one more attempt"),
    _("Keep the attempt count and allow one more attempt. By default, each job gets all its attempts again."),
)
_FORCE = Parameter(
    "force", Kind.FLAG, _("Force"),
    _("Continue even if the failure was handled, by a run group's on_failed or by a later step of the job. Failed "
      "steps run again. Check first that the work wasn't undone, for example by a refund."),
)

CANCEL_JOB = Action(
    "job.cancel", _("Cancel"), _("cancelled"), "cancel_job", Role.OPERATOR,
    function=f"{_OPERATIONS}.actions.jobs.cancel_jobs", states=_WAITING | {JobState.RUNNING},
    title=_("Cancel %(target)s"), prompt=_("Are you sure you want to cancel %(target)s?"),
    consequence=_("Waiting jobs are cancelled immediately. Running jobs are asked to stop."),
    needs_reason=True, tone="danger",
    help="Cancel jobs. Running jobs are asked to stop.", examples="4711",
)
RUN_JOB_NOW = Action(
    "job.run_now", _("Run now"), _("queued to run now"), "run_job_now", Role.OPERATOR,
    function=f"{_OPERATIONS}.actions.jobs.run_jobs_now", states=frozenset({JobState.SCHEDULED}),
    title=_("Run %(target)s now"), prompt=_("Are you sure you want to run %(target)s now?"),
    help="Make scheduled jobs due now.", examples="--queue mail --yes",
)
RETRY_JOB = Action(
    "job.retry", _("Retry now"), _("queued for retry"), "retry_job", Role.OPERATOR,
    function=f"{_OPERATIONS}.actions.jobs.retry_jobs", states=_FAILED | {JobState.SCHEDULED},
    # Selecting dead letters with a filter requires the permission to redrive.
    by_filter=frozenset({JobState.SCHEDULED}),
    version=_finish_time,
    title=_("Retry %(target)s now"), prompt=_("Are you sure you want to retry %(target)s now?"),
    consequence=_("Scheduled jobs skip the rest of their delay and keep their attempt count."),
    help="Retry jobs now. Scheduled jobs become due; dead, cancelled and expired jobs return to their queues. Filters "
    "match only scheduled jobs; use pgbroker_redrive for dead letters.",
    examples="--state scheduled --queue mail --yes",
)
POSTPONE_JOB = Action(
    "job.postpone", _("Postpone"), _("postponed"), "postpone_job", Role.OPERATOR,
    function=f"{_OPERATIONS}.actions.jobs.postpone_jobs", states=frozenset({JobState.PENDING, JobState.SCHEDULED}),
    parameters=(Parameter("until", Kind.START, help="Don't run the jobs before this time.", required=True),),
    title=_("Postpone %(target)s"),
    help="Postpone jobs. Jobs that would expire first are refused.",
    examples="4711 --until 2h\n--queue bulk --until 2026-12-01T03:00+01:00 --yes",
)
SET_JOB_PRIORITY = Action(
    "job.set_priority", _("Change priority"), _("reprioritized"), "set_job_priority", Role.OPERATOR,
    function=f"{_OPERATIONS}.actions.jobs.set_job_priorities", states=_WAITING,
    parameters=(Parameter(
        "priority", Kind.PRIORITY, _("Priority"),
        _("From -100 to 100, or a named level. Jobs with a higher priority run first."), flag="--to", required=True,
    ),),
    title=_("Change the priority of %(target)s"),
    help="Change the priority of waiting jobs.", command="priority",
    examples="4711 --to 50\n--tenant acme --to backfill --yes",
)
MOVE_JOB = Action(
    "job.move", _("Move to queue"), _("moved"), "move_job", Role.OPERATOR,
    function=f"{_OPERATIONS}.actions.jobs.move_jobs", states=_WAITING,
    parameters=(Parameter(
        "queue", Kind.QUEUE, _("Queue"), _("The existing queue to move the jobs to."), flag="--to", required=True,
    ),),
    title=_("Move %(target)s to another queue"),
    help="Move waiting jobs to another queue.", examples="--queue default --to mail --yes",
)
RELEASE_JOB = Action(
    "job.release", _("Release"), _("released"), "release_job", Role.OPERATOR,
    function=f"{_OPERATIONS}.actions.jobs.release_jobs", states=frozenset({JobState.PARKED, JobState.BLOCKED}),
    # Releasing a blocked job drops its dependencies, so blocked jobs must be selected by ID.
    by_filter=frozenset({JobState.PARKED}),
    title=_("Release %(target)s"), prompt=_("Are you sure you want to release %(target)s?"),
    consequence=_(
        "A job may be parked again if the reason for parking it still applies. Limits and sequences still apply to a "
        "released job."
    ),
    help="Release parked or blocked jobs. A job may be parked again if the cause remains, and limits and sequences "
    "still apply. Filters match only parked jobs; release blocked jobs by ID.",
    examples="--type shop.charge --yes",
)
EDIT_JOB = Action(
    "job.edit", _("Edit arguments"), _("edited"), "edit_job", Role.ADMIN,
    function=f"{_OPERATIONS}.actions.jobs.edit_job", states=_WAITING | {JobState.DEAD}, by_filter=_NONE,
    parameters=(replace(_ARGUMENTS, required=True),),
    help="Replace the arguments of a waiting or dead job. If they change, its saved steps run again.",
    examples="4711 --arguments '{\"order_id\": 8}'",
)
CLONE_JOB = Action(
    "job.clone", _("Clone"), _("cloned"), "clone_job", Role.ADMIN,
    function=f"{_OPERATIONS}.actions.jobs.clone_job", states=frozenset(JobState), by_filter=_NONE,
    parameters=(
        Parameter("queue", Kind.QUEUE, help="Enqueue the copy in this queue instead of the original's."),
        Parameter("priority", Kind.PRIORITY, help="Give the copy this priority instead of the original's."),
        _ARGUMENTS,
    ),
    help="Enqueue a copy of a job in any state.", examples="4711 --queue bulk",
)
REVEAL_JOB = Action(
    "job.reveal", _("Reveal arguments"), _("revealed"), "reveal_job", Role.ADMIN,
    function=f"{_OPERATIONS}.actions.reveal.reveal_job", needs_reason=True,
    help="Print a job's hidden arguments, and record that in the audit log.", examples="4711 --reason 'ticket 812'",
)
#: The audit name for ``pgbroker_reencrypt``.
REENCRYPT_JOB = Action("job.reencrypt", _("Re-encrypt"), _("re-encrypted"), "edit_job", Role.ADMIN)
ENQUEUE_JOB = Action(
    "job.enqueue", _("Enqueue"), _("enqueued"), "enqueue_job", Role.ADMIN,
    function=f"{_OPERATIONS}.enqueue.manual.enqueue_manually",
    parameters=(
        replace(_ARGUMENTS, default={}),
        Parameter("queue", Kind.QUEUE, help="Use this queue instead of the job type's."),
        Parameter("priority", Kind.PRIORITY, help="Set the priority: -100 to 100, or a named level."),
        Parameter("at", Kind.START, help="Don't run the job before this time."),
        Parameter("expires", Kind.TIME, help="Expire the job if it hasn't started by this time."),
        Parameter("max_attempts", Kind.INTEGER, help="Allow up to N attempts (1 to 1000)."),
        Parameter("tenant", Kind.TENANT, help="Enqueue the job for this tenant."),
        Parameter("correlation_id", Kind.NAME, help="Set an ID that identifies the job in logs and history."),
    ),
    help="Enqueue a job. Its arguments are validated against the handler.",
    examples="shop.send_receipt --arguments '{\"order_id\": 7}'\n"
    "shop.report --queue bulk --at 2h --reason 'asked by finance'",
)
#: Has its own command, ``pgbroker_redrive``.
REDRIVE_JOB = Action(
    "job.redrive", _("Redrive"), _("redriven"), "redrive_job", Role.ADMIN,
    function=f"{_OPERATIONS}.actions.jobs.redrive_jobs", states=_FAILED,
    parameters=(_KEEP_ATTEMPTS, _FORCE, Parameter(
        "per_second", Kind.NUMBER, _("Maximum jobs per second"),
        _("Limit the rate, which can be a fraction. A rate-limited redrive runs as a background job."),
        minimum=0.01, filter_only=True,
    )),
    version=_finish_time,
    title=_("Redrive %(target)s"), prompt=_("Are you sure you want to redrive %(target)s?"),
    consequence=_("Redriven jobs return to their queues and keep their IDs and history."), is_primary=True,
)
DISCARD_JOB = Action(
    "job.discard", _("Discard"), _("discarded"), "discard_job", Role.ADMIN,
    function=f"{_OPERATIONS}.actions.jobs.discard_jobs", states=frozenset({JobState.DEAD}),
    version=_finish_time,
    title=_("Discard %(target)s"), prompt=_("Are you sure you want to discard %(target)s?"),
    consequence=_("Discarded jobs are marked as cancelled and are deleted when their retention period ends."),
    needs_reason=True, tone="danger",
    help="Discard dead letters. They become cancelled jobs, which retention later deletes.",
    examples="--state dead --finished-before 90d --reason 'too old' --yes",
)

# Queues

PAUSE_QUEUE = Action(
    "queue.pause", _("Pause"), _("paused"), "pause_queue", Role.OPERATOR,
    function=f"{_OPERATIONS}.actions.queues.pause_queue",
    unchanged=_("%(target)s is already paused with these options."),
    parameters=(Parameter(
        "until", Kind.TIME, _("Resume automatically at"), _("When to resume. By default, the queue stays paused."),
    ),),
    version=_PAUSE,
    title=_("Pause %(target)s"), consequence=_("Workers stop claiming jobs from this queue. Running jobs continue."),
    condition=lambda queue: not queue.is_paused, needs_reason=True,
    help="Pause a queue. Running jobs continue. Pausing again replaces the previous reason and end time.",
    examples="mail --reason 'the relay is down'\nmail --until 2h --as ada",
)
RESUME_QUEUE = Action(
    "queue.resume", _("Resume"), _("resumed"), "pause_queue", Role.OPERATOR,
    function=f"{_OPERATIONS}.actions.queues.resume_queue", unchanged=_("%(target)s is not paused."),
    version=_PAUSE, takes_reason=True,
    title=_("Resume %(target)s"), condition=lambda queue: queue.is_paused,
    help="Resume a paused queue.", examples="mail",
)
SET_QUEUE = Action(
    "queue.set", _("Change settings"), _("changed"), "set_queue", Role.ADMIN,
    function=f"{_OPERATIONS}.actions.queues.set_queue",
    admin_function=f"{_OPERATIONS}.actions.queues.set_queue_in_background",
    parameters=(Parameter(
        "ageing_seconds", Kind.INTEGER, _("Ageing interval in seconds"),
        _("Waiting this many seconds counts as one priority level. Use 0 to ignore priorities and run the oldest job "
          "first."),
        flag="--ageing", required=True, minimum=0, maximum=MAX_AGEING_SECONDS,
        initial=lambda queue: queue.ageing_seconds,
    ),),
    version=attrgetter("ageing_seconds"),
    title=_("Change the settings of %(target)s"),
    consequence=_("New jobs use the new settings immediately. Waiting jobs are reordered in the background."),
    help="Change a queue's priority ageing and reorder its jobs.", examples="mail --ageing 10",
)
PURGE_QUEUE = Action(
    "queue.purge", _("Purge"), _("purged"), "purge_queue", Role.ADMIN,
    function=f"{_OPERATIONS}.actions.job_selection.purge_jobs", states=frozenset({JobState.PENDING}),
    select=lambda queue: JobFilter(states=(JobState.PENDING.label,), queue=queue),
    title=_("Purge %(target)s"), prompt=_("Are you sure you want to purge %(target)s?"),
    consequence=_(
        "These jobs are cancelled. The queue's scheduled, blocked, parked and running jobs are not affected."
    ),
    needs_reason=True, tone="danger",
    help="Cancel all pending jobs in a queue. Scheduled, blocked, parked and running jobs are not affected.",
    examples="mail --dry-run\nmail --reason 'enqueued by mistake' --yes",
)

# Workers

_WORKER_QUEUE = Parameter(
    "queue", Kind.QUEUE, _("Queue"), _("A queue that the worker serves."), flag="queue", required=True,
)

DRAIN_WORKER = Action(
    "worker.drain", _("Drain"), _("asked to drain"), "drain_worker", Role.OPERATOR,
    function=f"{_OPERATIONS}.actions.workers.drain_worker",
    title=_("Drain %(target)s"), prompt=_("Are you sure you want to drain %(target)s?"),
    consequence=_("The worker stops claiming jobs, finishes its running jobs and exits."),
    condition=_accepts_jobs, tone="caution",
    help="Ask workers to finish their running jobs and exit.", examples="12\n12 13 --reason 'deploy' --yes",
)
STOP_WORKER = Action(
    "worker.stop", _("Stop"), _("asked to stop"), "stop_worker", Role.ADMIN,
    function=f"{_OPERATIONS}.actions.workers.stop_worker",
    title=_("Stop %(target)s"), prompt=_("Are you sure you want to stop %(target)s?"),
    consequence=_(
        "Its running jobs are interrupted and run again on another worker. This does not count as an attempt."
    ),
    condition=lambda worker: worker.is_live and not worker.stop_requested_at, needs_reason=True, tone="danger",
    help="Stop workers immediately. Running jobs are interrupted and run again on another worker without using up an "
    "attempt.",
    examples="12 --reason 'memory leak'",
)
RESIZE_WORKER = Action(
    "worker.resize", _("Resize"), _("asked to resize"), "resize_worker", Role.OPERATOR,
    function=f"{_OPERATIONS}.actions.workers.resize_worker",
    parameters=(Parameter(
        "concurrency", Kind.INTEGER, _("Concurrency"),
        _("The number of jobs to run at once. Applies to threads, or to async tasks if the worker has no threads, or "
          "to child processes if it has neither."),
        required=True, minimum=1, maximum=MAX_CONCURRENCY,
        initial=lambda worker: worker.ordered_concurrency or worker.concurrency,
    ),),
    version=attrgetter("ordered_concurrency"),
    title=_("Resize %(target)s"), condition=_accepts_jobs,
    help="Change the concurrency of workers. Running jobs are not interrupted.", command="set",
    examples="12 --concurrency 20",
)
PAUSE_ON_WORKER = Action(
    "worker.pause_queue", _("Pause queue"), _("asked to pause the queue"), "pause_queue_on_worker", Role.OPERATOR,
    function=f"{_OPERATIONS}.actions.workers.pause_queue_on_worker",
    parameters=(replace(_WORKER_QUEUE, choices=_active_queues),),
    title=_("Pause a queue on %(target)s"), consequence=_("Other workers continue to process the queue."),
    condition=lambda worker: _accepts_jobs(worker) and bool(_active_queues(worker)),
    help="Pause a queue on specific workers. Prefetched jobs return to the queue; running jobs finish.",
    examples="bulk 12 13 --yes",
)
RESUME_ON_WORKER = Action(
    "worker.resume_queue", _("Resume queue"), _("asked to resume the queue"), "pause_queue_on_worker", Role.OPERATOR,
    function=f"{_OPERATIONS}.actions.workers.resume_queue_on_worker",
    parameters=(replace(_WORKER_QUEUE, choices=lambda worker: worker.paused_queues),),
    version=attrgetter("paused_queues"),
    title=_("Resume a queue on %(target)s"),
    condition=lambda worker: _accepts_jobs(worker) and bool(worker.paused_queues),
    help="Resume a queue on specific workers.", examples="bulk 12",
)

# Job types

QUARANTINE_TYPE = Action(
    "job_type.quarantine", _("Quarantine"), _("quarantined"), "quarantine_job_type", Role.OPERATOR,
    function=f"{_OPERATIONS}.failures.quarantine.quarantine_job_type",
    unchanged=_("%(target)s is already quarantined."),
    title=_("Quarantine %(target)s"), prompt=_("Are you sure you want to quarantine %(target)s?"),
    consequence=_("Jobs of this type do not start until it is released. Running jobs continue."),
    condition=lambda job_type: not job_type.is_quarantined, needs_reason=True, tone="caution",
    help="Quarantine a job type. Its jobs wait until you release it; running jobs continue.", examples="shop.charge",
)
RELEASE_TYPE = Action(
    "job_type.release", _("Release"), _("released"), "quarantine_job_type", Role.OPERATOR,
    function=f"{_OPERATIONS}.failures.quarantine.release_job_type", unchanged=_("%(target)s is not quarantined."),
    version=_QUARANTINE, takes_reason=True,
    title=_("Release %(target)s"), consequence=_("Jobs of this type can run immediately."),
    condition=lambda job_type: job_type.is_quarantined,
    help="Release a job type from quarantine.", examples="shop.charge",
)

# Circuit breakers

OPEN_BREAKER = Action(
    "breaker.open", _("Hold open"), _("opened"), "trip_breaker", Role.OPERATOR,
    function=f"{_OPERATIONS}.failures.breakers.open_breaker", unchanged=_("%(target)s was already opened manually."),
    title=_("Hold %(target)s open"), prompt=_("Are you sure you want to hold %(target)s open?"),
    consequence=_("Jobs protected by the breaker do not start until it is closed manually. Running jobs continue."),
    condition=lambda breaker: breaker.state != BreakerState.OPEN or breaker.probes_at is not None,
    needs_reason=True, tone="caution",
    help="Open a breaker. Its jobs wait until you close it.", examples="resource:stripe",
)
CLOSE_BREAKER = Action(
    "breaker.close", _("Close"), _("closed"), "trip_breaker", Role.OPERATOR,
    function=f"{_OPERATIONS}.failures.breakers.close_breaker", unchanged=_("%(target)s is already closed."),
    version=lambda breaker: breaker.changed_by and (breaker.changed_at, breaker.change_reason), takes_reason=True,
    title=_("Close %(target)s"), consequence=_("Jobs held by the breaker can run immediately."),
    condition=lambda breaker: breaker.state != BreakerState.CLOSED,
    help="Close a breaker and reset its counts.", examples="resource:stripe",
)

# Limits

SET_LIMIT = Action(
    "limit.set", _("Set"), _("set"), "set_limit", Role.OPERATOR,
    function=f"{_OPERATIONS}.limits.actions.set_limit", unchanged=_("%(target)s already has these values."),
    parameters=(
        Parameter(
            "concurrency", Kind.INTEGER, _("Concurrency"),
            _("The maximum number of running jobs. With 0, no jobs start."), minimum=0, maximum=MAX_RUNNING,
        ),
        Parameter(
            "rate", Kind.INTEGER, _("Rate"), _("The number of jobs that can start in each period."),
            minimum=1, maximum=MAX_RATE,
        ),
        Parameter("per", Kind.NUMBER, _("Period"), _("The period of the rate in seconds. A new rate defaults to 1.")),
        Parameter(
            "burst", Kind.INTEGER, _("Burst"),
            _("How many jobs can start at once after an idle time. A new rate defaults to 1."),
            minimum=1, maximum=MAX_RATE,
        ),
        Parameter(
            "weight", Kind.INTEGER, _("Weight"), _("A tenant's share of fair queues."),
            minimum=1, maximum=MAX_WEIGHT,
        ),
    ),
    version=_LIMIT,
    title=_("Set %(target)s"),
    consequence=_("The values stay in effect, even after a deploy, until you reset them. Running jobs continue."),
    is_primary=True,
    help="Change a limit, or add one to a job type, queue:NAME, tenant:NAME or tenant:*. Options you omit keep their "
    "values. Your values stay in effect, even after a deploy, until you reset them. A pause after a Retry-After ends.",
    examples="stripe --rate 50 --per 60\nqueue:mail --concurrency 5\ntenant:acme --weight 20 --reason 'upgraded'",
)
RESET_LIMIT = Action(
    "limit.reset", _("Reset"), _("reset"), "set_limit", Role.OPERATOR,
    function=f"{_OPERATIONS}.limits.actions.reset_limit", unchanged=_("%(target)s is not overridden."),
    parameters=(Parameter(
        "kind", Kind.NAME, _("Kind"), _("The value to reset: concurrency, rate or weight."),
        choices=lambda limit: [LimitKind(limit.kind).label],
    ),),
    version=_LIMIT,
    title=_("Reset %(target)s"), condition=lambda limit: limit.overridden_at is not None or limit.is_paused(),
    help="Return a limit to its declared values, or remove it if it isn't declared. Without --kind, all of its values "
    "are reset. A pause after a Retry-After ends.",
    examples="stripe\ntenant:acme --kind concurrency",
)

# Error groups

_ON_DEAD_LETTERS: dict[str, Any] = {
    "offered_on": "error",
    "version": None,
    "select": lambda fingerprint: JobFilter(fingerprint=fingerprint),
    "condition": lambda group: group.dead_count > 0,
}

REDRIVE_ERROR_JOBS = replace(
    REDRIVE_JOB, **_ON_DEAD_LETTERS,
    help="Return all dead letters with this error to their queues. The jobs keep their IDs.",
    examples="1f2c41d06b7e5a38 --dry-run\n1f2c41d06b7e5a38 --per-second 50 --reason 'bank is back' --yes",
)
DISCARD_ERROR_JOBS = replace(
    DISCARD_JOB, **_ON_DEAD_LETTERS,
    help="Discard all dead letters with this error. They become cancelled jobs, which retention later deletes.",
    examples="1f2c41d06b7e5a38 --reason 'ordered twice' --yes",
)
MUTE_ERROR = Action(
    "error.mute", _("Mute"), _("muted"), "mute_error", Role.OPERATOR,
    function=f"{_OPERATIONS}.failures.error_groups.mute_error",
    unchanged=_("%(target)s is already muted with this reason."),
    version=_MUTE,
    title=_("Mute %(target)s"), prompt=_("Are you sure you want to mute %(target)s?"),
    condition=lambda group: group.muted_at is None, needs_reason=True,
    help="Mute an error, so that its dead letters are logged at a lower level and don't trigger alerts. They are "
    "still counted, kept and listed.",
    examples="1f2c41d06b7e5a38 --reason 'the bank is down until noon'",
)
UNMUTE_ERROR = Action(
    "error.unmute", _("Unmute"), _("unmuted"), "mute_error", Role.OPERATOR,
    function=f"{_OPERATIONS}.failures.error_groups.unmute_error", unchanged=_("%(target)s is not muted."),
    version=_MUTE, takes_reason=True,
    title=_("Unmute %(target)s"), condition=lambda group: group.muted_at is not None,
    help="Unmute an error.", examples="1f2c41d06b7e5a38",
)
NOTE_ERROR = Action(
    "error.note", _("Edit note"), _("updated"), "note_error", Role.OPERATOR,
    function=f"{_OPERATIONS}.failures.error_groups.note_error", unchanged=_("%(target)s already has this note."),
    parameters=(Parameter(
        "note", Kind.LONG_TEXT, _("Note"), _("Up to 2,000 characters. Leave it empty to remove the note."),
        flag="text", maximum=MAX_NOTE_LENGTH, initial=lambda group: group.note,
    ),),
    version=attrgetter("note"),
    title=_("Edit the note on %(target)s"), consequence=_("Saving replaces the current note."),
    help="Set or replace the note on an error.",
    examples="1f2c41d06b7e5a38 'see the runbook, chapter 4'\n1f2c41d06b7e5a38 ''",
)
QUARANTINE_ERROR = Action(
    "error.quarantine", _("Quarantine"), _("quarantined"), "quarantine_error", Role.OPERATOR,
    function=f"{_OPERATIONS}.failures.quarantine.quarantine_error", unchanged=_("%(target)s is already quarantined."),
    title=_("Quarantine %(target)s"), prompt=_("Are you sure you want to quarantine %(target)s?"),
    consequence=_("Jobs that fail with this error are not retried until the error group is released."),
    condition=lambda group: group.quarantined_at is None, needs_reason=True, tone="caution",
    help="Quarantine an error. Jobs that fail with it are parked instead of retried until you release it.",
    examples="1f2c41d06b7e5a38 --reason 'each attempt charges a fee'",
)
RELEASE_ERROR = Action(
    "error.release", _("Release"), _("released"), "quarantine_error", Role.OPERATOR,
    function=f"{_OPERATIONS}.failures.quarantine.release_error",
    admin_function=f"{_OPERATIONS}.failures.quarantine.release_error_in_background",
    unchanged=_("%(target)s is not quarantined and has no parked jobs."),
    version=_QUARANTINE, takes_reason=True,
    title=_("Release %(target)s"), consequence=_("Jobs held by this quarantine can run immediately."),
    condition=lambda group: group.quarantined_at is not None,
    help="Release an error and the jobs parked because of it, including jobs that crashed their workers.",
    examples="1f2c41d06b7e5a38",
)

# Run groups and signals

CANCEL_GROUP = Action(
    "run_group.cancel", _("Cancel"), _("cancelled"), "cancel_run_group", Role.OPERATOR,
    function=f"{_OPERATIONS}.workflows.group_actions.cancel_group", states=CANCEL_JOB.states, by_filter=_NONE,
    title=_("Cancel %(target)s"), prompt=_("Are you sure you want to cancel %(target)s?"),
    consequence=_(
        "This applies to all of its jobs, including those in nested groups and any that are added before you confirm. "
        "Waiting jobs are cancelled immediately, running jobs are asked to stop, and no more jobs can be added. If the "
        "run group is not sealed yet, it can never complete."
    ),
    condition=lambda group: group.ended_at is None, needs_reason=True, tone="danger",
    help="Cancel a run group and its nested groups: seal them, cancel waiting jobs and ask running jobs to stop.",
    examples="daily-2026-11-30 --reason 'wrong data' --yes",
)
REDRIVE_GROUP = Action(
    "run_group.redrive", _("Redrive"), _("redriven"), "redrive_run_group", Role.ADMIN,
    function=f"{_OPERATIONS}.workflows.group_actions.redrive_group", states=_FAILED, by_filter=_NONE,
    parameters=(_KEEP_ATTEMPTS, _FORCE),
    takes_cutoff=True,
    title=_("Redrive %(target)s"), prompt=_("Are you sure you want to redrive %(target)s?"),
    consequence=_(
        "Its dead, cancelled and expired jobs return to their queues, including those in nested groups. Discarded "
        "jobs don't."
    ),
    help="Return the dead, cancelled and expired jobs of a run group and its nested groups to their queues.",
    examples="daily-2026-11-30 --reason 'the bank is back' --yes",
)
SEAL_GROUP = Action(
    "run_group.seal", _("Seal"), _("sealed"), "seal_run_group", Role.OPERATOR,
    function=f"{_OPERATIONS}.workflows.group_actions.seal_group", unchanged=_("%(target)s is already sealed."),
    title=_("Seal %(target)s"),
    consequence=_("No more jobs can be added to a sealed run group, which allows it to finish."),
    condition=lambda group: group.sealed_at is None, is_primary=True,
    help="Seal a run group, so that it accepts no more jobs and can finish.", examples="daily-2026-11-30",
)
SEND_SIGNAL = Action(
    "signal.send", _("Send"), _("sent"), "send_signal", Role.OPERATOR,
    function=f"{_OPERATIONS}.workflows.signal_overview.send_new_signal",
    parameters=(
        Parameter(
            "name", Kind.NAME, _("Name"),
            _("A signal can be sent only once. It also applies to jobs that are enqueued later."),
            flag="name", required=True, maximum=MAX_TEXT_LENGTH,
        ),
        Parameter("payload", Kind.JSON, _("Payload"), _("A JSON value that the waiting jobs can read.")),
        Parameter(
            "tenant", Kind.TENANT, _("Tenant"), _("The tenant whose jobs are waiting for the signal."),
            required=True, default=DEFAULT_TENANT,
        ),
    ),
    title=_("Send %(target)s"),
    consequence=_("Jobs stop waiting for this signal. A signal that was already sent is not changed."),
    help="Send a signal to unblock the jobs waiting for it. A signal can be sent only once. It is stored, so later "
    "jobs don't wait for it.",
    examples="paid-order-7 --reason 'paid by cheque'\npaid-order-7 --payload '{\"by\": \"finance\"}'",
)

# Schedules

CREATE_SCHEDULE = Action(
    "schedule.create", _("Create"), _("created"), "edit_schedule", Role.ADMIN,
    function=f"{_OPERATIONS}.schedules.actions.create_schedule",
    help="Create a schedule, starting from now.",
    examples="nightly-report --job shop.report --cron '0 7 * * mon-fri' --tz Europe/Berlin",
)
EDIT_SCHEDULE = Action(
    "schedule.edit", _("Edit"), _("edited"), "edit_schedule", Role.ADMIN,
    function=f"{_OPERATIONS}.schedules.actions.edit_schedule",
    unchanged=_("%(target)s already has this definition."),
    help="Change a schedule. Options you omit keep their values. A new timing applies from now.",
    examples="nightly-report --cron '0 8 * * *'",
)
ENABLE_SCHEDULE = Action(
    "schedule.enable", _("Enable"), _("enabled"), "toggle_schedule", Role.OPERATOR,
    function=f"{_OPERATIONS}.schedules.actions.enable_schedule", unchanged=_("%(target)s is already enabled."),
    version=attrgetter("disabled_at", "disabled_reason"), takes_reason=True,
    title=_("Enable %(target)s"), prompt=_("Are you sure you want to enable %(target)s?"),
    consequence=_("Occurrences that were due while a schedule was disabled are not run."),
    condition=lambda schedule: not schedule.is_enabled and schedule.removed_at is None, is_bulk=True,
    help="Enable a disabled schedule, starting from now.", examples="nightly-report",
)
DISABLE_SCHEDULE = Action(
    "schedule.disable", _("Disable"), _("disabled"), "toggle_schedule", Role.OPERATOR,
    function=f"{_OPERATIONS}.schedules.actions.disable_schedule", unchanged=_("%(target)s is already disabled."),
    title=_("Disable %(target)s"), prompt=_("Are you sure you want to disable %(target)s?"),
    consequence=_("A disabled schedule creates no occurrences. Jobs that it has already created are not affected."),
    condition=lambda schedule: schedule.is_enabled, needs_reason=True, is_bulk=True,
    help="Disable a schedule, even one declared in code.", examples="nightly-report --reason 'not needed for now'",
)
RUN_SCHEDULE = Action(
    "schedule.run_now", _("Run now"), _("triggered"), "run_schedule_now", Role.OPERATOR,
    function=f"{_OPERATIONS}.schedules.manual_runs.run_schedule_now",
    version=attrgetter("definition"),
    title=_("Run %(target)s now"), prompt=_("Are you sure you want to run %(target)s now?"),
    consequence=_("Each schedule runs once immediately. Its regular run times do not change."),
    is_primary=True, is_bulk=True,
    help="Run a schedule now without changing its regular times.", examples="nightly-report --reason 'needed today'",
)
BACKFILL_SCHEDULE = Action(
    "schedule.backfill", _("Backfill"), _("backfilled"), "backfill_schedule", Role.ADMIN,
    function=f"{_OPERATIONS}.schedules.manual_runs.backfill_schedule",
    help="Create the missing occurrences in a past time range. Either all are created or none.",
    examples="nightly-report --from 2026-11-01T00:00Z --to 2026-11-08T00:00Z --dry-run",
)
DELETE_SCHEDULE = Action(
    "schedule.delete", _("Delete"), _("deleted"), "edit_schedule", Role.ADMIN,
    function=f"{_OPERATIONS}.schedules.actions.delete_schedule",
    version=attrgetter("definition"),
    title=_("Delete %(target)s"), prompt=_("Are you sure you want to delete %(target)s?"),
    consequence=_(
        "The schedule is deleted now and its history is removed later. Jobs and run groups that it created are kept."
    ),
    condition=lambda schedule: schedule.owner is None or schedule.removed_at is not None,
    needs_reason=True, tone="danger",
    help="Delete a schedule and, later, its occurrence history. Its jobs are kept.", examples="nightly-report",
)
#: The audit name for changes by ``pgbroker_schedules sync`` and ``migrate``.
SYNC_SCHEDULE = Action("schedule.sync", _("Sync"), _("synced"), "edit_schedule", Role.ADMIN)

# fmt: on

DECLARATIONS = [value for value in list(globals().values()) if isinstance(value, Action)]

#: Each action once, without the declarations that offer it on another subject.
ACTIONS = tuple(action for action in DECLARATIONS if not action.offered_on)

_BY_NAME = {action.name: action for action in ACTIONS}


def get_action(name: str) -> Action:
    """Return the action with a name such as ``job.cancel``, or raise ``KeyError``."""
    return _BY_NAME[name]


def actions_on(subject: str) -> list[Action]:
    """Return the actions that the admin page and the command of a subject offer, with destructive actions last."""
    found = [action for action in DECLARATIONS if (action.offered_on or action.subject) == subject]
    return sorted(found, key=lambda action: (action.tone, not action.is_primary))


def permissions_of(subject: str) -> list[tuple[str, Any]]:
    """Return the ``Meta.permissions`` for the actions on a subject."""
    codenames = dict.fromkeys(action.permission for action in ACTIONS if action.subject == subject)
    return [(codename, f"Can {codename.replace('_', ' ')}") for codename in codenames]
