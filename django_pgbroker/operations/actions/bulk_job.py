"""The built-in job that applies an action to many jobs. It reports progress, and can be resumed and cancelled."""

import json
import time
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from django_pgbroker.domain.action_report import ActionReport
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import get_action
from django_pgbroker.domain.directives import Cancel
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.names import BULK_JOB_TYPE
from django_pgbroker.operations.actions.background import read_stored_actor, run_in_background, write_actor
from django_pgbroker.operations.actions.bulk import BulkChange, Throttle
from django_pgbroker.operations.actions.job_batch import JobChange
from django_pgbroker.operations.actions.permissions import is_allowed
from django_pgbroker.operations.actors import Actor
from django_pgbroker.operations.databases import committing, open_caller_gateway
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.job_locks import Cutoff, count_matching, find_bulk_progress

#: The limit for counting the total that is shown as progress.
_MAX_COUNTED = 100_000_000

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
    request = _BulkJob(
        get_action(verb),
        JobFilter.from_json(chosen),
        options,
        actor=read_stored_actor(actor),
        gateway=open_caller_gateway(using),
        ctx=ctx,
    )
    with committing(using):
        return request.run(Cutoff(cutoff["job_id"], datetime.fromisoformat(cutoff["at"])))


def enqueue_bulk_job(change: JobChange, job_filter: JobFilter, cutoff: Cutoff) -> ActionReport:
    """Enqueue the built-in job that applies a change, in the caller's transaction."""
    actor = change.actor
    arguments = {
        "verb": change.action.name,
        "chosen": {**job_filter.as_json(), "states": sorted(state.label for state in change.source_states)},
        "options": dict(change.options),
        "actor": write_actor(actor),
        "cutoff": {"job_id": cutoff.job_id, "at": cutoff.at.isoformat()},
    }
    return run_in_background(BULK_JOB_TYPE, arguments, change.action, change.actor, change.gateway)


class _BulkJob:
    """One attempt of the built-in job."""

    def __init__(
        self,
        action: Action,
        job_filter: JobFilter,
        options: Mapping[str, Any],
        *,
        actor: Actor,
        gateway: CallerGateway,
        ctx: Any,
    ) -> None:
        self._ctx = ctx
        self._job_filter = job_filter
        self._change = JobChange(
            action,
            options,
            actor,
            gateway,
            states=job_filter.chosen_states,
            audit_target={"filter": job_filter.as_json(), "bulk": ctx.id},
        )

    def run(self, cutoff: Cutoff) -> dict[str, int]:
        if not is_allowed(self._change.actor, self._change.action):
            raise Cancel(f"{self._change.actor.name} no longer has permission for this action")
        last_id, changed = find_bulk_progress(self._change.gateway, json.dumps({"bulk": self._ctx.id}))
        remaining, _ = count_matching(
            self._change.gateway, self._job_filter, self._change.source_states, limit=_MAX_COUNTED, rows=_MAX_COUNTED
        )
        total = changed + remaining

        def report_progress(report: ActionReport) -> None:
            self._ctx.raise_if_stopped()
            done = changed + report.changed
            self._ctx.progress(done, max(total, done) or None, self._change.action.done)

        throttle = Throttle(self._change.options.get("per_second"), wait=self._wait)
        report = BulkChange(self._change, self._job_filter, cutoff, throttle, report_progress).run(after=last_id)
        report_progress(report)
        return {"changed": changed + report.changed, "refused": report.refused}

    def _wait(self, seconds: float) -> None:
        until = time.monotonic() + seconds
        while (remaining := until - time.monotonic()) > 0:
            self._ctx.raise_if_stopped()
            time.sleep(min(remaining, _POLL_SECONDS))
