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
    """Quarantine a job type, so that none of its jobs start until you release it.

    Running jobs continue. Jobs that workers have claimed but not started are released without using an attempt. You can
    still enqueue new jobs.

    Args:
        name: The name of the job type. It does not need to be registered in this process.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        using: The database alias. Defaults to the `DATABASE` setting.

    Returns:
        `False` if the job type was already quarantined, otherwise `True`.

    Raises:
        UnknownJobType: The job type does not exist in the database.
        InvalidOption: An argument is invalid.
        NotPermitted: The user does not have permission for this action.
        BrokerDatabaseError: A database error occurred. Nothing was changed.
    """
    return _decide_type(verbs.QUARANTINE_TYPE, name, read_actor(actor, source, reason), using)


def release_job_type(
    name: str, *, actor: Acting, reason: str | None = None, source: str = "code", using: str | None = None
) -> bool:
    """Release a job type from quarantine and return whether anything changed.

    The first 1,000 parked jobs become pending immediately, and a maintenance task releases the rest. Arguments and
    exceptions are the same as for `quarantine_job_type()`.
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
    """Quarantine an error group, so that jobs that fail with this error are parked instead of retried.

    Jobs whose attempts are exhausted still become dead letters. Retries that are already scheduled still run.

    Args:
        fingerprint: The error group's fingerprint, as 16 hexadecimal digits or an integer.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        using: The database alias. Defaults to the `DATABASE` setting.

    Returns:
        `False` if the group was already quarantined, otherwise `True`.

    Raises:
        ErrorGroupNotFound: No error group has this fingerprint. New errors take a few seconds to appear.
        InvalidOption: An argument is invalid.
        NotPermitted: The user does not have permission for this action.
        BrokerDatabaseError: A database error occurred. Nothing was changed.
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
    """Release an error group from quarantine and retry the jobs parked because of it.

    This includes jobs that were quarantined for crashing their workers. One call releases up to 100,000 jobs, so call
    it again if there are more. Arguments and exceptions are the same as for `quarantine_error()`.

    Returns:
        `True` if the group was quarantined or any jobs were released.
    """
    return _decide_error(verbs.RELEASE_ERROR, fingerprint, read_actor(actor, source, reason), using)


def _decide_type(verb: Verb, name: str, acting: Actor, using: str | None) -> bool:
    check_job_type_name(name)

    def decide(gateway: CallerGateway) -> bool:
        rows = {each: hold_job_type(gateway, each) for each in _list_names(name)}
        if rows[name] is None:
            known = find_type_names(gateway)
            raise UnknownJobType(f"Job type {name!r} does not exist in the database. {suggest(name, known)}".rstrip())
        changes = [_change_type(gateway, verb, each, held, acting) for each, held in rows.items() if held is not None]
        return any(changes)

    return _carry_out(verb, decide, acting, using, f"change the quarantine of job type {name!r}")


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
                f"Error group {write_fingerprint(number)} does not exist. New errors take a few seconds to appear."
            )
        is_changed = held.is_quarantined is not wanted
        if is_changed:
            set_error_quarantine(gateway, number, is_quarantined=wanted, actor=acting.name, reason=acting.reason)
        woken = 0 if wanted else _wake(gateway, -number, _MOST_WOKEN)
        if is_changed or woken:
            target = {"error": write_fingerprint(number), "class": held.error_class}
            _audit(gateway, verb, target, acting, held.reason, {"jobs": woken} if woken else {})
        return is_changed or woken > 0

    return _carry_out(verb, decide, acting, using, f"change the quarantine of error group {write_fingerprint(number)}")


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
