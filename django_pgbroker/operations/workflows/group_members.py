"""Cancel or redrive the members of a run group and its nested groups in batches, directly or in a built-in job."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from functools import cache, partial
from itertools import batched
from typing import Any

from django_pgbroker.domain.action_report import ActionReport, RefusalKind
from django_pgbroker.domain.actions import CANCEL_GROUP, CANCEL_JOB, REDRIVE_GROUP, REDRIVE_JOB, get_action
from django_pgbroker.domain.directives import Cancel, Snooze
from django_pgbroker.domain.names import GROUP_JOB_TYPE
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob
from django_pgbroker.models.index_scan import has_id
from django_pgbroker.operations.actions.background import read_stored_actor, run_in_background, write_actor
from django_pgbroker.operations.actions.job_batch import BATCH, JobChange
from django_pgbroker.operations.actions.job_matcher import IS_DISCARDED
from django_pgbroker.operations.actions.permissions import is_allowed
from django_pgbroker.operations.databases import committing, open_caller_gateway
from django_pgbroker.operations.workflows.group_closing import LOCK_TIMEOUT_MILLISECONDS, close_groups, find_group_ids
from django_pgbroker.operations.workflows.run_group_handle import MAX_DELTAS
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.job_locks import LockedJob, find_cutoff
from django_pgbroker.store.workflows.queries import (
    count_group_members,
    find_failed_members,
    find_live_members,
)
from django_pgbroker.store.workflows.redrive import keep_cancelled
from django_pgbroker.store.workflows.run_groups import aggregate_groups, unmark_cancelled

#: The action to record for each batch of members. The group has its own audit entry.
MEMBER_ACTIONS = {CANCEL_GROUP.name: CANCEL_JOB, REDRIVE_GROUP.name: REDRIVE_JOB}

#: The number of finished members that one step scans for jobs to redrive.
SCANNED_MEMBERS = 5_000

#: How long the built-in job waits if a transaction that is adding members keeps it from sealing a group.
_BLOCKED_SECONDS = 1


def change_members(
    change: JobChange,
    group_id: int,
    *,
    finished_before: datetime | None = None,
    on_step: Callable[[ActionReport], None] = lambda _report: None,
) -> ActionReport:
    """Cancel the live members or redrive the failed members of a group and its nested groups.

    After an error, earlier batches stay committed.

    Args:
        change: Its action is ``CANCEL_GROUP`` or ``REDRIVE_GROUP``.
        finished_before: Skip members that finished later, so that none is redriven twice.
        on_step: Receives the report so far between transactions. It can raise an exception to stop.
    """
    gateway = change.gateway
    group_ids = find_group_ids(gateway, group_id)
    if change.action is not CANCEL_GROUP:
        return _redrive_members(change, group_ids, finished_before, on_step)
    report, tried = ActionReport(change.action.name), set[int]()
    # This comes first too, so that a member that a concurrent redrive restores is live in time to be cancelled.
    kept = _keep_members_cancelled(change, group_ids, lambda: on_step(report))
    # A member can add others until it is cancelled. Running ones come first, because they can hold locks on the rest.
    while any(found := [[each for each in ids if each not in tried] for ids in find_live_members(gateway, group_id)]):
        if (current := find_group_ids(gateway, group_id)) != group_ids:
            close_groups(gateway, group_id, change.actor)
            group_ids = current
        for ids in (batch for each in found for batch in batched(each, BATCH)):
            on_step(report)
            report += _drop_stale_refusals(change.change_by_id(ids))
            tried.update(ids)
    kept += _keep_members_cancelled(change, group_ids, lambda: on_step(report))
    return report if report.changed else replace(report, changed=kept)


def _keep_members_cancelled(change: JobChange, group_ids: Sequence[int], on_step: Callable[[], None]) -> int:
    """Make the cancel apply to members that a failed dependency has cancelled, and return their number."""

    @cache
    def may_cancel(queue: str, tenant: str) -> bool:
        return is_allowed(change.actor, change.action, queue=queue, tenant=tenant)

    gateway, kept = change.gateway, 0
    counts = count_group_members(gateway, group_ids, MAX_DELTAS)
    for ids in _walk_failed(gateway, [each for each, own in counts.items() if own.cancelled or not own.is_exact], None):
        on_step()
        with gateway.all_or_nothing(LOCK_TIMEOUT_MILLISECONDS):
            kept += keep_cancelled(gateway, ids, may_cancel)
    return kept


def _redrive_members(
    change: JobChange,
    group_ids: Sequence[int],
    finished_before: datetime | None,
    on_step: Callable[[ActionReport], None],
) -> ActionReport:
    """Redrive in rounds, because a member that depends on another of the groups is refused until that reopens."""
    change = replace(change, refuse=partial(_refuse_discarded, change.gateway.alias))
    report = ActionReport(change.action.name)
    batches: Iterable[Sequence[int]] = _walk_failed(change.gateway, group_ids, finished_before)
    while True:
        changed_before = report.changed
        refused: list[int] = []
        for ids in batches:
            on_step(report)
            batch_report = _drop_stale_refusals(change.change_by_id(ids))
            refused += [refusal.job_id for refusal in batch_report.refusals]
            if batch_report.changed and not report.changed:
                with change.gateway.all_or_nothing(LOCK_TIMEOUT_MILLISECONDS):
                    unmark_cancelled(change.gateway, group_ids)
            report += batch_report
        if not refused or report.changed == changed_before:
            return report
        for group_batch in batched(group_ids, BATCH):
            with change.gateway.all_or_nothing():
                aggregate_groups(change.gateway, group_batch)
        report = replace(report, refused=0, refusals=())
        batches = batched(sorted(refused), BATCH)


def _refuse_discarded(alias: str, jobs: Sequence[LockedJob]) -> dict[int, str]:
    ids = [job.id for job in jobs if job.state is JobState.CANCELLED]
    discarded = ArchivedJob.objects.using(alias).filter(has_id(ids), IS_DISCARDED).values_list("pk", flat=True)
    return dict.fromkeys(discarded if ids else (), "discarded, redrive it by its ID")


def estimate_members(change: JobChange, group_id: int) -> tuple[int, bool]:
    """Return the number of members to change according to the groups' counters, and whether it is exact."""
    counts = count_group_members(change.gateway, find_group_ids(change.gateway, group_id), MAX_DELTAS).values()
    found = sum(each.open if change.action is CANCEL_GROUP else each.finished - each.completed for each in counts)
    return found, all(each.is_exact for each in counts)


def _walk_failed(
    gateway: CallerGateway, group_ids: Sequence[int], finished_before: datetime | None
) -> Iterator[Sequence[int]]:
    start, last_id = 0, 0
    while groups := group_ids[start : start + BATCH]:
        found = find_failed_members(
            gateway, groups, after=last_id, rows=SCANNED_MEMBERS, finished_before=finished_before
        )
        yield from batched(found.ids, BATCH)
        passed, last_id = found.reached or (BATCH, 0)
        start += passed


def _drop_stale_refusals(report: ActionReport) -> ActionReport:
    """Drop the refusals of members whose state changed between the query and the lock."""
    stale_kinds = {RefusalKind.FINISHED, RefusalKind.WRONG_STATE, RefusalKind.NOT_FOUND}
    refusals = tuple(refusal for refusal in report.refusals if refusal.kind not in stale_kinds)
    return ActionReport(
        report.action, report.changed, report.requested, report.ids, refused=len(refusals), refusals=refusals
    )


def change_group_in_background(
    *,
    verb: str,
    run_group: int,
    options: dict[str, Any],
    origin: dict[str, Any],
    actor: dict[str, Any],
    asked_at: str,
    using: str,
    ctx: Any,
) -> dict[str, int]:
    """Handle a job from ``enqueue_group_job()``. A later attempt finds only the remaining members."""
    with committing(using):
        change = JobChange(
            get_action(verb),
            options,
            read_stored_actor(actor),
            open_caller_gateway(using),
            audit_target={**origin, "bulk": ctx.id},
            audit_action=MEMBER_ACTIONS[verb],
        )
        if not is_allowed(change.actor, change.action):
            raise Cancel(f"{change.actor.name} no longer has permission for this action")
        blocked = close_groups(change.gateway, run_group, change.actor) if change.action is CANCEL_GROUP else None
        total, _ = estimate_members(change, run_group)

        def report_progress(report: ActionReport) -> None:
            ctx.raise_if_stopped()
            ctx.progress(report.changed, max(total, report.changed) or None, change.action.done)

        report = change_members(
            change, run_group, finished_before=datetime.fromisoformat(asked_at), on_step=report_progress
        )
    if blocked:
        raise Snooze(_BLOCKED_SECONDS)
    report_progress(report)
    return {"changed": report.changed, "refused": report.refused}


def enqueue_group_job(
    change: JobChange, run_group: int, origin: Mapping[str, Any], finished_before: datetime | None = None
) -> ActionReport:
    """Enqueue the built-in job that changes a run group's members, in the caller's transaction.

    ``origin`` has additional keys for the target of the audit entries.
    """
    arguments = {
        "verb": change.action.name,
        "run_group": run_group,
        "options": dict(change.options),
        "origin": dict(origin),
        "actor": write_actor(change.actor),
        "asked_at": min(filter(None, (finished_before, find_cutoff(change.gateway).at))).isoformat(),
    }
    return run_in_background(GROUP_JOB_TYPE, arguments, change.action, change.actor, change.gateway)
