"""Quarantine and release job types and error groups. Quarantined jobs are parked until an operator releases them."""

from functools import partial
from typing import Any

from django_pgbroker.domain import actions
from django_pgbroker.domain.action_report import ActionReport
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.errors import ErrorGroupNotFound, UnknownJobType
from django_pgbroker.domain.names import RELEASE_JOB_TYPE, check_job_type_name, suggest
from django_pgbroker.domain.validation import read_fingerprint, write_fingerprint
from django_pgbroker.operations.actions.background import run_in_background
from django_pgbroker.operations.actions.runner import ActionRun, performing
from django_pgbroker.operations.actors import Actor, ActorLike, read_actor
from django_pgbroker.operations.databases import committing, on_each_database, open_caller_gateway
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.notifier import notify_breakers_on_commit, notify_each_on_commit
from django_pgbroker.runtime.declarations import declare_late_types
from django_pgbroker.store.failures.quarantine import (
    LockedJobType,
    find_type_names,
    lock_error_group,
    lock_job_type,
    set_error_quarantine,
    set_type_quarantine,
)
from django_pgbroker.store.failures.suspended_jobs import wake_suspended_jobs
from django_pgbroker.store.gateway import CallerGateway

#: The number of jobs that one statement wakes.
_BATCH = 1_000

#: The maximum number of jobs that one ``release_error()`` call wakes.
_MAX_WOKEN = 100_000


def quarantine_job_type(
    name: str, *, actor: ActorLike, reason: str | None = None, source: str = "code", using: str | None = None
) -> bool:
    """Quarantine a job type, so that none of its jobs start until you release it.

    Running jobs continue. Jobs that workers have claimed but not started are released without using an attempt. You can
    still enqueue new jobs.

    Args:
        name: The name of the job type. It does not need to be registered in this process.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        using: The database alias. Defaults to all databases that store jobs.

    Returns:
        `False` if the job type was already quarantined, otherwise `True`.

    Raises:
        UnknownJobType: The job type does not exist in the database.
        InvalidOption: An argument is invalid.
        NotPermitted: The user does not have permission for this action.
        BrokerDatabaseError: A database error occurred. Nothing was changed.
    """
    return any(
        on_each_database(
            using, partial(_perform_on_type, actions.QUARANTINE_TYPE, name, read_actor(actor, source, reason))
        )
    )


def release_job_type(
    name: str, *, actor: ActorLike, reason: str | None = None, source: str = "code", using: str | None = None
) -> bool:
    """Release a job type from quarantine and return whether anything changed.

    The first 1,000 parked jobs become pending immediately, and a maintenance task releases the rest. Arguments and
    exceptions are the same as for `quarantine_job_type()`.
    """
    return any(
        on_each_database(
            using, partial(_perform_on_type, actions.RELEASE_TYPE, name, read_actor(actor, source, reason))
        )
    )


def quarantine_error(
    fingerprint: int | str,
    *,
    actor: ActorLike,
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
    return _perform_on_error(actions.QUARANTINE_ERROR, fingerprint, read_actor(actor, source, reason), using)


def release_error(
    fingerprint: int | str,
    *,
    actor: ActorLike,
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
    return _perform_on_error(actions.RELEASE_ERROR, fingerprint, read_actor(actor, source, reason), using)


def release_error_in_background(
    fingerprint: int | str, *, actor: ActorLike, reason: str | None, source: str
) -> bool | ActionReport:
    """Like ``release_error()``, but release one batch of jobs and leave the rest to a background job."""
    requester, number = read_actor(actor, source, reason), read_fingerprint(fingerprint)
    name = write_fingerprint(number)
    with performing(actions.RELEASE_ERROR, requester, None, f"release error group {name}") as run:
        is_changed, woken = _change_error(run, number, _BATCH)
        if woken < _BATCH:
            return is_changed
        return run_in_background(RELEASE_JOB_TYPE, {"fingerprint": name}, run.action, requester, run.gateway)


def release_in_background(*, fingerprint: str, using: str, ctx: Any) -> dict[str, int]:
    """Release an error group's parked jobs in batches. Stop if the group is quarantined again."""
    gateway, number, total = open_caller_gateway(using), read_fingerprint(fingerprint), 0
    with committing(using):
        while True:
            ctx.raise_if_stopped()
            with gateway.all_or_nothing(read_committed=True):
                locked = lock_error_group(gateway, number)
                woken = 0 if locked and locked.is_quarantined else _wake(gateway, -number, _BATCH)
            total += woken
            ctx.progress(total, None, actions.RELEASE_ERROR.done)
            if woken < _BATCH:
                return {"released": total}


def _perform_on_type(action: Action, name: str, requester: Actor, using: str | None) -> bool:
    name = check_job_type_name(name)
    with performing(action, requester, using, f"change the quarantine of job type {name!r}") as run:
        declare_late_types(run.gateway)
        # Jobs stored under an alias run the same handler.
        rows = {each: lock_job_type(run.gateway, each) for each in sorted(registry.names_of(name))}
        if rows[name] is None:
            known = find_type_names(run.gateway)
            raise UnknownJobType(f"Job type {name!r} does not exist in the database. {suggest(name, known)}".rstrip())
        changes = [_change_type(run, each, locked) for each, locked in rows.items() if locked is not None]
        return any(changes)


def _change_type(run: ActionRun, name: str, locked: LockedJobType) -> bool:
    quarantines = run.action is actions.QUARANTINE_TYPE
    if locked.is_quarantined is quarantines:
        return False
    set_type_quarantine(
        run.gateway, locked.id, is_quarantined=quarantines, actor=run.actor.name, reason=run.actor.reason
    )
    if not quarantines:
        _wake(run.gateway, -locked.id, _BATCH)
    _audit_and_notify(run, {"job_type": name}, locked.reason)
    return True


def _perform_on_error(action: Action, fingerprint: int | str, requester: Actor, using: str | None) -> bool:
    number = read_fingerprint(fingerprint)
    with performing(
        action, requester, using, f"change the quarantine of error group {write_fingerprint(number)}"
    ) as run:
        return _change_error(run, number, _MAX_WOKEN)[0]


def _change_error(run: ActionRun, number: int, max_woken: int) -> tuple[bool, int]:
    """Return whether anything changed, and the number of jobs that were released."""
    name, quarantines = write_fingerprint(number), run.action is actions.QUARANTINE_ERROR
    locked = lock_error_group(run.gateway, number)
    if locked is None:
        raise ErrorGroupNotFound(f"Error group {name} does not exist. New errors take a few seconds to appear.")
    is_changed = locked.is_quarantined is not quarantines
    if is_changed:
        set_error_quarantine(
            run.gateway, number, is_quarantined=quarantines, actor=run.actor.name, reason=run.actor.reason
        )
    woken = 0 if quarantines else _wake(run.gateway, -number, max_woken)
    if is_changed or woken:
        _audit_and_notify(run, {"error": name, "class": locked.error_class}, locked.reason, woken)
    return is_changed or woken > 0, woken


def _wake(gateway: CallerGateway, key: int, limit: int) -> int:
    """Wake the jobs that are parked on ``key``, notify their workers, and return the number of jobs."""
    total = 0
    while total < limit:
        woken = wake_suspended_jobs(gateway, [key], _BATCH)
        notify_each_on_commit(gateway, (each.queue for each in woken))
        count = sum(each.jobs for each in woken)
        total += count
        if count < _BATCH:
            break
    return total


def _audit_and_notify(run: ActionRun, target: dict[str, Any], former_reason: str | None, woken: int = 0) -> None:
    if run.action in (actions.QUARANTINE_TYPE, actions.QUARANTINE_ERROR):
        run.audit(target, {"is_quarantined": False}, {"is_quarantined": True})
    else:
        after: dict[str, Any] = {"is_quarantined": False, **({"jobs": woken} if woken else {})}
        run.audit(target, {"is_quarantined": True, "quarantine_reason": former_reason}, after)
    notify_breakers_on_commit(run.gateway)
