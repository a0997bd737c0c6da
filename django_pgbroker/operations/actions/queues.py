"""Pause and resume queues, and change their ageing (how quickly waiting jobs gain priority).

A change of ageing reorders the existing jobs in batches. The admin leaves that to a background job.
"""

import time
from collections.abc import Callable
from typing import Any, NamedTuple

from django_pgbroker.domain import actions
from django_pgbroker.domain.action_report import ActionReport
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import SET_QUEUE
from django_pgbroker.domain.directives import Snooze
from django_pgbroker.domain.errors import InvalidOption, UnknownQueue
from django_pgbroker.domain.names import REORDER_JOB_TYPE, check_queue_name, suggest
from django_pgbroker.domain.queue_settings import MAX_AGEING_SECONDS
from django_pgbroker.domain.validation import ProjectTime, TimeOrDuration, TimeSpec, plain, read_integer, read_time_spec
from django_pgbroker.operations.actions.background import run_in_background
from django_pgbroker.operations.actions.runner import ActionRun, performing
from django_pgbroker.operations.actors import Actor, ActorLike, read_actor
from django_pgbroker.operations.databases import alias_for_queue, committing, open_caller_gateway
from django_pgbroker.runtime.db.notifier import notify_each_on_commit
from django_pgbroker.store import queues
from django_pgbroker.store.errors import wrapping_database_errors
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.names import find_queue_names
from django_pgbroker.store.queues import find_job_writers, reorder_jobs, set_queue_ageing

#: The number of jobs that one statement scans, which takes about ten milliseconds.
_REORDER_BATCH = 5_000

#: How long each pass first waits for transactions that may have used the old ageing. The first pass handles most jobs,
#: and most of those transactions have ended by the time it finishes.
_PASS_WAIT_SECONDS = (0.0, 10.0, 1.0)

_POLL_SECONDS = 0.1
#: How long the background job waits before it repeats an incomplete reordering.
_SNOOZE_SECONDS = 60


class Reordering(NamedTuple):
    """The number of jobs that moved, and whether all jobs are certain to be in the new order."""

    moved: int
    is_complete: bool


def reorder_queue(gateway: CallerGateway, queue: str, on_batch: Callable[[int], None] | None = None) -> Reordering:
    """Reorder all jobs of a queue. Outside a transaction, each batch is committed, and it is safe to repeat.

    Locked rows are skipped, and a transaction that enqueued with the old ageing can commit late. Passes are therefore
    repeated until one starts after all those transactions have ended and finds no locked rows. Inside the caller's
    transaction, other sessions still use the old ageing, so there is one pass and it is never complete.

    ``on_batch`` receives the number of jobs that each batch moved. It can raise an exception to stop.
    """
    if gateway.is_in_transaction:
        moved, _ = _run_pass(gateway, queue, on_batch)
        return Reordering(moved, is_complete=False)
    writers, total = find_job_writers(gateway), 0
    for seconds in _PASS_WAIT_SECONDS:
        writers = _wait_for(gateway, writers, seconds)
        moved, remaining = _run_pass(gateway, queue, on_batch)
        total += moved
        if not (writers or remaining):
            return Reordering(total, is_complete=True)
        if remaining:
            writers |= find_job_writers(gateway)
    return Reordering(total, is_complete=False)


def _wait_for(gateway: CallerGateway, writers: frozenset[str], seconds: float) -> frozenset[str]:
    """Wait up to ``seconds`` for the transactions to end, and return those that are still open."""
    until = time.monotonic() + seconds
    while writers and (writers := writers & find_job_writers(gateway)) and time.monotonic() < until:
        time.sleep(_POLL_SECONDS)
    return writers


def _run_pass(gateway: CallerGateway, queue: str, on_batch: Callable[[int], None] | None) -> tuple[int, int]:
    """Scan all live jobs once. Return the number that moved, and the number that are still out of order."""
    moved = remaining = 0
    last_id: int | None = 0
    while last_id is not None:
        batch = reorder_jobs(gateway, queue, last_id, _REORDER_BATCH)
        moved += batch.moved
        remaining += batch.misplaced - batch.moved
        last_id = batch.last_id
        if on_batch:
            on_batch(batch.moved)
    return moved, remaining


class QueueChange(NamedTuple):
    """The result of `set_queue()`.

    Attributes:
        is_changed: Whether the setting changed.
        reordered: The number of jobs that were reordered.
        is_complete: Whether all jobs are in the new order. If not, call `set_queue()` again later with the same value.
    """

    is_changed: bool
    reordered: int
    is_complete: bool


def pause_queue(
    queue: str,
    *,
    actor: ActorLike,
    reason: str | None = None,
    until: TimeOrDuration | None = None,
    source: str = "code",
    using: str | None = None,
) -> bool:
    """Pause a queue, so that workers stop starting its jobs within a second of the commit.

    Running jobs continue, and waiting jobs can still expire. Pausing a paused queue replaces both its `reason` and its
    `until`.

    Args:
        queue: The name of the queue.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to show with the queue and record in the audit log, up to 200 characters.
        until: When to resume, as a timedelta or seconds from now, or a datetime. The queue resumes within ten
            seconds of that time. By default, it stays paused until you resume it.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        using: The database alias. Defaults to the queue's database.

    Returns:
        `False` if the queue was already paused with these values, otherwise `True`.

    Raises:
        UnknownQueue: The queue does not exist.
        InvalidOption: An argument is invalid, or `until` is not in the future.
        NotPermitted: The user does not have permission for this action.
        BrokerDatabaseError: A database error occurred. Nothing was changed.

    Examples:
        ```python
        pause_queue("emails", actor="ops", reason="Mail server maintenance", until=timedelta(hours=1))
        ```
    """
    queue, end = plain(queue), _read_end(until)

    def change(run: ActionRun) -> bool:
        return queues.pause_queue(run.gateway, queue, run.actor.name, run.actor.source, run.actor.reason, end)

    return _change(actions.PAUSE_QUEUE, change, queue, read_actor(actor, source, reason), using)


def resume_queue(
    queue: str, *, actor: ActorLike, reason: str | None = None, source: str = "code", using: str | None = None
) -> bool:
    """Resume a paused queue and return whether anything changed.

    Arguments and exceptions are the same as for `pause_queue()`, except for `until`.
    """
    queue = plain(queue)

    def change(run: ActionRun) -> bool:
        return queues.resume_queue(run.gateway, queue, run.actor.name, run.actor.source, run.actor.reason)

    is_changed = _change(actions.RESUME_QUEUE, change, queue, read_actor(actor, source, reason), using)
    if is_changed:
        notify_each_on_commit(open_caller_gateway(alias_for_queue(queue, using)), [queue])
    return is_changed


def set_queue(
    queue: str,
    *,
    ageing_seconds: int,
    actor: ActorLike,
    reason: str | None = None,
    source: str = "code",
    using: str | None = None,
) -> QueueChange:
    """Change how quickly waiting jobs gain priority in a queue, and reorder its jobs.

    The setting is committed first, then existing jobs are reordered in batches. If this is interrupted, call it again
    with the same value. Inside a transaction, nothing is committed separately, and jobs that others enqueue before your
    commit keep the old order.

    Args:
        queue: The name of the queue.
        ageing_seconds: The waiting time that counts as one priority point, from 0 to 1,000,000. With 0, priorities are
            ignored and the oldest job runs first.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        using: The database alias. Defaults to the queue's database.

    Raises:
        UnknownQueue: The queue does not exist.
        InvalidOption: An argument is invalid.
        NotPermitted: The user does not have permission for this action.
        BrokerDatabaseError: A database error occurred. Batches that were already committed stay changed.
    """
    queue, seconds = plain(queue), read_ageing(ageing_seconds)
    requester = read_actor(actor, source, reason)
    is_changed = store_ageing(queue, seconds, requester, using)
    return QueueChange(is_changed, *apply_ageing(queue, seconds, requester, using))


def store_ageing(queue: str, seconds: int, requester: Actor, using: str | None) -> bool:
    """Change the setting for new jobs, and return whether it was different."""

    def change(run: ActionRun) -> bool:
        return set_queue_ageing(run.gateway, queue, seconds, run.actor.name, run.actor.source, run.actor.reason)

    return _change(actions.SET_QUEUE, change, queue, requester, using)


def apply_ageing(
    queue: str, seconds: int, requester: Actor, using: str | None, on_batch: Callable[[int], None] | None = None
) -> Reordering:
    """Reorder the existing jobs by the stored setting. ``seconds`` is only for the audit log."""
    gateway = open_caller_gateway(alias_for_queue(queue, using))
    with wrapping_database_errors(f"reorder the jobs in queue {queue!r}"):
        moved, is_complete = reorder_queue(gateway, queue, on_batch)
        if moved:
            after = {"ageing_seconds": seconds, "reordered": moved}
            ActionRun(actions.SET_QUEUE, requester, gateway).audit({"queue": queue}, after=after, count=moved)
    if moved:
        notify_each_on_commit(gateway, [queue])
    return Reordering(moved, is_complete)


def read_ageing(value: object) -> int:
    """Validate a queue's ageing in seconds, or raise ``InvalidOption``."""
    return read_integer("ageing_seconds", value, 0, MAX_AGEING_SECONDS)


def _change(
    action: Action, change: Callable[[ActionRun], bool], queue: str, requester: Actor, using: str | None
) -> bool:
    queue = check_queue_name(queue)
    with performing(action, requester, using, f"change queue {queue!r}", queue=queue) as run:
        is_changed = change(run)
        if not is_changed and queue not in (names := find_queue_names(run.gateway)):
            raise UnknownQueue(f"Unknown queue {queue!r}. {suggest(queue, names)}".rstrip())
    return is_changed


def _read_end(until: TimeOrDuration | None) -> TimeSpec:
    end = read_time_spec("until", until)
    if end.seconds == 0 or (end.at is not None and end.at <= ProjectTime.now()):
        raise InvalidOption(f"until must be in the future, got {until}. Omit it to pause indefinitely.")
    return end


def set_queue_in_background(
    queue: str, *, ageing_seconds: int, actor: ActorLike, reason: str | None, source: str
) -> ActionReport:
    """Like ``set_queue()``, but return at once. The setting and the job are committed together."""
    seconds, requester = read_ageing(ageing_seconds), read_actor(actor, source, reason)
    with performing(SET_QUEUE, requester, None, f"change queue {queue!r}", queue=queue) as run:
        store_ageing(queue, seconds, requester, None)
        arguments = {"queue": queue, "ageing_seconds": seconds, "actor": requester.name, "reason": requester.reason}
        return run_in_background(REORDER_JOB_TYPE, arguments, SET_QUEUE, requester, run.gateway)


def reorder_in_background(
    *, queue: str, ageing_seconds: int, actor: str, reason: str | None, using: str, ctx: Any
) -> dict[str, int]:
    """Handle the built-in reorder job. It uses the queue's current setting, so the last of several changes wins."""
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
