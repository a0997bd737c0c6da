"""Send control commands to workers: drain, stop, resize, and pause or resume a queue.

A command is stored in the worker's row, and the worker applies it at its next heartbeat.
"""

from collections.abc import Callable
from dataclasses import asdict, replace

from django_pgbroker.domain import actions
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.errors import QueueNotServed, WorkerNotFound
from django_pgbroker.domain.names import check_queue_name, suggest
from django_pgbroker.domain.validation import MAX_ID, read_integer
from django_pgbroker.domain.worker_status import WorkerStatus
from django_pgbroker.operations.actions.runner import performing
from django_pgbroker.operations.actors import Actor, ActorLike, read_actor
from django_pgbroker.store.workers import WorkerControls, lock_worker, set_worker_controls


def drain_worker(
    worker_id: int, *, actor: ActorLike, reason: str | None = None, source: str = "code", using: str | None = None
) -> bool:
    """Ask a worker to finish its running jobs, release the ones it has not started, and exit.

    The worker receives the command with its next heartbeat. If you call this in a transaction, keep it short. The
    worker's heartbeats are not recorded until the transaction ends.

    Args:
        worker_id: The worker's ID, as shown by `pgbroker_workers list`.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        using: The database alias. Defaults to the `DATABASE` setting.

    Returns:
        `False` if the worker was already asked to drain, otherwise `True`.

    Raises:
        WorkerNotFound: The worker does not exist, has stopped or is lost.
        InvalidOption: An argument is invalid.
        NotPermitted: The user does not have permission for this action.
        BrokerDatabaseError: A database error occurred. Nothing was changed.
    """
    requester = read_actor(actor, source, reason)
    return _send_command(
        actions.DRAIN_WORKER, worker_id, lambda current: replace(current, drain=True), requester, using
    )


def stop_worker(
    worker_id: int, *, actor: ActorLike, reason: str | None = None, source: str = "code", using: str | None = None
) -> bool:
    """Ask a worker to exit without waiting for its jobs, and return whether anything changed.

    Running jobs are interrupted and run again on another worker without using an attempt. Arguments and exceptions are
    the same as for `drain_worker()`.
    """
    requester = read_actor(actor, source, reason)
    return _send_command(actions.STOP_WORKER, worker_id, lambda current: replace(current, stop=True), requester, using)


def resize_worker(
    worker_id: int,
    concurrency: int,
    *,
    actor: ActorLike,
    reason: str | None = None,
    source: str = "code",
    using: str | None = None,
) -> bool:
    """Change a worker's concurrency until it restarts, and return whether anything changed.

    This sets the number of threads. If the worker has no threads, it sets the number of async tasks, or else the number
    of child processes. Running jobs always finish. Each additional thread or process may need a database connection,
    and the connection limit is not checked again. Exceptions are the same as for `drain_worker()`.

    Args:
        worker_id: The worker's ID, as shown by `pgbroker_workers list`.
        concurrency: The number of jobs to run at once, from 1 to 10,000. A worker never runs more than 1,000 threads or
            64 child processes.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        using: The database alias. Defaults to the `DATABASE` setting.
    """
    size = read_integer("concurrency", concurrency, 1, actions.MAX_CONCURRENCY)
    requester = read_actor(actor, source, reason)

    def change(current: WorkerControls) -> WorkerControls:
        return replace(current, ordered_concurrency=size)

    return _send_command(actions.RESIZE_WORKER, worker_id, change, requester, using)


def pause_queue_on_worker(
    worker_id: int,
    queue: str,
    *,
    actor: ActorLike,
    reason: str | None = None,
    source: str = "code",
    using: str | None = None,
) -> bool:
    """Pause a queue on one worker until you resume it or the worker restarts, and return whether anything changed.

    Running jobs finish, and claimed jobs that have not started are released. Other workers are not affected.

    Args:
        worker_id: The worker's ID, as shown by `pgbroker_workers list`.
        queue: The name of a queue that the worker serves.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        using: The database alias. Defaults to the `DATABASE` setting.

    Raises:
        QueueNotServed: The worker does not serve this queue. See `drain_worker()` for other exceptions.
    """
    queue = check_queue_name(queue)

    def change(current: WorkerControls) -> WorkerControls:
        return replace(_require_served(current, queue), paused_queues=tuple(sorted({*current.paused_queues, queue})))

    return _send_command(
        actions.PAUSE_ON_WORKER, worker_id, change, read_actor(actor, source, reason), using, queue=queue
    )


def resume_queue_on_worker(
    worker_id: int,
    queue: str,
    *,
    actor: ActorLike,
    reason: str | None = None,
    source: str = "code",
    using: str | None = None,
) -> bool:
    """Resume a queue on one worker and return whether anything changed.

    Arguments and exceptions are the same as for `pause_queue_on_worker()`.
    """
    queue = check_queue_name(queue)

    def change(current: WorkerControls) -> WorkerControls:
        return replace(_require_served(current, queue), paused_queues=tuple(sorted({*current.paused_queues} - {queue})))

    return _send_command(
        actions.RESUME_ON_WORKER, worker_id, change, read_actor(actor, source, reason), using, queue=queue
    )


def _send_command(
    action: Action,
    worker_id: int,
    change: Callable[[WorkerControls], WorkerControls],
    requester: Actor,
    using: str | None,
    *,
    queue: str | None = None,
) -> bool:
    worker_id = read_integer("worker_id", worker_id, 1, MAX_ID)
    with performing(action, requester, using, f"send a control command to worker {worker_id}", queue=queue) as run:
        current = _require_running(lock_worker(run.gateway, worker_id), worker_id)
        updated = change(current)
        if updated == current:
            return False
        set_worker_controls(run.gateway, worker_id, updated)
        before, after = asdict(current), asdict(updated)
        changed = [key for key in before if before[key] != after[key]]
        target = {"worker": worker_id, "name": current.name}
        run.audit(target, {key: before[key] for key in changed}, {key: after[key] for key in changed})
    return True


def _require_running(current: WorkerControls | None, worker_id: int) -> WorkerControls:
    remedy = "A worker gets a new ID each time it starts. Run 'manage.py pgbroker_workers list' to see running workers."
    if current is None:
        raise WorkerNotFound(f"Worker {worker_id} does not exist. {remedy}")
    if current.end is not None:
        is_lost = current.end == WorkerStatus.LOST
        status = "is lost: it has stopped sending heartbeats" if is_lost else f"has stopped ({current.end})"
        raise WorkerNotFound(f"Worker {worker_id} ({current.name}) {status}. Nothing was changed. {remedy}")
    return current


def _require_served(current: WorkerControls, queue: str) -> WorkerControls:
    if queue not in current.queues:
        raise QueueNotServed(
            f"Worker {current.name!r} does not serve queue {queue!r}. It serves "
            f"{', '.join(sorted(current.queues))}. {suggest(queue, current.queues)}".rstrip()
        )
    return current
