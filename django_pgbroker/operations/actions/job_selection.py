"""Apply an action to a selection of jobs: by ID, by filter, or through a background job."""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial, reduce
from operator import add
from typing import Any, NotRequired, Required, TypedDict, Unpack

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.action_report import ActionReport
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import PURGE_QUEUE, RETRY_JOB
from django_pgbroker.domain.errors import InvalidOption, UnknownJobType, UnknownQueue
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.states import FINISHED_STATES, LIVE_STATES, JobState
from django_pgbroker.domain.validation import MAX_ID
from django_pgbroker.operations.actions.bulk import BulkChange, Throttle
from django_pgbroker.operations.actions.bulk_job import enqueue_bulk_job
from django_pgbroker.operations.actions.job_batch import JobChange
from django_pgbroker.operations.actions.job_matcher import JobMatcher, Matches, Preview
from django_pgbroker.operations.actions.jobs_by_id import change_in_batches, perform_by_id, read_ids, wrapping_errors
from django_pgbroker.operations.actions.permissions import require
from django_pgbroker.operations.actors import ActorLike, UserLike, read_actor
from django_pgbroker.operations.broker_queues import check_applies
from django_pgbroker.operations.databases import (
    alias_for_queue,
    is_same_database,
    on_each_database,
    open_caller_gateway,
)
from django_pgbroker.operations.queries.job_finder import read_search
from django_pgbroker.operations.queries.job_search import JobSearch
from django_pgbroker.operations.workflows.group_lookup import resolve_group
from django_pgbroker.store import job_locks
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.names import Names, find_missing_names, find_queue_names
from django_pgbroker.tenancy import current_tenant, is_visible

#: A job ID, several job IDs or a filter.
type Selection = int | Iterable[int] | JobFilter

#: A filter that matches more jobs than this is applied by a background job.
MAX_FOREGROUND_JOBS = 2_000

#: The number of rows to scan to find that out. A search reads their arguments, so it scans fewer.
MAX_COUNTED_ROWS = 200_000
MAX_SEARCHED_ROWS = 50_000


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


def change_jobs(
    action: Action,
    selection: Selection | Preview,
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
    preview = selection if isinstance(selection, Preview) else None
    selection = selection.job_filter if isinstance(selection, Preview) else selection
    selected = selection if isinstance(selection, JobFilter) else read_ids(selection)

    def prepare(gateway: CallerGateway) -> JobChange:
        check_names(gateway, selected, options.get("queue"))
        if options.get("queue"):
            require(requester, action, queue=options["queue"])
        return JobChange(action, _resolve_times(gateway, options), requester, gateway)

    def prepare_matching(job_filter: JobFilter, alias: str) -> tuple[JobChange, Preview]:
        change = prepare(open_caller_gateway(alias))
        change.audit_target = {"filter": _narrow(action, job_filter).as_json()}
        return change, preview or _start_preview(action, job_filter, change.gateway, requester.user)

    with wrapping_errors(action):
        if isinstance(selected, JobFilter):
            check_applies(action, selected.queue)
            queue = selected.queue or options.get("queue")
            alias = alias_for_queue(queue, using) if queue else using
            changes = on_each_database(alias, partial(prepare_matching, selected))
            return reduce(add, [_change_matching(*each, in_background) for each in changes])
        if in_background:
            raise InvalidOption(
                "in_background requires a JobFilter. Jobs selected by ID are always changed immediately."
            )
        return perform_by_id(action, selected, using, lambda gateway, ids: change_in_batches(prepare(gateway), ids))


def purge_jobs(selection: JobFilter | Preview, **kwargs: Unpack[ActionKwargs]) -> ActionReport:
    """Like ``purge_queue()``, for the filter that ``PURGE_QUEUE`` selects."""
    return change_jobs(PURGE_QUEUE, selection, {}, **kwargs)


def preview_jobs(
    action: Action, job_filter: JobFilter, *, user: UserLike | None = None, using: str | None = None, **limits: Any
) -> tuple[Preview, Matches]:
    """Find and count the jobs that an action would change.

    Args:
        action: An action on jobs.
        job_filter: The filter.
        user: The user who would perform the action.
        using: The database alias. Defaults to the ``DATABASE`` setting.
        **limits: The arguments of ``JobMatcher.survey()``.

    Raises:
        InvalidOption: The filter selects jobs that the action does not apply to.
        BrokerDatabaseError: A database error occurred.
    """
    gateway = open_caller_gateway(alias_for_queue(job_filter.queue, using))
    with wrapping_errors(action):
        return JobMatcher(_start_preview(action, job_filter, gateway, user), gateway.alias, user).survey(**limits)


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
            "error, error_class, finished_after and finished_before only apply to finished jobs, and so does a "
            "fingerprint without states. Remove them or choose other states."
        )
    return states


def _change_matching(change: JobChange, preview: Preview, in_background: bool | None) -> ActionReport:
    change.states = preview.job_filter.chosen_states
    matcher = JobMatcher(preview, change.gateway.alias, change.actor.user)
    throttle = Throttle(change.options.get("per_second"))
    if in_background is None:
        in_background = throttle.per_second is not None or not _is_small(matcher)
    return enqueue_bulk_job(change, preview) if in_background else BulkChange(change, matcher, throttle).run()


def _start_preview(action: Action, job_filter: JobFilter, gateway: CallerGateway, user: UserLike | None) -> Preview:
    """Settle everything about a filter that could mean something else later."""
    states = tuple(sorted(state.label for state in read_states(action, job_filter)))
    cutoff = job_locks.find_cutoff(gateway)
    job_filter = replace(_narrow(action, job_filter), states=states)
    if job_filter.run_group is not None:
        job_filter = replace(job_filter, run_group=resolve_group(gateway, job_filter.run_group, job_filter.tenant).id)
    if job_filter.search is not None and (by_id := read_search(job_filter.search).by_id):
        job_filter = replace(job_filter, search=_read_number(Preview(job_filter, cutoff), by_id, gateway.alias, user))
    return Preview(job_filter, cutoff)


def _read_number(preview: Preview, by_id: JobSearch, alias: str, user: UserLike | None) -> str:
    """As in the lists, a search for one number means the job with that ID if there is one, and otherwise a word."""
    [term] = by_id.terms
    as_id = replace(preview.job_filter, search=f"id:{term.job_id}")
    is_id = JobMatcher(replace(preview, job_filter=as_id), alias, user).check([term.job_id or 0])
    return f"id:{term.job_id}" if is_id else f'"{term.value}"'


def _narrow(action: Action, job_filter: JobFilter) -> JobFilter:
    """Restrict a filter to the active tenant, and that of a retry to jobs that have had at least one attempt."""
    job_filter = replace(job_filter, tenant=job_filter.tenant or current_tenant())
    return replace(job_filter, tried=True) if action is RETRY_JOB else job_filter


def _is_small(matcher: JobMatcher) -> bool:
    preview = matcher.preview
    if preview.unchecked < MAX_ID:
        return not preview.unchecked and sum(map(len, matcher.find_oldest(0))) <= MAX_FOREGROUND_JOBS
    rows = MAX_COUNTED_ROWS if preview.job_filter.search is None else MAX_SEARCHED_ROWS
    _, matches = matcher.survey(most=MAX_FOREGROUND_JOBS, rows=rows)
    return matches.is_exact and matches.count <= MAX_FOREGROUND_JOBS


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
