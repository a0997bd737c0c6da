"""Cancel or redrive the members of a run group and its nested groups, in batches."""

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

#: The action to record for each batch of members. The group has its own audit entry.
MEMBER_VERBS = {CANCEL_GROUP.name: CANCEL_JOB, REDRIVE_GROUP.name: REDRIVE_JOB}

#: The number of finished members that one step scans for jobs to redrive.
LOOKED_AT = 5_000

#: The maximum number of unaggregated deltas that are added to each group's counts.
_MAX_UNFOLDED = 10_000


def change_members(
    change: JobChange,
    group_ids: Sequence[int],
    *,
    finished_before: datetime | None = None,
    on_step: Callable[[VerbReport], None] = lambda _report: None,
) -> VerbReport:
    """Cancel the live members or redrive the failed members, in ID order within each group.

    After an error, earlier batches stay committed.

    Args:
        change: Its action is ``CANCEL_GROUP`` or ``REDRIVE_GROUP``.
        finished_before: Skip members that finished later, so that none is redriven twice.
        on_step: Receives the report so far between transactions. It can raise an exception to stop.
    """
    if change.action is not CANCEL_GROUP:
        return _redrive_members(change, group_ids, finished_before, on_step)
    report = VerbReport(change.action.name)
    for group_id in group_ids:
        for ids in _walk_live(change.gateway, group_id):
            on_step(report)
            report += _leave_out_ended(change.change_by_id(ids))
    return report


def _redrive_members(
    change: JobChange, group_ids: Sequence[int], finished_before: datetime | None, on_step: Callable[[VerbReport], None]
) -> VerbReport:
    """Redrive in rounds, because a member that depends on another of the groups is refused until that reopens."""
    report = VerbReport(change.action.name)
    batches: Iterable[Sequence[int]] = (
        ids for group_id in group_ids for ids in _walk_failed(change.gateway, group_id, finished_before)
    )
    while True:
        changed_before = report.changed
        refused: list[int] = []
        for ids in batches:
            on_step(report)
            batch_report = _leave_out_ended(change.change_by_id(ids))
            refused += [refusal.job_id for refusal in batch_report.refusals]
            report += batch_report
        if not refused or report.changed == changed_before:
            return report
        for group_batch in batched(group_ids, BATCH):
            with change.gateway.all_or_nothing():
                fold_groups(change.gateway, group_batch)
        report = replace(report, refused=0, refusals=())
        batches = batched(sorted(refused), BATCH)


def estimate_members(change: JobChange, group_ids: Sequence[int]) -> tuple[int, bool]:
    """Return the number of members to change according to the groups' counters, and whether it is exact."""
    counts = count_group_members(change.gateway, group_ids, _MAX_UNFOLDED).values()
    found = sum(each.open if change.action is CANCEL_GROUP else each.ended - each.completed for each in counts)
    return found, all(each.is_exact for each in counts)


def _walk_live(gateway: CallerGateway, group_id: int) -> Iterator[list[int]]:
    last_id = 0
    while ids := find_live_members(gateway, group_id, after=last_id, batch=BATCH):
        yield ids
        last_id = ids[-1]


def _walk_failed(gateway: CallerGateway, group_id: int, finished_before: datetime | None) -> Iterator[list[int]]:
    last_id: int | None = 0
    while last_id is not None:
        found = find_failed_members(gateway, group_id, after=last_id, rows=LOOKED_AT, finished_before=finished_before)
        for ids in batched(found.ids, BATCH):
            yield list(ids)
        last_id = found.reached


def _leave_out_ended(report: VerbReport) -> VerbReport:
    """Drop the refusals of members whose state changed between the query and the lock."""
    stale_kinds = {RefusalKind.FINISHED, RefusalKind.WRONG_STATE, RefusalKind.NOT_FOUND}
    refusals = tuple(refusal for refusal in report.refusals if refusal.kind not in stale_kinds)
    return VerbReport(
        report.verb, report.changed, report.requested, report.ids, refused=len(refusals), refusals=refusals
    )
