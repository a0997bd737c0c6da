"""Quarantine: have the jobs of a type, or after an error, wait until somebody has looked. Audited and by permission."""

from collections.abc import Callable
from typing import Any

from django.db import DatabaseError, InterfaceError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain import verbs
from django_pgbroker.domain.errors import ErrorGroupNotFound, UnknownJobType
from django_pgbroker.domain.failures.fingerprint import read_fingerprint, write_fingerprint
from django_pgbroker.domain.names import check_job_type_name, suggest
from django_pgbroker.domain.verbs import Verb
from django_pgbroker.operations.actors import Acting, Actor, read_actor
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.permissions import require
from django_pgbroker.registry import registry
from django_pgbroker.runtime.announcer import announce_on_commit
from django_pgbroker.runtime.gates_news import announce_gates_on_commit
from django_pgbroker.store.audit import write_audit
from django_pgbroker.store.errors import wrap_database_error
from django_pgbroker.store.failures.barred_jobs import wake_barred_jobs
from django_pgbroker.store.failures.quarantine import (
    HeldType,
    find_type_names,
    hold_error_group,
    hold_job_type,
    set_error_quarantine,
    set_type_quarantine,
)
from django_pgbroker.store.gateway import CallerGateway

#: Jobs that are pending again with one statement.
_BATCH = 1_000

#: A release wakes so many jobs of an error by itself.
_MOST_WOKEN = 100_000


def quarantine_job_type(
    name: str, *, actor: Acting, reason: str | None = None, source: str = "code", using: str | None = None
) -> bool:
    """Have the jobs of a type wait until it is released: from the commit on no worker claims one.

    Those that run go on; those that workers have claimed ahead go back at no cost. New jobs can be enqueued and wait.

    Args:
        name: of the job type, whether a worker knows it or not.
        actor: a user, whose permissions are checked, or a trusted name for the audit.
        reason: why, up to 200 characters.
        source: where the wish came from: ``code``, ``command``, ``ui`` or ``duty``.
        using: alias of the database; by default ``PGBROKER["DATABASE"]``.

    Returns:
        Whether anything changed; False when it was quarantined already, and then nothing is audited.

    Raises:
        UnknownJobType: no job of such a type was ever enqueued, and no worker has had it.
        InvalidOption: an actor, reason or source that cannot be shown.
        NotPermitted: the user may not do this.
        BrokerDatabaseError: the database refused; nothing has changed.
    """
    return _decide_type(verbs.QUARANTINE_TYPE, name, read_actor(actor, source, reason), using)


def release_job_type(
    name: str, *, actor: Acting, reason: str | None = None, source: str = "code", using: str | None = None
) -> bool:
    """Let the jobs of a type run again: the first thousand that wait are pending at once, a duty brings the others.

    Arguments, answer and errors are those of ``quarantine_job_type``.
    """
    return _decide_type(verbs.RELEASE_TYPE, name, read_actor(actor, source, reason), using)


def quarantine_error(
    fingerprint: int | str,
    *,
    actor: Acting,
    reason: str | None = None,
    source: str = "code",
    using: str | None = None,
) -> bool:
    """Have jobs wait that would be tried again after an error of this kind, until it is released.

    Jobs whose attempts are spent become dead letters as ever; what waits for its next attempt already goes on.

    Args:
        fingerprint: of the kind of error, as a number or as its 16 hexadecimal digits.
        actor, reason, source, using: as for ``quarantine_job_type``.

    Returns:
        Whether anything changed.

    Raises:
        ErrorGroupNotFound: no such error has been seen; a duty takes new ones in within some seconds.
        InvalidOption: it can be no fingerprint, or words that cannot be shown.
        NotPermitted: the user may not do this.
        BrokerDatabaseError: the database refused; nothing has changed.
    """
    return _decide_error(verbs.QUARANTINE_ERROR, fingerprint, read_actor(actor, source, reason), using)


def release_error(
    fingerprint: int | str,
    *,
    actor: Acting,
    reason: str | None = None,
    source: str = "code",
    using: str | None = None,
) -> bool:
    """Let jobs be tried again that wait because of this kind of error, those that killed their workers too.

    Up to 100,000 are pending at the end; call it again for more. Arguments and errors are those of
    ``quarantine_error``.

    Returns:
        Whether anything changed: the error was quarantined, or jobs waited because of it.
    """
    return _decide_error(verbs.RELEASE_ERROR, fingerprint, read_actor(actor, source, reason), using)


def _decide_type(verb: Verb, name: str, acting: Actor, using: str | None) -> bool:
    check_job_type_name(name)

    def decide(gateway: CallerGateway) -> bool:
        rows = {each: hold_job_type(gateway, each) for each in _list_names(name)}
        if rows[name] is None:
            known = find_type_names(gateway)
            raise UnknownJobType(f"the database knows no job type {name!r}. {suggest(name, known)}".rstrip())
        changes = [_change_type(gateway, verb, each, held, acting) for each, held in rows.items() if held is not None]
        return any(changes)

    return _carry_out(verb, decide, acting, using, f"change the quarantine of the job type {name!r}")


def _list_names(name: str) -> list[str]:
    """All names of one job type: jobs that were stored under a former one run the same handler."""
    job_type = registry.find(name)
    return sorted({name} if job_type is None else {name, job_type.name, *job_type.aliases})


def _change_type(gateway: CallerGateway, verb: Verb, name: str, held: HeldType, acting: Actor) -> bool:
    wanted = verb is verbs.QUARANTINE_TYPE
    if held.is_quarantined is wanted:
        return False
    set_type_quarantine(gateway, held.id, is_quarantined=wanted, actor=acting.name, reason=acting.reason)
    _audit(gateway, verb, {"job_type": name}, acting, held.reason)
    if not wanted:
        _wake(gateway, -held.id, _BATCH)
    return True


def _decide_error(verb: Verb, fingerprint: int | str, acting: Actor, using: str | None) -> bool:
    number = read_fingerprint(fingerprint)
    wanted = verb is verbs.QUARANTINE_ERROR

    def decide(gateway: CallerGateway) -> bool:
        held = hold_error_group(gateway, number)
        if held is None:
            raise ErrorGroupNotFound(
                f"no error with the fingerprint {write_fingerprint(number)} has been seen; one that has just happened "
                "is there within some seconds"
            )
        is_changed = held.is_quarantined is not wanted
        if is_changed:
            set_error_quarantine(gateway, number, is_quarantined=wanted, actor=acting.name, reason=acting.reason)
        woken = 0 if wanted else _wake(gateway, -number, _MOST_WOKEN)
        if is_changed or woken:
            target = {"error": write_fingerprint(number), "class": held.error_class}
            _audit(gateway, verb, target, acting, held.reason, {"jobs": woken} if woken else {})
        return is_changed or woken > 0

    return _carry_out(verb, decide, acting, using, f"change the quarantine of the error {write_fingerprint(number)}")


def _carry_out(
    verb: Verb, decide: Callable[[CallerGateway], bool], acting: Actor, using: str | None, what: str
) -> bool:
    require(acting, verb)
    gateway = open_caller_gateway(using or get_settings().database)
    try:
        with gateway.all_or_nothing():
            is_changed = decide(gateway)
            if is_changed:
                announce_gates_on_commit(gateway.alias, gateway.connection)
    except (DatabaseError, InterfaceError) as error:
        raise wrap_database_error(error, what) from error
    return is_changed


def _wake(gateway: CallerGateway, key: int, most: int) -> int:
    """Have jobs pending again that were parked on this key, and their workers hear of it; how many."""
    total = 0
    while total < most:
        woken = wake_barred_jobs(gateway, [key], _BATCH)
        if get_settings().listen:
            for each in woken:
                announce_on_commit(gateway.alias, each.queue, gateway.connection)
        count = sum(each.jobs for each in woken)
        total += count
        if count < _BATCH:
            break
    return total


def _audit(  # noqa: PLR0917
    gateway: CallerGateway,
    verb: Verb,
    target: dict[str, Any],
    acting: Actor,
    former_reason: str | None,
    more: dict[str, Any] | None = None,
) -> None:
    is_quarantined = verb in (verbs.QUARANTINE_TYPE, verbs.QUARANTINE_ERROR)
    former: dict[str, Any] = {} if is_quarantined else {"quarantine_reason": former_reason}
    write_audit(
        gateway,
        actor=acting.name,
        source=acting.source,
        action=verb.name,
        target=target,
        reason=acting.reason,
        before={"is_quarantined": not is_quarantined, **former},
        after={"is_quarantined": is_quarantined, **(more or {})},
    )
