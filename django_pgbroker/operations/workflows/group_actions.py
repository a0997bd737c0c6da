"""The public actions on run groups: cancel, redrive and seal."""

from collections.abc import Mapping, Sequence
from typing import Any

from django_pgbroker.domain import actions
from django_pgbroker.domain.action_report import ActionReport
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.errors import ActionRefused
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.operations.actions.job_batch import JobChange
from django_pgbroker.operations.actions.job_selection import MAX_FOREGROUND_JOBS
from django_pgbroker.operations.actions.jobs_by_id import wrapping_errors
from django_pgbroker.operations.actions.permissions import require
from django_pgbroker.operations.actions.runner import ActionRun
from django_pgbroker.operations.actors import ActorLike, read_actor
from django_pgbroker.operations.databases import alias_for_id, open_caller_gateway
from django_pgbroker.operations.workflows.group_lookup import resolve_group
from django_pgbroker.operations.workflows.group_members import (
    MAX_NESTED,
    MEMBER_ACTIONS,
    change_members,
    enqueue_group_job,
    estimate_members,
)
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.queries import FoundGroup, find_nested_groups
from django_pgbroker.store.workflows.run_groups import (
    begin_seal,
    mark_cancelled,
    require_all_members,
    seal_run_groups,
    unmark_cancelled,
)

#: The maximum wait for the lock on a group's row.
_LOCK_TIMEOUT_MILLISECONDS = 3_000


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

    Members are cancelled in batches. Outside a transaction, each batch is committed separately, and you can call this
    again after an error to cancel the rest.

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
        group_ids, is_changed = _cancel_groups(run, group)
        report = _change(run, {}, group, group_ids, in_background)
        if report.changed or report.background_job_id:
            with run.gateway.all_or_nothing(_LOCK_TIMEOUT_MILLISECONDS):
                mark_cancelled(run.gateway, [group.id], even_if_failed=True)
        if not is_changed:
            _audit_members(run, group, report)
    if is_changed and not _has_effect(report):
        return ActionReport(action.name, changed=1)
    return _require_effect(report, f"Run group {group.name!r} is sealed and has no waiting or running members.")


def redrive_group(
    meant: int | str,
    *,
    actor: ActorLike,
    reason: str | None = None,
    keep_attempts: bool = False,
    source: str = "code",
    using: str | None = None,
    tenant: str | None = None,
    in_background: bool | None = None,
) -> ActionReport:
    """Redrive the dead, cancelled and expired members of a run group, and return an `ActionReport`.

    This includes nested groups. Members are redriven in ID order, so dependencies return first. A failed group reopens,
    and a completed group stays completed.

    Args:
        meant: The run group's ID or name. `"#7"` always means the ID 7.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        keep_attempts: Allow one more attempt instead of resetting the attempt count.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        using: The database alias. Defaults to the `DATABASE` setting.
        tenant: The tenant, required if several tenants have a run group with this name.
        in_background: Whether a background job changes the members. By default, it does for more than 2,000 members.

    Raises:
        ActionRefused: No member is dead, cancelled or expired. See `cancel_group()` for other exceptions.
    """
    action = actions.REDRIVE_GROUP
    run, group = _resolve_and_authorize(action, meant, actor, reason, source, using, tenant)
    with wrapping_errors(action):
        options = {"keep_attempts": keep_attempts}
        group_ids = _find_group_ids(run.gateway, group.id)
        report = _change(run, options, group, group_ids, in_background)
        if report.changed or report.background_job_id:
            with run.gateway.all_or_nothing(_LOCK_TIMEOUT_MILLISECONDS):
                unmark_cancelled(run.gateway, group_ids)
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
        with run.gateway.all_or_nothing(_LOCK_TIMEOUT_MILLISECONDS):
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


def _cancel_groups(run: ActionRun, group: FoundGroup) -> tuple[list[int], bool]:
    """Cancel a group and its nested groups, but not their members. Return their IDs and whether any changed.

    The intent to seal is committed first, so that sealing only waits for transactions that are already adding members.
    That commit records the whole cancellation, because a producer or a maintenance task may seal first.
    """
    gateway = run.gateway
    reason = ": ".join(filter(None, (f"cancelled by {run.actor.name}", run.actor.reason)))

    def record_cancellation(group_ids: list[int], closed: set[int]) -> bool:
        mark_cancelled(gateway, group_ids)
        changes = {"sealed": sorted(closed), "need_all": require_all_members(gateway, group_ids)}
        if after := {change: ids for change, ids in changes.items() if ids}:
            _write_audit(run, group, after)
        return bool(after)

    sealing, is_changed = set[int](), False
    if not gateway.is_in_transaction:
        with gateway.all_or_nothing(_LOCK_TIMEOUT_MILLISECONDS):
            group_ids = _find_group_ids(gateway, group.id)
            sealing = set(begin_seal(gateway, group_ids, reason=reason, is_cancel=True))
            is_changed = record_cancellation(group_ids, sealing)
    with gateway.all_or_nothing(_LOCK_TIMEOUT_MILLISECONDS):
        group_ids, sealed = _seal_all(gateway, group.id, reason)
        is_changed |= record_cancellation(group_ids, set(sealed) - sealing)
    return group_ids, is_changed


def _seal_all(gateway: CallerGateway, group_id: int, reason: str) -> tuple[list[int], list[int]]:
    """Seal a group and its nested groups. Return the IDs of all of them, and of those that were newly sealed.

    Outer groups come first, because a group that is being added only becomes visible once its parent is sealed.
    """
    group_ids, sealed = [group_id], list[int]()
    while True:
        sealed += seal_run_groups(gateway, group_ids, reason=reason, is_cancel=True)
        found = _find_group_ids(gateway, group_id)
        if set(found) <= set(group_ids):
            return group_ids, sealed
        group_ids = found


def _find_group_ids(gateway: CallerGateway, group_id: int) -> list[int]:
    found = find_nested_groups(gateway, group_id, MAX_NESTED)
    if len(found) >= MAX_NESTED:
        raise ActionRefused(
            f"The run group has more than {MAX_NESTED:,} nested groups. Apply the action to each nested group "
            "separately."
        )
    return found


def _target(group: FoundGroup) -> dict[str, int | str]:
    return {"run_group": group.id, "name": group.name}


def _write_audit(run: ActionRun, group: FoundGroup, after: Mapping[str, Any], count: int = 1) -> None:
    before = {"state": GroupState(group.state).label, "is_sealed": group.is_sealed}
    run.audit(_target(group), before, after, count=count, tenant=group.tenant)


def _audit_members(run: ActionRun, group: FoundGroup, report: ActionReport) -> None:
    """Write the group's own audit entry. The batches before it are recorded as actions on jobs."""
    if not (report.changed or report.background_job_id):
        return
    after = {"background_job": report.background_job_id} if report.background_job_id else {"jobs": report.changed}
    _write_audit(run, group, after, max(report.changed, 1))


def _change(
    run: ActionRun, options: Mapping[str, Any], group: FoundGroup, group_ids: Sequence[int], in_background: bool | None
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
        found, is_complete = estimate_members(change, group_ids)
        in_background = found > MAX_FOREGROUND_JOBS or not is_complete
    if in_background:
        return enqueue_group_job(change, group.id, _target(group))
    return change_members(change, group_ids)


def _require_effect(report: ActionReport, message: str) -> ActionReport:
    if not _has_effect(report):
        raise ActionRefused(f"{message} Nothing was changed.")
    return report


def _has_effect(report: ActionReport) -> bool:
    return bool(report.changed or report.requested or report.refused or report.background_job_id)
