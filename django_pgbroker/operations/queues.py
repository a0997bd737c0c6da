"""The public actions on queues: pause, resume and change the ageing."""

from collections.abc import Callable
from datetime import UTC, datetime
from typing import NamedTuple

from django.db import DatabaseError, InterfaceError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain import actions
from django_pgbroker.domain.action import Action
from django_pgbroker.domain.errors import InvalidOption, UnknownQueue
from django_pgbroker.domain.names import check_queue_name, suggest
from django_pgbroker.domain.options import Instant, Moment, read_moment, read_whole
from django_pgbroker.domain.plain import plain
from django_pgbroker.domain.queue_settings import MAX_AGEING_SECONDS
from django_pgbroker.operations.action_runner import ActionRun, performing
from django_pgbroker.operations.actors import Acting, Actor, read_actor
from django_pgbroker.operations.databases import alias_for_queue, open_caller_gateway
from django_pgbroker.operations.reordering import Reordering, reorder_queue
from django_pgbroker.runtime.announcer import announce_on_commit
from django_pgbroker.store import pause
from django_pgbroker.store.errors import wrap_database_error
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.names import find_queue_names
from django_pgbroker.store.queue_order import set_queue_ageing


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
    actor: Acting,
    reason: str | None = None,
    until: Moment | None = None,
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
        until: When to resume, as a timedelta or seconds from now, or an aware datetime. The queue resumes within ten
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

    def change(gateway: CallerGateway, requester: Actor) -> bool:
        return pause.pause_queue(gateway, queue, requester.name, requester.source, requester.reason, end)

    return _change(actions.PAUSE_QUEUE, change, queue, read_actor(actor, source, reason), using)


def resume_queue(
    queue: str, *, actor: Acting, reason: str | None = None, source: str = "code", using: str | None = None
) -> bool:
    """Resume a paused queue and return whether anything changed.

    Arguments and exceptions are the same as for `pause_queue()`, except for `until`.
    """
    queue = plain(queue)

    def change(gateway: CallerGateway, requester: Actor) -> bool:
        return pause.resume_queue(gateway, queue, requester.name, requester.source, requester.reason)

    is_changed = _change(actions.RESUME_QUEUE, change, queue, read_actor(actor, source, reason), using)
    if is_changed:
        _announce(queue, using)
    return is_changed


def set_queue(
    queue: str,
    *,
    ageing_seconds: int,
    actor: Acting,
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

    def change(gateway: CallerGateway, requester: Actor) -> bool:
        return set_queue_ageing(gateway, queue, seconds, requester.name, requester.source, requester.reason)

    return _change(actions.SET_QUEUE, change, queue, requester, using)


def apply_ageing(
    queue: str, seconds: int, requester: Actor, using: str | None, on_batch: Callable[[int], None] | None = None
) -> Reordering:
    """Reorder the existing jobs by the stored setting. ``seconds`` is only for the audit log."""
    gateway = open_caller_gateway(alias_for_queue(queue, using))
    try:
        moved, is_complete = reorder_queue(gateway, queue, on_batch)
        if moved:
            after = {"ageing_seconds": seconds, "reordered": moved}
            ActionRun(actions.SET_QUEUE, requester, gateway).audit({"queue": queue}, after=after, count=moved)
    except (DatabaseError, InterfaceError) as error:
        raise wrap_database_error(error, f"reorder the jobs in queue {queue!r}") from error
    if moved:
        _announce(queue, using)
    return Reordering(moved, is_complete)


def read_ageing(value: object) -> int:
    """Validate a queue's ageing in seconds, or raise ``InvalidOption``."""
    return read_whole("ageing_seconds", value, 0, MAX_AGEING_SECONDS)


def _change(
    action: Action, change: Callable[[CallerGateway, Actor], bool], queue: str, requester: Actor, using: str | None
) -> bool:
    queue = check_queue_name(queue)
    with performing(action, requester, using, f"change queue {queue!r}", queue=queue) as run:
        is_changed = change(run.gateway, requester)
        if not is_changed and queue not in (names := find_queue_names(run.gateway)):
            raise UnknownQueue(f"Unknown queue {queue!r}. {suggest(queue, names)}".rstrip())
    return is_changed


def _read_end(until: Moment | None) -> Instant:
    end = read_moment("until", until)
    if end.seconds == 0 or (end.at is not None and end.at <= datetime.now(UTC)):
        raise InvalidOption(f"until must be in the future, got {until}. Omit it to pause indefinitely.")
    return end


def _announce(queue: str, using: str | None) -> None:
    settings = get_settings()
    if settings.listen:
        announce_on_commit(alias_for_queue(queue, using), queue)
