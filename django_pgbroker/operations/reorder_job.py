"""Change a queue's ageing from the admin, and leave the reordering to a background job."""

from typing import Any

from django_pgbroker.domain.actions import SET_QUEUE
from django_pgbroker.domain.directives import Snooze
from django_pgbroker.domain.names import REORDER_JOB_TYPE
from django_pgbroker.domain.verb_report import VerbReport
from django_pgbroker.operations.action_runner import performing
from django_pgbroker.operations.actors import Acting, read_actor
from django_pgbroker.operations.background import run_in_background
from django_pgbroker.operations.databases import committing, open_caller_gateway
from django_pgbroker.operations.queues import apply_ageing, read_ageing, store_ageing

_SNOOZE_SECONDS = 60


def set_queue_in_background(
    queue: str, *, ageing_seconds: int, actor: Acting, reason: str | None, source: str
) -> VerbReport:
    """Like ``set_queue()``, but return at once. The setting and the job are committed together."""
    seconds, requester = read_ageing(ageing_seconds), read_actor(actor, source, reason)
    with performing(SET_QUEUE, requester, None, f"change queue {queue!r}", queue=queue) as run:
        store_ageing(queue, seconds, requester, None)
        arguments = {"queue": queue, "ageing_seconds": seconds, "actor": requester.name, "reason": requester.reason}
        return run_in_background(REORDER_JOB_TYPE, arguments, SET_QUEUE, requester, run.gateway)


def reorder_in_background(
    *, queue: str, ageing_seconds: int, actor: str, reason: str | None, using: str, ctx: Any
) -> dict[str, int]:
    """Reorder by the queue's current setting, so overlapping changes end in the order of the last."""
    moved = 0

    def report(count: int) -> None:
        nonlocal moved
        moved += count
        ctx.progress(moved, None, "reordered")
        ctx.raise_if_stopped()

    with committing(using):
        result = apply_ageing(queue, ageing_seconds, read_actor(actor, "ui", reason), using, report)
        # A pass is never complete inside a transaction, such as that of a TestCase.
        if not (result.is_complete or open_caller_gateway(using).is_in_transaction):
            raise Snooze(_SNOOZE_SECONDS)
    return {"reordered": moved}
