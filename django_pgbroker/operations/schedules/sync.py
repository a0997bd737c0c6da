"""Sync the schedules declared in code to the database."""

import json
from collections.abc import Iterable, Sequence
from contextlib import nullcontext
from datetime import datetime

from django.db import DatabaseError, IntegrityError

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain import actions
from django_pgbroker.domain.errors import ConfigurationError, PgbrokerError
from django_pgbroker.domain.schedules.declared import DeclaredSchedule
from django_pgbroker.domain.schedules.spec import ScheduleSpec
from django_pgbroker.operations.actions.runner import ActionRun
from django_pgbroker.operations.actors import Actor, read_actor
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.schedules.changes import (
    LOCK_TIMEOUT_MILLISECONDS,
    add_schedule,
    audit_change,
    read_clock,
    replace_definition,
    wrapping_errors,
    write_definition,
)
from django_pgbroker.operations.schedules.occurrences import check_target, find_queues, require_local_queues
from django_pgbroker.operations.schedules.sync_report import SyncReport as SyncReport  # noqa: PLC0414
from django_pgbroker.operations.schedules.working_copy import WorkingCopy
from django_pgbroker.registry import registry
from django_pgbroker.store.errors import EnqueueConflict, is_lock_timeout
from django_pgbroker.store.schedules.definitions import (
    FoundSchedule,
    NewSchedule,
    lock_declared_schedules,
    restore_schedule,
)

#: The lock timeout for the rest of a sync after one wait has timed out.
_SHORT_LOCK_TIMEOUT_MILLISECONDS = 200


def list_declared(database: str | None = None) -> list[DeclaredSchedule]:
    """Return the schedules from ``@job`` and ``PGBROKER["SCHEDULES"]``, optionally only those for ``database``.

    Raises:
        ConfigurationError: A tenant has two schedules with the same name.
    """
    declared = [each for job_type in registry.all() for each in job_type.schedules]
    declared += get_settings().schedules
    known: dict[tuple[str, str], DeclaredSchedule] = {}
    for each in declared:
        other = known.setdefault((each.tenant, each.name), each)
        if other is not each:
            raise ConfigurationError(
                f"Schedule {each.name!r} is declared twice, in {other.place} and in {each.place}. Rename one of them."
            )
    if database is None or not get_settings().has_several_databases:
        return declared
    return [each for each in declared if _belongs_in(database, each)]


def _belongs_in(database: str, declared: DeclaredSchedule) -> bool:
    """Return whether a schedule belongs in a database.

    A schedule whose queue is unknown belongs in all of them, so that a sync refuses it instead of removing it.
    """
    queues = find_queues(declared.spec, declared.tenant)
    return not queues or any(get_settings().database_of(queue) == database for queue in queues)


def sync_schedules(*, using: str | None = None, source: str = "code") -> SyncReport:
    """Sync the schedules declared in code to the database, in one transaction.

    `migrate` calls this for you.

    It only changes schedules that belong to this project's `SCHEDULE_OWNER`, never ones created manually. Disabled
    schedules stay disabled. If a schedule's run times change, they apply from now on. A schedule that has ended can
    stay in your code.

    A schedule that another transaction locks for more than 3 seconds is left for the next sync. Schedules that cannot
    be synced are logged as warnings.

    Args:
        using: The database alias. By default, each database that stores jobs is synced in its own transaction.
        source: The origin to record in the audit log, `"code"` or `"command"`.

    Raises:
        ConfigurationError: Two schedules have the same name.
        EnqueueConflict: A concurrent transaction conflicts with this one. Retry your transaction.
        BrokerDatabaseError: A database error occurred. Nothing was changed.
    """
    settings = get_settings()
    requester, total = read_actor(settings.schedule_owner, source, None), SyncReport()
    for alias in [using] if using else settings.databases:
        for outcome, names in vars(_sync_database(alias, requester)).items():
            known = getattr(total, outcome)
            setattr(total, outcome, known | names if isinstance(names, dict) else known + names)
    return total


def sync_edits(*, using: str) -> SyncReport:
    """Create missing schedules, but change or remove only those that were edited in this working copy."""
    return _sync_database(using, read_actor(get_settings().schedule_owner, "code", None), only_edits=True)


def _sync_database(alias: str, requester: Actor, *, only_edits: bool = False) -> SyncReport:
    registry.require_all()
    declared, gateway = list_declared(alias), open_caller_gateway(alias)
    run = ActionRun(actions.SYNC_SCHEDULE, requester, gateway)
    working_copy = WorkingCopy(alias)
    edits = working_copy if only_edits else None
    report = _sync_skipping_locked(run, declared, edits) or _sync_skipping_locked(run, declared, edits)
    if report is None:
        raise EnqueueConflict(
            "A schedule with the same name was created after this transaction took its snapshot. Roll back and retry "
            "the transaction."
        )
    working_copy.remember(declared, report, is_worker=only_edits)
    for name, reason in report.refused.items():
        telemetry.warning("schedule.refused", f"Schedule {name!r} was not synced. {reason}", schedule=name)
    for name in report.held:
        telemetry.warning(
            "schedule.not_synced",
            f"Schedule {name!r} was not synced because another transaction is changing or creating it. The next sync "
            "will try again.",
            schedule=name,
            database=gateway.alias,
        )
    return report


def _sync_skipping_locked(
    run: ActionRun, declared: Sequence[DeclaredSchedule], edits: WorkingCopy | None
) -> SyncReport | None:
    """Sync all schedules. If a lock times out, try again and skip the locked ones."""
    try:
        return _sync_all(run, declared, edits, waits=True)
    except EnqueueConflict as error:
        if not is_lock_timeout(error):
            raise
    return _sync_all(run, declared, edits, waits=False)


def _sync_all(
    run: ActionRun, declared: Sequence[DeclaredSchedule], edits: WorkingCopy | None, *, waits: bool
) -> SyncReport | None:
    """Sync in one transaction. Roll back and return ``None`` if another transaction has just taken one of the names."""
    report = SyncReport()
    timeout = LOCK_TIMEOUT_MILLISECONDS if waits else _SHORT_LOCK_TIMEOUT_MILLISECONDS
    try:
        with wrapping_errors(run.action), run.gateway.all_or_nothing(timeout):
            names = {(each.tenant, each.name) for each in declared}
            found, busy = lock_declared_schedules(run.gateway, run.actor.name, names, waits=waits)
            by_key = {(each.tenant, each.name): each for each in found}
            report.held += sorted(name for _, name in busy)
            for each in declared:
                key = (each.tenant, each.name)
                former = [other for other in _list_former_keys(each) if other not in names]
                if any(other in busy for other in (key, *former)):
                    continue
                if edits and key in by_key and by_key[key].owner == run.actor.name and not edits.has_edited(each):
                    continue
                if key not in by_key and (old := next((other for other in former if other in by_key), None)):
                    by_key[key] = _rename(run, by_key.pop(old), each.name)
                _sync(run, each, by_key.get(key), report, waits=waits)
            undeclared = [key for key in by_key if key not in names and (not edits or edits.may_remove(key))]
            _remove(run, [by_key[key] for key in undeclared], report)
    except IntegrityError:
        return None
    return report


def _list_former_keys(declared: DeclaredSchedule) -> list[tuple[str, str]]:
    """Return the keys of a schedule that is named after its job type, under each of that type's names."""
    job_type = registry.find(declared.name)
    is_named_after = job_type is not None and declared in job_type.schedules
    return [(declared.tenant, name) for name in registry.names_of(declared.name)] if is_named_after else []


def _rename(run: ActionRun, found: FoundSchedule, name: str) -> FoundSchedule:
    run.gateway.execute("rename_schedule", {"id": found.id, "name": name})
    audit_change(run, found, {"name": found.name}, {"name": name})
    return found._replace(name=name)


def _sync(
    run: ActionRun, declared: DeclaredSchedule, found: FoundSchedule | None, report: SyncReport, *, waits: bool
) -> None:
    try:
        _check(declared, found, run.actor, run.gateway.alias)
        if found is None:
            # Use a savepoint only when a lock timeout is likely. A first sync can create hundreds of schedules.
            with nullcontext() if waits else run.gateway.all_or_nothing():
                _create(run, declared)
            report.created.append(declared.name)
        elif found.removed_at is not None:
            _restore(run, declared, found)
            report.restored.append(declared.name)
        elif replace_definition(run, found, declared.spec, _find_next):
            report.changed.append(declared.name)
        else:
            report.unchanged.append(declared.name)
    except (PgbrokerError, DatabaseError) as error:
        if is_lock_timeout(error) and not waits:
            report.held.append(declared.name)
        elif is_lock_timeout(error) or not isinstance(error, PgbrokerError):
            raise
        else:
            report.refused[declared.name] = f"{declared.place}: {error}"


def _find_next(spec: ScheduleSpec, now: datetime) -> datetime | None:
    """Return the next run time or ``None``. Code may keep declaring a schedule that has ended."""
    return spec.recurrence.next_after(now)


def _create(run: ActionRun, declared: DeclaredSchedule) -> None:
    now = read_clock(run.gateway)
    definition, next_run_at = write_definition(declared.spec, declared.tenant), _find_next(declared.spec, now)
    owner = run.actor.name
    new = NewSchedule(declared.tenant, declared.name, definition, True, owner, owner, now, next_run_at)
    add_schedule(run, new)


def _restore(run: ActionRun, declared: DeclaredSchedule, found: FoundSchedule) -> None:
    next_run_at = _find_next(declared.spec, found.now)
    restore_schedule(run.gateway, found.id, write_definition(declared.spec, declared.tenant), found.now, next_run_at)
    before = {"is_removed": True, "definition": json.loads(found.definition)}
    after = {"is_removed": False, "definition": declared.spec.as_json()}
    audit_change(run, found, before, after)


def _check(declared: DeclaredSchedule, found: FoundSchedule | None, requester: Actor, alias: str) -> None:
    if found is not None and found.owner != requester.name:
        ownership = "was created manually" if found.owner is None else f"is owned by {found.owner!r}"
        raise ConfigurationError(
            f"Tenant {declared.tenant!r} already has a schedule named {declared.name!r} that {ownership}. Rename this "
            "schedule or delete the existing one."
        )
    require_local_queues(check_target(declared.spec, declared.tenant, declared.name), alias)


def _remove(run: ActionRun, undeclared: Iterable[FoundSchedule], report: SyncReport) -> None:
    for each in undeclared:
        if each.removed_at is None:
            run.gateway.execute("remove_schedule", {"id": each.id})
            audit_change(run, each, {"is_removed": False}, {"is_removed": True})
            report.removed.append(each.name)
