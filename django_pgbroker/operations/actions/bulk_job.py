"""The built-in job that applies an action to many jobs. It reports progress, and can be resumed and cancelled."""

import json
import time
from functools import partial
from typing import Any

from django_pgbroker.domain.action_report import ActionReport
from django_pgbroker.domain.actions import get_action
from django_pgbroker.domain.directives import Cancel
from django_pgbroker.domain.names import BULK_JOB_TYPE
from django_pgbroker.operations.actions.background import read_stored_actor, run_in_background, write_actor
from django_pgbroker.operations.actions.bulk import BulkChange, Throttle
from django_pgbroker.operations.actions.job_batch import JobChange
from django_pgbroker.operations.actions.job_matcher import JobMatcher, Preview
from django_pgbroker.operations.actions.permissions import is_allowed
from django_pgbroker.operations.databases import committing, open_caller_gateway
from django_pgbroker.store.job_locks import find_bulk_progress

#: How often a throttled job checks whether it should stop.
_POLL_SECONDS = 0.2


def change_jobs_in_background(
    *,
    verb: str,
    chosen: dict[str, Any],
    options: dict[str, Any],
    actor: dict[str, Any],
    cutoff: dict[str, Any],
    using: str,
    ctx: Any,
) -> dict[str, int]:
    """Handle a job from ``enqueue_bulk_job()``. After a crash, the next attempt resumes after the last batch."""
    preview = Preview.from_json(chosen, cutoff)
    job_filter = preview.job_filter
    change = JobChange(
        get_action(verb),
        options,
        read_stored_actor(actor),
        open_caller_gateway(using),
        states=job_filter.chosen_states,
        audit_target={"filter": job_filter.as_json(), "bulk": ctx.id},
    )
    with committing(using):
        return _run_attempt(change, JobMatcher(preview, using, change.actor.user), ctx)


def enqueue_bulk_job(change: JobChange, preview: Preview) -> ActionReport:
    """Enqueue the built-in job that applies a change, in the caller's transaction."""
    arguments = {
        "verb": change.action.name,
        "options": dict(change.options),
        "actor": write_actor(change.actor),
        **preview.as_json(),
    }
    return run_in_background(BULK_JOB_TYPE, arguments, change.action, change.actor, change.gateway)


def _run_attempt(change: JobChange, matcher: JobMatcher, ctx: Any) -> dict[str, int]:
    """Run one attempt of the built-in job."""
    if not is_allowed(change.actor, change.action):
        raise Cancel(f"{change.actor.name} no longer has permission for this action")
    last_id, changed = find_bulk_progress(change.gateway, json.dumps({"bulk": ctx.id}))
    total = changed
    for window in matcher.find_oldest(last_id):
        ctx.raise_if_stopped()
        total += len(window)

    def report_progress(report: ActionReport) -> None:
        ctx.raise_if_stopped()
        done = changed + report.changed
        ctx.progress(done, max(total, done) or None, change.action.done)

    throttle = Throttle(change.options.get("per_second"), wait=partial(_wait, ctx))
    report = BulkChange(change, matcher, throttle, report_progress).run(after=last_id)
    report_progress(report)
    return {"changed": changed + report.changed, "refused": report.refused}


def _wait(ctx: Any, seconds: float) -> None:
    until = time.monotonic() + seconds
    while (remaining := until - time.monotonic()) > 0:
        ctx.raise_if_stopped()
        time.sleep(min(remaining, _POLL_SECONDS))
