"""Run a schedule by hand, and make up for a range of the past. For user code, commands and the admin."""

from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from django_pgbroker.conf import get_settings
from django_pgbroker.domain import verbs
from django_pgbroker.domain.errors import InvalidOption, VerbRefused
from django_pgbroker.domain.options import read_time, read_whole
from django_pgbroker.domain.schedules.occurrence_states import Cause
from django_pgbroker.domain.schedules.overlap import Overlap
from django_pgbroker.domain.schedules.schedule_plan import DueSchedule, Planned
from django_pgbroker.domain.schedules.schedule_spec import ScheduleSpec, read_stored
from django_pgbroker.domain.schedules.wall_time import FIRST_YEAR
from django_pgbroker.operations.actors import Acting
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.schedules.occurrences import (
    check_target,
    count_jobs,
    describe_new,
    is_plain,
    make_plain,
    make_tied,
    signal_enqueued,
)
from django_pgbroker.operations.schedules.schedule_changes import changing, note_change
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle
from django_pgbroker.runtime.announcer import announce_on_commit
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.schedules.occurrences import count_made, keep_live_runs
from django_pgbroker.store.schedules.schedule_changes import FoundSchedule, find_occurrences

#: Occurrences of one backfill at most.
MOST_BACKFILLED = 1_000

#: Jobs of one backfill at most, those of run groups and their callbacks: they are stored in one transaction.
MOST_BACKFILLED_JOBS = 2_000

_TICK = timedelta(microseconds=1)


class Backfill(NamedTuple):
    """What a backfill did, or would do.

    Args:
        instants: the occurrences of the range, in order.
        made: those of them that have been made, or would be.
        there_already: how many had been made before, and stay as they are.
    """

    instants: tuple[datetime, ...]
    made: tuple[datetime, ...]
    there_already: int


def run_schedule_now(
    schedule: int | str,
    *,
    actor: Acting,
    reason: str | None = None,
    source: str = "code",
    tenant: str | None = None,
    using: str | None = None,
) -> JobHandle | RunGroupHandle:
    """Make an occurrence of a schedule now, in the caller's transaction if there is one. Its rhythm stays as it is.

    A schedule that is disabled may be run too. The occurrence waits for the one before, cancels it or is refused as the
    schedule's overlap policy says; start, end and jitter have no say. Its timetable waits while the transaction
    is open.

    Args:
        schedule: its id, or its name; ``#7`` is always the id.
        actor: a user, whose permissions are checked, or a trusted name for the audit.
        reason: why, up to 200 characters.
        source: where the wish came from: ``code``, ``command``, ``ui`` or ``duty``.
        tenant: whose, where several tenants have a schedule of this name.
        using: alias of the database; by default ``PGBROKER["DATABASE"]``.

    Returns:
        The handle of its job, or of its run group.

    Raises:
        ScheduleNotFound: there is no such schedule.
        VerbRefused: the occurrence before has not ended, and the overlap policy is ``skip``.
        InvalidSchedule, UnknownJobType, UnknownQueue, InvalidArguments, InvalidPayload, PayloadTooLarge: its definition
            does not fit the code any more.
        InvalidOption, InvalidName, NotPermitted, EnqueueConflict, BrokerDatabaseError: as for ``enqueue``.
    """
    with changing(verbs.RUN_SCHEDULE, schedule, actor, reason, source, tenant, using) as (gateway, acting, held):
        spec = read_stored(held.definition)
        due = _as_due(held)
        _refuse_overlap(gateway, held, spec)
        # a whole second may be an occurrence of the timetable, whose place this must not take
        now = held.now if held.now.microsecond else held.now + _TICK
        handle = _make(gateway, due, spec, Planned(now, cause=Cause.MANUAL))
        count_made(gateway, held.id, 1)
        made = {"job" if isinstance(handle, JobHandle) else "run_group": handle.id}
        note_change(gateway, verbs.RUN_SCHEDULE, held, acting, {}, {**made, "scheduled_for": now.isoformat()})
    return handle


def backfill_schedule(
    schedule: int | str,
    first: datetime,
    last: datetime,
    *,
    actor: Acting,
    limit: int = MOST_BACKFILLED,
    dry_run: bool = False,
    reason: str | None = None,
    source: str = "code",
    tenant: str | None = None,
    using: str | None = None,
) -> Backfill:
    """Make the occurrences of a range of the past that have not been made, all or none.

    Those that were missed or skipped too; that they were is still told. Their jobs are due at once and
    know by ``ctx.occurrence`` which instant they are for. The overlap policy has no say.

    Args:
        schedule: its id, or its name; ``#7`` is always the id.
        first: aware; the first instant of the range.
        last: aware; the end of the range, which does not belong to it. What the timetable itself will still make is
            left to it.
        actor, reason, source, tenant, using: as for ``run_schedule_now``.
        limit: more occurrences than this are refused; 1,000 at most. More than 2,000 jobs always are.
        dry_run: only tell; nothing is stored, and nothing audited.

    Raises:
        InvalidOption: naive times, a range that is empty, not of the past or from before 1971, more occurrences than
            the limit, or more than 2,000 jobs.
        ScheduleNotFound, InvalidSchedule, UnknownJobType, UnknownQueue, InvalidArguments, InvalidPayload,
            PayloadTooLarge, InvalidName, NotPermitted, EnqueueConflict, BrokerDatabaseError: as for
            ``run_schedule_now``.
    """
    begin, end = read_time("first", first), read_time("last", last)
    most = read_whole("limit", limit, 1, MOST_BACKFILLED)
    if end <= begin:
        raise InvalidOption(f"last ({end:%Y-%m-%d %H:%M:%S} UTC) must be after first ({begin:%Y-%m-%d %H:%M:%S} UTC)")
    if begin.year < FIRST_YEAR:
        raise InvalidOption(f"first ({begin.isoformat()}) is before {FIRST_YEAR}, when no timetable has begun")
    with changing(verbs.BACKFILL_SCHEDULE, schedule, actor, reason, source, tenant, using) as (gateway, acting, held):
        spec = replace(read_stored(held.definition), overlap=Overlap.ALLOW)
        check_target(spec, held.tenant, held.name)
        instants = _list_past(held, spec, begin, end, most)
        known = find_occurrences(gateway, held.id, instants) if instants else frozenset()
        wanted = tuple(each for each in instants if each not in known)
        _refuse_too_many_jobs(spec, wanted)
        if wanted and not dry_run:
            _make_all(gateway, _as_due(held), spec, wanted)
            count_made(gateway, held.id, len(wanted))
            told = {"first": wanted[0].isoformat(), "last": wanted[-1].isoformat(), "made": len(wanted)}
            note_change(gateway, verbs.BACKFILL_SCHEDULE, held, acting, {}, told, len(wanted))
    return Backfill(instants, wanted, len(instants) - len(wanted))


def _as_due(held: FoundSchedule) -> DueSchedule:
    return DueSchedule(held.id, held.tenant, held.name, held.definition, held.counts_from, held.now, False)


def _refuse_overlap(gateway: CallerGateway, held: FoundSchedule, spec: ScheduleSpec) -> None:
    if spec.overlap is not Overlap.SKIP:
        return
    live = keep_live_runs(gateway, held.id)
    if live:
        job_id, group_id = live[0]
        what = f"run group {group_id}" if job_id is None else f"job {job_id}"
        raise VerbRefused(
            f"schedule {held.name!r} skips an occurrence while the one before has not ended, and {what} still waits or "
            "runs. Wait for it, or cancel it"
        )


def _refuse_too_many_jobs(spec: ScheduleSpec, wanted: Sequence[datetime]) -> None:
    each = count_jobs(spec)
    most = MOST_BACKFILLED_JOBS // each
    if len(wanted) > most:
        raise InvalidOption(
            f"{len(wanted):,} occurrences of {each:,} jobs each would make {len(wanted) * each:,} jobs, and a backfill "
            f"makes {MOST_BACKFILLED_JOBS:,} at most: take a shorter range, such as the first {most:,}, which are "
            f"before {wanted[most]:%Y-%m-%d %H:%M:%S} UTC"
        )


def _make(gateway: CallerGateway, due: DueSchedule, spec: ScheduleSpec, planned: Planned) -> JobHandle | RunGroupHandle:
    if not is_plain(spec):
        made = make_tied(gateway, due, spec, planned)
        if made is None:
            raise VerbRefused(f"schedule {due.name!r} has an occurrence at just this instant; try again")
        return made
    jobs = _make_plain(gateway, due, spec, [planned])
    if not jobs:
        raise VerbRefused(f"schedule {due.name!r} has an occurrence at just this instant; try again")
    return jobs[0]


def _make_plain(
    gateway: CallerGateway, due: DueSchedule, spec: ScheduleSpec, planned: Sequence[Planned]
) -> list[JobHandle]:
    made = make_plain(gateway, [describe_new(due, spec, each) for each in planned])
    signal_enqueued(gateway.alias, made)
    if get_settings().listen:
        for queue in sorted({each.spec.queue for each in made}):
            announce_on_commit(gateway.alias, queue, gateway.connection)
    return [JobHandle(each.id, gateway.alias) for each in made]


def _make_all(gateway: CallerGateway, due: DueSchedule, spec: ScheduleSpec, instants: Sequence[datetime]) -> None:
    planned = [Planned(each, cause=Cause.BACKFILL) for each in instants]
    if is_plain(spec):
        _make_plain(gateway, due, spec, planned)
        return
    for each in planned:
        make_tied(gateway, due, spec, each)


def _list_past(
    held: FoundSchedule, spec: ScheduleSpec, begin: datetime, end: datetime, most: int
) -> tuple[datetime, ...]:
    """The occurrences of the range that no tick will make any more."""
    # while the clock of the database was ahead, a schedule may have noted a future to count from
    bound = min(held.counts_from, held.now) if held.is_active else held.now
    if begin > bound:
        raise InvalidOption(
            f"first ({begin:%Y-%m-%d %H:%M:%S} UTC) is not past: from {bound:%Y-%m-%d %H:%M:%S} UTC on the timetable "
            "makes its occurrences itself"
        )
    until = min(end, bound.astimezone(UTC) + _TICK)
    found = spec.recurrence.list_between(begin, until, most)
    if len(found) == most:
        following = spec.recurrence.next_after(found[-1])
        if following is not None and following < until:
            raise InvalidOption(
                f"more than {most:,} occurrences from {begin:%Y-%m-%d %H:%M:%S} to {until:%Y-%m-%d %H:%M:%S} UTC, the "
                f"first {most:,} of them before {following:%Y-%m-%d %H:%M:%S} UTC: take a shorter range"
            )
    return tuple(found)
