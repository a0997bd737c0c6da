"""Carry out a verb on all members of a run group and of the groups within it, batch by batch. For ``group_verbs``."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import batched

from django_pgbroker.domain.actions import CANCEL_GROUP, CANCEL_JOB, REDRIVE_GROUP, REDRIVE_JOB
from django_pgbroker.domain.verb_report import RefusalKind, VerbReport
from django_pgbroker.operations.job_batch import BATCH, JobChange
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.group_fold import fold_groups
from django_pgbroker.store.workflows.group_reads import count_group_members, find_failed_members, find_live_members

#: What the audit calls a batch of members: the group has one entry of its own.
MEMBER_VERBS = {CANCEL_GROUP.name: CANCEL_JOB, REDRIVE_GROUP.name: REDRIVE_JOB}

#: Finished members looked at in one step, for those that can be redriven.
LOOKED_AT = 5_000

#: Changes of each group that are not folded yet and are counted with it.
_MAX_UNFOLDED = 10_000


def change_members(
    change: JobChange,
    group_ids: Sequence[int],
    *,
    finished_before: datetime | None = None,
    on_step: Callable[[VerbReport], None] = lambda _report: None,
) -> VerbReport:
    """Cancel the members that wait or run, or redrive those that ended badly, lower ids of each group first.

    Args:
        change: the verb, ``CANCEL_GROUP`` or ``REDRIVE_GROUP``, and its actor.
        group_ids: of which groups.
        finished_before: leave those alone that ended later, so that none is redriven twice.
        on_step: told, between two transactions, what has been done so far; may raise to stop.

    Raises:
        django.db.DatabaseError: as the server answered; the batches before stay done.
    """
    if change.verb is not CANCEL_GROUP:
        return _redrive_members(change, group_ids, finished_before, on_step)
    report = VerbReport(change.verb.name)
    for group_id in group_ids:
        for ids in _walk_live(change.gateway, group_id):
            on_step(report)
            report += _leave_out_ended(change.change_by_id(ids))
    return report


def _redrive_members(
    change: JobChange, group_ids: Sequence[int], finished_before: datetime | None, on_step: Callable[[VerbReport], None]
) -> VerbReport:
    """Round by round: a member that waits for another of these groups is refused until that one is open again."""
    report = VerbReport(change.verb.name)
    batches: Iterable[Sequence[int]] = (
        ids for group_id in group_ids for ids in _walk_failed(change.gateway, group_id, finished_before)
    )
    while True:
        changed_before = report.changed
        refused: list[int] = []
        for ids in batches:
            on_step(report)
            done = _leave_out_ended(change.change_by_id(ids))
            refused += [refusal.job_id for refusal in done.refusals]
            report += done
        if not refused or report.changed == changed_before:
            return report
        for some in batched(group_ids, BATCH):
            with change.gateway.all_or_nothing():
                fold_groups(change.gateway, some)
        report = replace(report, refused=0, refusals=())
        batches = batched(sorted(refused), BATCH)


def estimate_members(change: JobChange, group_ids: Sequence[int]) -> tuple[int, bool]:
    """How many members that would be by the counters of the groups, and whether these are complete.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    counts = count_group_members(change.gateway, group_ids, _MAX_UNFOLDED).values()
    found = sum(each.open if change.verb is CANCEL_GROUP else each.ended - each.completed for each in counts)
    return found, all(each.is_exact for each in counts)


def _walk_live(gateway: CallerGateway, group_id: int) -> Iterator[list[int]]:
    reached = 0
    while ids := find_live_members(gateway, group_id, after=reached, batch=BATCH):
        yield ids
        reached = ids[-1]


def _walk_failed(gateway: CallerGateway, group_id: int, finished_before: datetime | None) -> Iterator[list[int]]:
    reached: int | None = 0
    while reached is not None:
        found = find_failed_members(gateway, group_id, after=reached, rows=LOOKED_AT, finished_before=finished_before)
        for ids in batched(found.ids, BATCH):
            yield list(ids)
        reached = found.reached


def _leave_out_ended(report: VerbReport) -> VerbReport:
    """A member that went on between the look and the lock was meant no more, and is no refusal."""
    gone = {RefusalKind.FINISHED, RefusalKind.WRONG_STATE, RefusalKind.NOT_FOUND}
    stays = tuple(refusal for refusal in report.refusals if refusal.kind not in gone)
    return VerbReport(report.verb, report.changed, report.requested, report.ids, refused=len(stays), refusals=stays)
