"""Run a schedule manually, and backfill its past occurrences."""

from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from django_pgbroker.domain import actions
from django_pgbroker.domain.errors import ActionRefused, InvalidOption
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.schedules.occurrence_states import Cause
from django_pgbroker.domain.schedules.planning import DueSchedule, PlannedOccurrence
from django_pgbroker.domain.schedules.spec import Overlap, ScheduleSpec, read_stored
from django_pgbroker.domain.schedules.wall_time import FIRST_YEAR
from django_pgbroker.domain.validation import describe_time, read_integer, read_time
from django_pgbroker.operations.actors import ActorLike
from django_pgbroker.operations.enqueue.pipeline import notify
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.schedules.changes import audit_change, locking_schedule
from django_pgbroker.operations.schedules.occurrences import (
    check_target,
    count_jobs,
    create_linked,
    create_plain,
    is_plain,
    prepare_occurrence,
)
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.schedules.definitions import FoundSchedule, find_occurrences
from django_pgbroker.store.schedules.occurrences import count_extra_occurrences, track_live_runs

#: The maximum number of occurrences in one backfill.
MAX_BACKFILLED = 1_000

#: The maximum number of jobs in one backfill, including run group members and callbacks. They share a transaction.
MAX_BACKFILLED_JOBS = 2_000

_MICROSECOND = timedelta(microseconds=1)


class Backfill(NamedTuple):
    """The result of `backfill_schedule()`.

    Attributes:
        times: The times of all occurrences in the range, oldest first.
        created: The times of the occurrences that were created, or that a dry run would create.
        existing: The number of occurrences that already existed.
    """

    times: tuple[datetime, ...]
    created: tuple[datetime, ...]
    existing: int


def run_schedule_now(
    schedule: int | str,
    *,
    actor: ActorLike,
    reason: str | None = None,
    source: str = "code",
    tenant: str | None = None,
    using: str | None = None,
) -> JobHandle | RunGroupHandle:
    """Run a schedule now, even a disabled one, and return the handle of its job or run group.

    The regular run times do not change. The schedule's overlap policy applies, but its start, end and jitter do not. If
    you call this in a transaction, the scheduler cannot run the schedule until the transaction ends.

    Args:
        schedule: The schedule's ID or name. `"#7"` always means the ID 7.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        tenant: The tenant, required if several tenants have a schedule with this name.
        using: The database alias. Defaults to the schedule's database.

    Raises:
        ScheduleNotFound: The schedule does not exist.
        ActionRefused: The overlap policy is `skip` and the previous run has not finished.
        InvalidSchedule: The stored definition is no longer valid.
        NotPermitted: The user does not have permission for this action.
        PgbrokerError: The jobs cannot be enqueued. See `enqueue()` for the specific exceptions.
    """
    with locking_schedule(actions.RUN_SCHEDULE, schedule, actor, reason, source, tenant, using) as (run, locked):
        spec = read_stored(locked.definition)
        due = _as_due(locked)
        _refuse_overlap(run.gateway, locked, spec)
        # A whole second could be the time of a regular occurrence, which this run must not displace.
        now = locked.now if locked.now.microsecond else locked.now + _MICROSECOND
        handle = _create(run.gateway, due, spec, PlannedOccurrence(now, cause=Cause.MANUAL))
        count_extra_occurrences(run.gateway, locked.id, [now])
        created = {"job" if isinstance(handle, JobHandle) else "run_group": handle.id}
        audit_change(run, locked, {}, {**created, "scheduled_for": now.isoformat()})
    return handle


def backfill_schedule(
    schedule: int | str,
    first: datetime,
    last: datetime,
    *,
    actor: ActorLike,
    limit: int = MAX_BACKFILLED,
    dry_run: bool = False,
    reason: str | None = None,
    source: str = "code",
    tenant: str | None = None,
    using: str | None = None,
) -> Backfill:
    """Create jobs for the past occurrences of a schedule that never ran, including missed and skipped ones.

    Either all jobs are created or none are, up to 2,000 per call. They are due immediately, regardless of the overlap
    policy. Handlers can read the original time from `ctx.occurrence`.

    Args:
        schedule: The schedule's ID or name. `"#7"` always means the ID 7.
        first: The start of the range (inclusive), as a datetime.
        last: The end of the range (exclusive), as a datetime. Occurrences that the scheduler has yet to create
            are left out.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        limit: The maximum number of occurrences in the range, up to 1,000.
        dry_run: Return the result without creating anything.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        tenant: The tenant, required if several tenants have a schedule with this name.
        using: The database alias. Defaults to the schedule's database.

    Raises:
        InvalidOption: A time is invalid, or the range is empty, in the future, before 1971 or exceeds a limit.
        ScheduleNotFound: The schedule does not exist.
        InvalidSchedule: The stored definition is no longer valid.
        NotPermitted: The user does not have permission for this action.
        PgbrokerError: The jobs cannot be enqueued. See `enqueue()` for the specific exceptions.
    """
    begin, end = read_time("first", first), read_time("last", last)
    maximum = read_integer("limit", limit, 1, MAX_BACKFILLED)
    if end <= begin:
        raise InvalidOption(f"last ({describe_time(end)}) must be later than first ({describe_time(begin)}).")
    if begin.year < FIRST_YEAR:
        raise InvalidOption(f"first must be in {FIRST_YEAR} or later, got {begin.isoformat()}.")
    with locking_schedule(actions.BACKFILL_SCHEDULE, schedule, actor, reason, source, tenant, using) as (run, locked):
        spec = replace(read_stored(locked.definition), overlap=Overlap.ALLOW)
        check_target(spec, locked.tenant, locked.name)
        times = _list_past(locked, spec, begin, end, maximum)
        existing = find_occurrences(run.gateway, locked.id, times) if times else frozenset()
        missing = tuple(each for each in times if each not in existing)
        _refuse_too_many_jobs(spec, missing)
        if missing and not dry_run:
            _create_all(run.gateway, _as_due(locked), spec, missing)
            count_extra_occurrences(run.gateway, locked.id, missing)
            after = {"first": missing[0].isoformat(), "last": missing[-1].isoformat(), "made": len(missing)}
            audit_change(run, locked, {}, after, len(missing))
    return Backfill(times, missing, len(times) - len(missing))


def _as_due(locked: FoundSchedule) -> DueSchedule:
    return DueSchedule(locked.id, locked.tenant, locked.name, locked.definition, locked.counts_from, locked.now, False)


def _refuse_overlap(gateway: CallerGateway, locked: FoundSchedule, spec: ScheduleSpec) -> None:
    if spec.overlap is not Overlap.SKIP:
        return
    live = track_live_runs(gateway, locked.id)
    if live:
        job_id, group_id = live[0]
        previous = f"run group {group_id}" if job_id is None else f"job {job_id}"
        raise ActionRefused(
            f"Schedule {locked.name!r} has overlap='skip', and its previous run ({previous}) has not finished. "
            "Wait for it to finish or cancel it."
        )


def _refuse_too_many_jobs(spec: ScheduleSpec, missing: Sequence[datetime]) -> None:
    jobs_each = count_jobs(spec)
    maximum = MAX_BACKFILLED_JOBS // jobs_each
    if len(missing) > maximum:
        raise InvalidOption(
            f"{counted(len(missing), 'occurrence')} with {counted(jobs_each, 'job')} each would create "
            f"{len(missing) * jobs_each:,} jobs, but the limit for a backfill is {MAX_BACKFILLED_JOBS:,}. Use a "
            f"shorter range. Ending it at {describe_time(missing[maximum])} covers the first {maximum:,}."
        )


def _create(
    gateway: CallerGateway, due: DueSchedule, spec: ScheduleSpec, planned: PlannedOccurrence
) -> JobHandle | RunGroupHandle:
    created: JobHandle | RunGroupHandle | None
    if is_plain(spec):
        created = next(iter(_create_plain(gateway, due, spec, [planned])), None)
    else:
        created = create_linked(gateway, due, spec, planned)
    if created is None:
        raise ActionRefused(f"Schedule {due.name!r} already has an occurrence at this exact time. Try again.")
    return created


def _create_plain(
    gateway: CallerGateway, due: DueSchedule, spec: ScheduleSpec, planned: Sequence[PlannedOccurrence]
) -> list[JobHandle]:
    created = create_plain(gateway, [prepare_occurrence(gateway.alias, due, spec, each) for each in planned])
    notify(gateway, [each.job for each in created], [each.id for each in created])
    return [JobHandle(each.id, gateway.alias) for each in created]


def _create_all(gateway: CallerGateway, due: DueSchedule, spec: ScheduleSpec, times: Sequence[datetime]) -> None:
    planned = [PlannedOccurrence(each, cause=Cause.BACKFILL) for each in times]
    if is_plain(spec):
        _create_plain(gateway, due, spec, planned)
        return
    for each in planned:
        create_linked(gateway, due, spec, each)


def _list_past(
    locked: FoundSchedule, spec: ScheduleSpec, begin: datetime, end: datetime, maximum: int
) -> tuple[datetime, ...]:
    """Return the occurrences in the range that the scheduler will no longer create."""
    # counts_from can be in the future if the database's clock was ahead.
    bound = min(locked.counts_from, locked.now) if locked.is_active else locked.now
    if begin > bound:
        raise InvalidOption(
            f"first ({describe_time(begin)}) must be in the past. The scheduler creates the occurrences after "
            f"{describe_time(bound)}."
        )
    until = min(end, bound.astimezone(UTC) + _MICROSECOND)
    found = spec.recurrence.list_between(begin, until, maximum)
    if len(found) == maximum:
        following = spec.recurrence.next_after(found[-1])
        if following is not None and following < until:
            raise InvalidOption(
                f"The range from {describe_time(begin)} to {describe_time(until)} has more than "
                f"{counted(maximum, 'occurrence')}. Use a shorter range. Ending it at {describe_time(following)} "
                f"covers the first {maximum:,}."
            )
    return tuple(found)
