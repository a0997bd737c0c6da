"""The public actions on run groups: cancel, redrive and seal."""

from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any

from django.db import OperationalError

from django_pgbroker.domain import actions
from django_pgbroker.domain.action_report import ActionReport, Refusal, RefusalKind
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.errors import ActionRefused
from django_pgbroker.domain.validation import read_time
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.operations.actions.job_batch import JobChange
from django_pgbroker.operations.actions.job_selection import MAX_FOREGROUND_JOBS
from django_pgbroker.operations.actions.jobs_by_id import wrapping_errors
from django_pgbroker.operations.actions.permissions import require
from django_pgbroker.operations.actions.runner import ActionRun
from django_pgbroker.operations.actors import ActorLike, read_actor
from django_pgbroker.operations.databases import alias_for_id, open_caller_gateway
from django_pgbroker.operations.workflows.group_closing import (
    LOCK_TIMEOUT_MILLISECONDS,
    close_groups,
    is_blocked,
)
from django_pgbroker.operations.workflows.group_lookup import resolve_group
from django_pgbroker.operations.workflows.group_members import (
    MEMBER_ACTIONS,
    change_members,
    enqueue_group_job,
    estimate_members,
)
from django_pgbroker.store.workflows.queries import FoundGroup, find_live_members
from django_pgbroker.store.workflows.run_groups import (
    begin_seal,
    mark_cancelled,
    seal_run_groups,
)


def cancel_group(
    meant: int | str,
    *,
    actor: ActorLike,
    reason: str | None = None,
    source: str = "code",
    using: str | None = None,
    tenant: str | None = None,
    in_background: bool | None = None,
) -> ActionReport:
    """Cancel a run group and its nested groups, and return an `ActionReport`.

    The groups are sealed, waiting members are cancelled and running members are asked to stop. Whatever its completion
    policy, an open group then fails unless all of its members complete, and its state is `cancelled` until you redrive
    it. A group that was not yet sealed never completes. Members that a failed dependency had cancelled stay cancelled
    if you redrive that dependency.

    Members are cancelled in batches, including those that other members add meanwhile. Outside a transaction, each
    batch is committed separately, and a background job cancels any that another transaction keeps locked.

    Args:
        meant: The run group's ID or name. `"#7"` always means the ID 7.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        using: The database alias. Defaults to the `DATABASE` setting.
        tenant: The tenant, required if several tenants have a run group with this name.
        in_background: Whether a background job changes the members. By default, it does for more than 2,000 members.

    Returns:
        A report on the members. If only the group itself changed, `changed` is 1 and `ids` is empty. Members in queues
            that the user has no permission for are listed in `refusals`.

    Raises:
        GroupNotFound: The run group does not exist.
        ActionRefused: The run group is sealed and has no members left to cancel.
        InvalidOption: An argument is invalid, or the name is ambiguous.
        NotPermitted: The user does not have permission for this action.
        BrokerDatabaseError: A database error occurred.
    """
    action = actions.CANCEL_GROUP
    run, group = _resolve_and_authorize(action, meant, actor, reason, source, using, tenant)
    with wrapping_errors(action):
        report, is_changed = _cancel(run, group, in_background)
    if is_changed and not _has_effect(report):
        return ActionReport(action.name, changed=1)
    return _require_effect(report, f"Run group {group.name!r} is sealed and has no waiting or running members.")


def redrive_group(
    meant: int | str,
    *,
    actor: ActorLike,
    reason: str | None = None,
    keep_attempts: bool = False,
    force: bool = False,
    finished_before: datetime | None = None,
    source: str = "code",
    using: str | None = None,
    tenant: str | None = None,
    in_background: bool | None = None,
) -> ActionReport:
    """Redrive the dead, cancelled and expired members of a run group, and return an `ActionReport`.

    This includes nested groups. Members are redriven in ID order, so dependencies return first. A failed group reopens,
    and a completed group stays completed. Discarded members are refused, so redrive those by ID.

    Args:
        meant: The run group's ID or name. `"#7"` always means the ID 7.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        keep_attempts: Allow one more attempt instead of resetting the attempt count.
        force: Redrive the members even if `on_failed` has been triggered. See `redrive_jobs()`.
        finished_before: Skip members that finished at or after this datetime.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        using: The database alias. Defaults to the `DATABASE` setting.
        tenant: The tenant, required if several tenants have a run group with this name.
        in_background: Whether a background job changes the members. By default, it does for more than 2,000 members.

    Raises:
        ActionRefused: No member is dead, cancelled or expired. See `cancel_group()` for other exceptions.
    """
    action = actions.REDRIVE_GROUP
    before = None if finished_before is None else read_time("finished_before", finished_before)
    run, group = _resolve_and_authorize(action, meant, actor, reason, source, using, tenant)
    with wrapping_errors(action):
        options = {"keep_attempts": keep_attempts} | ({"force": True} if force else {})
        stopping = _refuse_stopping(run, group)
        report = _change(run, options, group, in_background, before) + stopping
        _audit_members(run, group, report)
    return _require_effect(report, f"Run group {group.name!r} has no dead, cancelled or expired members.")


def seal_group(
    meant: int | str,
    *,
    actor: ActorLike,
    reason: str | None = None,
    source: str = "code",
    using: str | None = None,
    tenant: str | None = None,
) -> bool:
    """Seal a run group, so that it accepts no new members and can finish.

    This waits for transactions that are adding members. Arguments are the same as for `cancel_group()`, except for
    `in_background`.

    Returns:
        `False` if the run group was already sealed, otherwise `True`.

    Raises:
        GroupNotFound: The run group does not exist.
        NotPermitted: The user does not have permission for this action.
        BrokerDatabaseError: A database error occurred.
    """
    action = actions.SEAL_GROUP
    run, group = _resolve_and_authorize(action, meant, actor, reason, source, using, tenant)
    with wrapping_errors(action):
        if not run.gateway.is_in_transaction:
            begin_seal(run.gateway, [group.id])
        with run.gateway.all_or_nothing(LOCK_TIMEOUT_MILLISECONDS):
            if not seal_run_groups(run.gateway, [group.id]):
                return False
            _write_audit(run, group, {"sealed": [group.id]})
    return True


def _resolve_and_authorize(  # noqa: PLR0917
    action: Action,
    reference: int | str,
    actor: ActorLike,
    reason: str | None,
    source: str,
    using: str | None,
    tenant: str | None,
) -> tuple[ActionRun, FoundGroup]:
    requester = read_actor(actor, source, reason)
    require(requester, action)
    gateway = open_caller_gateway(alias_for_id(reference, using))
    with wrapping_errors(action):
        group = resolve_group(gateway, reference, tenant)
    require(requester, action, tenant=group.tenant)
    return ActionRun(action, requester, gateway), group


def _cancel(run: ActionRun, group: FoundGroup, in_background: bool | None) -> tuple[ActionReport, bool]:
    """Return the report on the members, and whether a group changed. A job does whatever is locked for too long."""
    report, is_changed, is_audited = ActionReport(run.action.name), False, False

    def record(after: Mapping[str, Any]) -> None:
        nonlocal is_changed, is_audited
        is_changed = True
        if after:
            _write_audit(run, group, after)
            is_audited = True

    try:
        blocked = close_groups(run.gateway, group.id, run.actor, record)
        report = _change(run, {}, group, in_background)
        if report.changed or report.background_job_id:
            with run.gateway.all_or_nothing(LOCK_TIMEOUT_MILLISECONDS):
                mark_cancelled(run.gateway, [group.id], even_if_failed=True)
    except OperationalError as error:
        if not is_blocked(run.gateway, error):
            raise
        blocked = error
    if blocked and not report.background_job_id:
        job = _change(run, {}, group, in_background=True)
        report = replace(report, background_job_id=job.background_job_id, blocked_reason=job.blocked_reason)
    if not is_audited:
        _audit_members(run, group, report, is_changed=is_changed)
    return report, is_changed


def _refuse_stopping(run: ActionRun, group: FoundGroup) -> ActionReport:
    """The running members of a cancelled group are about to be cancelled, too late for this redrive."""
    ids = find_live_members(run.gateway, group.id)[0] if group.state is GroupState.CANCELLED else []
    reason = "still stopping after the cancellation; redrive the group again when it has stopped"
    refusals = tuple(Refusal(each, RefusalKind.WRONG_STATE, reason) for each in ids)
    return ActionReport(run.action.name, refused=len(ids), refusals=refusals)


def _target(group: FoundGroup) -> dict[str, int | str]:
    return {"run_group": group.id, "name": group.name}


def _write_audit(run: ActionRun, group: FoundGroup, after: Mapping[str, Any], count: int = 1) -> None:
    before = {"state": GroupState(group.state).label, "is_sealed": group.is_sealed}
    run.audit(_target(group), before, after, count=count, tenant=group.tenant)


def _audit_members(run: ActionRun, group: FoundGroup, report: ActionReport, *, is_changed: bool = False) -> None:
    """Write the group's own audit entry. The batches before it are recorded as actions on jobs."""
    if not (report.changed or report.background_job_id or is_changed):
        return
    after = {"background_job": report.background_job_id} if report.background_job_id else {"jobs": report.changed}
    _write_audit(run, group, after, max(report.changed, 1))


def _change(
    run: ActionRun,
    options: Mapping[str, Any],
    group: FoundGroup,
    in_background: bool | None,
    finished_before: datetime | None = None,
) -> ActionReport:
    change = JobChange(
        run.action,
        options,
        run.actor,
        run.gateway,
        audit_target=_target(group),
        audit_action=MEMBER_ACTIONS[run.action.name],
    )
    if in_background is None:
        found, is_complete = estimate_members(change, group.id)
        in_background = found > MAX_FOREGROUND_JOBS or not is_complete
    if in_background:
        return enqueue_group_job(change, group.id, _target(group), finished_before)
    return change_members(change, group.id, finished_before=finished_before)


def _require_effect(report: ActionReport, message: str) -> ActionReport:
    if not _has_effect(report):
        raise ActionRefused(f"{message} Nothing was changed.")
    return report


def _has_effect(report: ActionReport) -> bool:
    return bool(report.changed or report.requested or report.refused or report.background_job_id)
