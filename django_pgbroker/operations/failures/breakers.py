"""Open and close circuit breakers manually."""

from collections.abc import Iterable

from django_pgbroker.domain import actions
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.errors import InvalidOption, UnknownBreaker, show_value
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.validation import plain
from django_pgbroker.operations.actions.runner import ActionRun, performing
from django_pgbroker.operations.actors import Actor, ActorLike, read_actor
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.notifier import notify_breakers_on_commit, notify_each_on_commit
from django_pgbroker.store.failures.breakers import LockedBreaker, change_breaker, find_breaker_names, lock_breaker
from django_pgbroker.store.failures.suspended_jobs import wake_suspended_jobs
from django_pgbroker.store.gateway import CallerGateway

MAX_NAME_LENGTH = 220

#: The number of jobs that closing a breaker wakes immediately. A maintenance task wakes the rest.
_BATCH = 1_000


def open_breaker(
    name: str, *, actor: ActorLike, reason: str | None = None, source: str = "code", using: str | None = None
) -> bool:
    """Open a circuit breaker and keep it open, without trial jobs, until you close it.

    Running jobs continue. Jobs that workers have claimed but not started are released without using an attempt.

    Args:
        name: The breaker's name: `type:<job type>`, `queue:<queue>` or `resource:<resource>`.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        using: The database alias. Defaults to the `DATABASE` setting.

    Returns:
        `False` if the breaker was already held open, otherwise `True`.

    Raises:
        UnknownBreaker: No circuit breaker has this name.
        InvalidOption: An argument is invalid.
        NotPermitted: The user does not have permission for this action.
        BrokerDatabaseError: A database error occurred. Nothing was changed.
    """
    return _set_state(actions.OPEN_BREAKER, name, read_actor(actor, source, reason), using)


def close_breaker(
    name: str, *, actor: ActorLike, reason: str | None = None, source: str = "code", using: str | None = None
) -> bool:
    """Close a circuit breaker, reset its counts and return whether anything changed.

    The first 1,000 held jobs become pending immediately, and a maintenance task releases the rest. Arguments and
    exceptions are the same as for `open_breaker()`.
    """
    return _set_state(actions.CLOSE_BREAKER, name, read_actor(actor, source, reason), using)


def _set_state(action: Action, name: object, requester: Actor, using: str | None) -> bool:
    name = plain(name)
    if not isinstance(name, str) or not 0 < len(name) <= MAX_NAME_LENGTH or not name.isprintable():
        raise InvalidOption(
            "A circuit breaker name must have the form 'type:NAME', 'queue:NAME' or 'resource:NAME', got "
            f"{show_value(name)}."
        )
    queue = name.removeprefix("queue:") if name.startswith("queue:") else None
    with performing(action, requester, using, f"change circuit breaker {name!r}", queue=queue) as run:
        names = _list_names(name)
        rows = {each: locked for each in sorted(names) if (locked := lock_breaker(run.gateway, each))}
        if not rows:
            raise UnknownBreaker(describe_unknown_breaker(name, find_breaker_names(run.gateway)))
        if action is actions.OPEN_BREAKER and names[0] in rows:
            rows = {names[0]: rows[names[0]]}  # It also covers the aliases.
        changes = [_change(run, each, locked, queue) for each, locked in rows.items()]
        return any(changes)


def _list_names(name: str) -> list[str]:
    """Return the current name of a breaker, followed by those that it had under the aliases of its job type."""
    kind, _, job_type = name.partition(":")
    return [f"type:{each}" for each in registry.names_of(job_type)] if kind == "type" and job_type else [name]


def _change(run: ActionRun, name: str, locked: LockedBreaker, queue: str | None) -> bool:
    gateway = run.gateway
    target = BreakerState.OPEN if run.action is actions.OPEN_BREAKER else BreakerState.CLOSED
    if locked.state is target and (target is BreakerState.CLOSED or locked.is_held_open):
        return False
    change_breaker(gateway, locked.id, locked.state, target, reason=run.actor.reason, actor=run.actor.name)
    run.audit({"breaker": name}, {"state": locked.state.label}, {"state": target.label})
    if target is BreakerState.CLOSED:
        _wake(gateway, locked, queue)
    notify_breakers_on_commit(gateway)
    return True


def _wake(gateway: CallerGateway, locked: LockedBreaker, queue: str | None) -> None:
    woken = wake_suspended_jobs(gateway, [-type_id for type_id in locked.job_type_ids], _BATCH)
    notify_each_on_commit(gateway, [each.queue for each in woken] + ([queue] if queue else []))


def describe_unknown_breaker(name: str, known: Iterable[str]) -> str:
    """Return the error message for a name that is not among the ``known`` breakers."""
    names = list(known)
    message = f"Unknown circuit breaker {name!r}. {suggest(name, names)}".rstrip()
    return (
        message
        if names
        else f"{message} No circuit breakers are declared. Declare one with @job(breaker=CircuitBreaker(...)) or in "
        "PGBROKER['QUEUES']."
    )
