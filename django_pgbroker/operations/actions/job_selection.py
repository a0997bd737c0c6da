"""Apply an action to a selection of jobs: by ID, by filter, or through a background job."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import reduce
from operator import add
from typing import Any, NotRequired, Required, TypedDict

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.action_report import ActionReport
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import RETRY_JOB
from django_pgbroker.domain.errors import InvalidOption, UnknownJobType, UnknownQueue
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.states import FINISHED_STATES, LIVE_STATES, JobState
from django_pgbroker.operations.actions.bulk import BulkChange, Throttle
from django_pgbroker.operations.actions.bulk_job import enqueue_bulk_job
from django_pgbroker.operations.actions.job_batch import JobChange
from django_pgbroker.operations.actions.jobs_by_id import change_in_batches, perform_by_id, read_ids, wrapping_errors
from django_pgbroker.operations.actions.permissions import require
from django_pgbroker.operations.actors import ActorLike, read_actor
from django_pgbroker.operations.databases import (
    alias_for_queue,
    is_same_database,
    on_each_database,
    open_caller_gateway,
)
from django_pgbroker.store import job_locks
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.names import Names, find_missing_names, find_queue_names
from django_pgbroker.tenancy import current_tenant, is_visible

#: A job ID, several job IDs or a filter.
type Selection = int | Iterable[int] | JobFilter

#: A filter that matches more jobs than this is applied by a background job.
MAX_FOREGROUND_JOBS = 2_000

#: The number of rows to scan when counting matches.
MAX_COUNTED_ROWS = 200_000


class ActionKwargs(TypedDict, total=False):
    """The keyword arguments shared by all actions on jobs.

    Attributes:
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        using: The database alias. Defaults to the `DATABASE` setting.
        in_background: Whether a background job applies a filter. By default, it does for more than 2,000 jobs.
    """

    actor: Required[ActorLike]
    reason: NotRequired[str | None]
    source: NotRequired[str]
    using: NotRequired[str | None]
    in_background: NotRequired[bool | None]


@dataclass(frozen=True)
class Matches:
    """The number of jobs that a filter matches.

    Attributes:
        count: The matches among the scanned rows, up to one more than the requested maximum.
        is_exact: Whether there are no other matches.
    """

    count: int
    is_exact: bool


def change_jobs(
    action: Action,
    selection: Selection,
    options: Mapping[str, Any],
    *,
    actor: ActorLike | None = None,
    reason: str | None = None,
    source: str = "code",
    using: str | None = None,
    in_background: bool | None = None,
) -> ActionReport:
    """Apply an action to jobs. See ``cancel_jobs()`` for the arguments, result and exceptions."""
    if actor is None:
        raise InvalidOption(f"{action.name} requires actor=, either a Django user or a name for the audit log.")
    requester = read_actor(actor, source, reason)
    require(requester, action)
    selected = selection if isinstance(selection, JobFilter) else read_ids(selection)

    def prepare(gateway: CallerGateway) -> JobChange:
        check_names(gateway, selected, options.get("queue"))
        if options.get("queue"):
            require(requester, action, queue=options["queue"])
        return JobChange(action, _resolve_times(gateway, options), requester, gateway)

    with wrapping_errors(action):
        if isinstance(selected, JobFilter):
            queue = selected.queue or options.get("queue")
            changes = on_each_database(
                alias_for_queue(queue, using) if queue else using, lambda alias: prepare(open_caller_gateway(alias))
            )
            return reduce(add, [_change_matching(change, selected, in_background) for change in changes])
        if in_background:
            raise InvalidOption(
                "in_background requires a JobFilter. Jobs selected by ID are always changed immediately."
            )
        return perform_by_id(action, selected, using, lambda gateway, ids: change_in_batches(prepare(gateway), ids))


def count_matching(
    action: Action,
    chosen: JobFilter,
    *,
    most: int = MAX_FOREGROUND_JOBS,
    rows: int = MAX_COUNTED_ROWS,
    using: str | None = None,
) -> Matches:
    """Count the jobs that an action would change, in bounded time regardless of the table size.

    Args:
        action: An action on jobs.
        chosen: The filter.
        most: The count to stop at.
        rows: The maximum number of rows to scan.
        using: The database alias. Defaults to the ``DATABASE`` setting.

    Raises:
        InvalidOption: The filter selects jobs that the action does not apply to.
        BrokerDatabaseError: A database error occurred.
    """
    gateway = open_caller_gateway(alias_for_queue(chosen.queue, using))
    with wrapping_errors(action):
        return _count(gateway, _narrow(action, chosen), read_states(action, chosen), most, rows)


def read_states(action: Action, job_filter: JobFilter) -> frozenset[JobState]:
    """Return the states that a filter selects for an action. They are either all live or all finished.

    Raises:
        InvalidOption: The action does not apply to one of the states, or they mix live and finished.
    """
    states = job_filter.chosen_states or action.matched_states
    if not action.filter_states:
        raise InvalidOption(f"{action.name} requires a single job ID and does not accept a filter.")
    if not job_filter.as_json():
        labels = ", ".join(repr(state.label) for state in sorted(states))
        raise InvalidOption(f"An empty filter would match every job. If you intend that, pass states=({labels},).")
    for state in sorted(states - action.filter_states):
        allowed = ", ".join(sorted(each.label for each in action.filter_states))
        raise InvalidOption(f"{action.name} cannot select {state.label} jobs with a filter. Allowed states: {allowed}.")
    if states & LIVE_STATES and states & FINISHED_STATES:
        raise InvalidOption("A filter cannot mix finished and unfinished states. Use a separate filter for each.")
    if states <= LIVE_STATES and job_filter.is_about_the_end:
        raise InvalidOption(
            "error, error_class, fingerprint, finished_after and finished_before only apply to finished jobs. Remove "
            "them or choose finished states."
        )
    return states


def _change_matching(change: JobChange, job_filter: JobFilter, in_background: bool | None) -> ActionReport:
    change.states = read_states(change.action, job_filter)
    job_filter = _narrow(change.action, job_filter)
    change.audit_target = {"filter": job_filter.as_json()}
    throttle = Throttle(change.options.get("per_second"))
    if in_background is None:
        in_background = throttle.per_second is not None or not _is_small(change, job_filter)
    cutoff = job_locks.find_cutoff(change.gateway)
    if in_background:
        return enqueue_bulk_job(change, job_filter, cutoff)
    return BulkChange(change, job_filter, cutoff, throttle).run()


def _narrow(action: Action, job_filter: JobFilter) -> JobFilter:
    """Restrict a filter to the active tenant, and that of a retry to jobs that have had at least one attempt."""
    job_filter = replace(job_filter, tenant=job_filter.tenant or current_tenant())
    return replace(job_filter, tried=True) if action is RETRY_JOB else job_filter


def _is_small(change: JobChange, job_filter: JobFilter) -> bool:
    return _count(change.gateway, job_filter, change.states, MAX_FOREGROUND_JOBS, MAX_COUNTED_ROWS).is_exact


def _count(
    gateway: CallerGateway, job_filter: JobFilter, states: frozenset[JobState], limit: int, rows: int
) -> Matches:
    found, is_complete = job_locks.count_matching(gateway, job_filter, states, limit=limit, rows=rows)
    return Matches(found, is_complete and found <= limit)


def check_names(gateway: CallerGateway, selected: JobFilter | list[int], target: str | None = None) -> None:
    """Reject a queue, job type or tenant that is not in the database, because the name is probably a typo.

    Raises:
        UnknownQueue, UnknownJobType, InvalidOption: The name does not exist.
    """
    queue_alias = get_settings().database_of(target, gateway.alias) if target else gateway.alias
    if not is_same_database(queue_alias, gateway.alias):
        raise InvalidOption(
            f"Queue {target!r} is in database {queue_alias!r}. Choose a queue in {gateway.alias!r}, where the jobs are."
        )
    queues = {target, selected.queue if isinstance(selected, JobFilter) else None} - {None}
    known = find_queue_names(gateway) if queues else []
    for queue in sorted(filter(None, queues)):
        if queue not in known:
            raise UnknownQueue(f"Unknown queue {queue!r}. {suggest(queue, known)}".rstrip())
    if isinstance(selected, JobFilter) and (selected.job_type or selected.tenant):
        missing = find_missing_names(gateway, Names({}, [selected.job_type or ""], [selected.tenant or ""]))
        if selected.job_type and missing.job_types:
            raise UnknownJobType(f"Job type {selected.job_type!r} does not exist in the database.")
        if selected.tenant and (missing.tenants or not is_visible(selected.tenant)):
            raise InvalidOption(f"Unknown tenant {selected.tenant!r}.")


def _resolve_times(gateway: CallerGateway, options: Mapping[str, Any]) -> Mapping[str, Any]:
    """Convert a delay to an absolute time, so that an action that resumes later uses the same time."""
    if not {"delay_seconds", "run_at"} & options.keys():
        return options
    now = job_locks.find_cutoff(gateway).at
    if "delay_seconds" in options:
        return {"run_at": (now + timedelta(seconds=options["delay_seconds"])).isoformat()}
    if datetime.fromisoformat(options["run_at"]) <= now:
        raise InvalidOption(
            f"run_at must be in the future, got {options['run_at']}. To run jobs immediately, use run_jobs_now()."
        )
    return options
