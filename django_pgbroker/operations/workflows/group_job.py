"""The built-in job that applies an action to a large run group."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any

from django_pgbroker.domain.actions import get_action
from django_pgbroker.domain.directives import Cancel
from django_pgbroker.domain.names import GROUP_JOB_TYPE
from django_pgbroker.domain.verb_report import VerbReport
from django_pgbroker.operations.background import run_in_background
from django_pgbroker.operations.bulk_job import read_stored_actor, write_actor
from django_pgbroker.operations.databases import committing, open_caller_gateway
from django_pgbroker.operations.job_batch import JobChange
from django_pgbroker.operations.permissions import is_allowed
from django_pgbroker.operations.workflows.group_members import MEMBER_VERBS, change_members, estimate_members
from django_pgbroker.store.held_jobs import find_cutoff
from django_pgbroker.store.workflows.group_reads import find_nested_groups

#: The maximum number of groups nested in one group, at any depth.
MAX_NESTED = 10_000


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
            audit_action=MEMBER_VERBS[verb],
        )
        if not is_allowed(change.actor, change.action):
            raise Cancel(f"{change.actor.name} no longer has permission for this action")
        group_ids = find_nested_groups(change.gateway, run_group, MAX_NESTED)
        total, _ = estimate_members(change, group_ids)

        def report_progress(report: VerbReport) -> None:
            ctx.raise_if_stopped()
            ctx.progress(report.changed, max(total, report.changed) or None, change.action.done)

        report = change_members(
            change, group_ids, finished_before=datetime.fromisoformat(asked_at), on_step=report_progress
        )
    report_progress(report)
    return {"changed": report.changed, "refused": report.refused}


def leave_group_to_job(change: JobChange, run_group: int, origin: Mapping[str, Any]) -> VerbReport:
    """Enqueue the built-in job that changes a run group's members, in the caller's transaction.

    ``origin`` has additional keys for the target of the audit entries.
    """
    arguments = {
        "verb": change.action.name,
        "run_group": run_group,
        "options": dict(change.options),
        "origin": dict(origin),
        "actor": write_actor(change.actor),
        "asked_at": find_cutoff(change.gateway).at.isoformat(),
    }
    return run_in_background(GROUP_JOB_TYPE, arguments, change.action, change.actor, change.gateway)
