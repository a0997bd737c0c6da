"""Open and close circuit breakers by hand, audited and by permission."""

from collections.abc import Iterable

from django.db import DatabaseError, InterfaceError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain import verbs
from django_pgbroker.domain.errors import InvalidOption, UnknownBreaker, show_value
from django_pgbroker.domain.failures.breaker_states import BreakerState
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.verbs import Verb
from django_pgbroker.operations.actors import Acting, Actor, read_actor
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.permissions import require
from django_pgbroker.runtime.announcer import announce_on_commit
from django_pgbroker.runtime.gates_news import announce_gates_on_commit
from django_pgbroker.store.audit import write_audit
from django_pgbroker.store.errors import wrap_database_error
from django_pgbroker.store.failures.barred_jobs import wake_barred_jobs
from django_pgbroker.store.failures.breakers import HeldBreaker, change_breaker, find_breaker_names, hold_breaker
from django_pgbroker.store.gateway import CallerGateway

LONGEST_NAME = 220

#: Jobs that are pending again with the close itself; a duty brings the others.
_BATCH = 1_000


def open_breaker(
    name: str, *, actor: Acting, reason: str | None = None, source: str = "code", using: str | None = None
) -> bool:
    """Hold back what a breaker guards until somebody closes it: it lets no job through on trial.

    Running jobs go on; those that workers have claimed ahead go back at no cost.

    Args:
        name: ``type:<job type>``, ``queue:<queue>`` or ``resource:<resource>``.
        actor: a user, whose permissions are checked, or a trusted name for the audit.
        reason: why, up to 200 characters.
        source: where the wish came from: ``code``, ``command``, ``ui`` or ``duty``.
        using: alias of the database; by default ``PGBROKER["DATABASE"]``.

    Returns:
        Whether anything changed; False when it was held open by hand already, and then nothing is audited.

    Raises:
        UnknownBreaker: no code has declared such a breaker.
        InvalidOption: words that cannot be shown.
        NotPermitted: the user may not do this.
        BrokerDatabaseError: the database refused; nothing has changed.
    """
    return _steer(verbs.OPEN_BREAKER, name, read_actor(actor, source, reason), using)


def close_breaker(
    name: str, *, actor: Acting, reason: str | None = None, source: str = "code", using: str | None = None
) -> bool:
    """Let everything through that a breaker held back; it has counted nothing then.

    The first thousand jobs that wait are pending at once, a duty brings the others. Arguments, answer and errors are
    those of ``open_breaker``.
    """
    return _steer(verbs.CLOSE_BREAKER, name, read_actor(actor, source, reason), using)


def _steer(verb: Verb, name: object, acting: Actor, using: str | None) -> bool:
    if not isinstance(name, str) or not 0 < len(name) <= LONGEST_NAME or not name.isprintable():
        raise InvalidOption(f"a breaker is called type:…, queue:… or resource:…, not {show_value(name)}")
    queue = name.removeprefix("queue:") if name.startswith("queue:") else None
    require(acting, verb, queue=queue)
    gateway = open_caller_gateway(using or get_settings().database)
    try:
        with gateway.all_or_nothing():
            held = hold_breaker(gateway, name)
            if held is None:
                raise UnknownBreaker(refuse_breaker(name, find_breaker_names(gateway)))
            target = BreakerState.OPEN if verb is verbs.OPEN_BREAKER else BreakerState.CLOSED
            if held.state is target and (target is BreakerState.CLOSED or held.is_held_open):
                return False
            _change(gateway, verb, name, held, target, acting)
            if target is BreakerState.CLOSED:
                _wake(gateway, held, queue)
            announce_gates_on_commit(gateway.alias, gateway.connection)
    except (DatabaseError, InterfaceError) as error:
        raise wrap_database_error(error, f"change the breaker {name!r}") from error
    return True


def _change(  # noqa: PLR0917
    gateway: CallerGateway, verb: Verb, name: str, held: HeldBreaker, target: BreakerState, acting: Actor
) -> None:
    change_breaker(gateway, held.id, held.state, target, reason=acting.reason, actor=acting.name)
    write_audit(
        gateway,
        actor=acting.name,
        source=acting.source,
        action=verb.name,
        target={"breaker": name},
        reason=acting.reason,
        before={"state": held.state.label},
        after={"state": target.label},
    )


def _wake(gateway: CallerGateway, held: HeldBreaker, queue: str | None) -> None:
    woken = wake_barred_jobs(gateway, [-type_id for type_id in held.job_type_ids], _BATCH)
    if get_settings().listen:
        for name in [each.queue for each in woken] + ([queue] if queue else []):
            announce_on_commit(gateway.alias, name, gateway.connection)


def refuse_breaker(name: str, known: Iterable[str]) -> str:
    """What to say of a name that no breaker has.

    Args:
        name: that was given.
        known: the names there are.
    """
    names = list(known)
    way = f"there is no breaker {name!r}. {suggest(name, names)}".rstrip()
    return way if names else f"{way} None is declared: see @job(breaker=CircuitBreaker(…)) and PGBROKER['QUEUES']"
