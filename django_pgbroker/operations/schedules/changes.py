"""The steps that actions on schedules share: locking, permission checks, rescheduling and auditing."""

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

from django.db import DatabaseError, IntegrityError, InterfaceError

from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.errors import InvalidSchedule, ScheduleNotFound
from django_pgbroker.domain.schedules.spec import ScheduleSpec, read_stored
from django_pgbroker.domain.validation import describe_time
from django_pgbroker.operations.actions.permissions import require
from django_pgbroker.operations.actions.runner import ActionRun
from django_pgbroker.operations.actors import Actor, ActorLike, read_actor
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.schedules.lookup import alias_for_schedule, resolve_schedule
from django_pgbroker.operations.schedules.occurrences import find_queues
from django_pgbroker.runtime.names import insert_for_tenant
from django_pgbroker.runtime.schedule_secrets import encrypt_definition, is_same_definition, redact_definition
from django_pgbroker.store.errors import BrokerDatabaseError, find_constraint, wrap_database_error
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.schedules import definitions as store
from django_pgbroker.store.schedules.definitions import FoundSchedule, NewSchedule

#: The maximum wait for the lock on a schedule.
LOCK_TIMEOUT_MILLISECONDS = 3_000


@contextmanager
def locking_schedule(  # noqa: PLR0917
    action: Action,
    schedule: int | str,
    actor: ActorLike,
    reason: str | None,
    source: str,
    tenant: str | None,
    using: str | None,
) -> Iterator[tuple[ActionRun, FoundSchedule]]:
    """Find a schedule, check the permission, and lock it for the block in a transaction or savepoint.

    Arguments and exceptions are the same as for ``edit_schedule()``.
    """
    requester = read_actor(actor, source, reason)
    require(requester, action)
    with wrapping_errors(action):
        gateway = open_caller_gateway(alias_for_schedule(schedule, tenant, using))
    with wrapping_errors(action), gateway.all_or_nothing(LOCK_TIMEOUT_MILLISECONDS):
        found = resolve_schedule(gateway, schedule, tenant)
        require_for_queues(requester, action, found.tenant, find_queues_of(found))
        locked = store.lock_schedule(gateway, found.id)
        if locked is None:
            raise ScheduleNotFound(f"Schedule {found.name!r} was deleted by another transaction.")
        yield ActionRun(action, requester, gateway), locked


@contextmanager
def holding_definition(
    action: Action, schedule_id: int, *, actor: ActorLike, reason: str | None, source: str
) -> Iterator[Any]:
    """Lock a schedule for the block, and yield its definition. The block can compare it with a page, and then act."""
    with locking_schedule(action, schedule_id, actor, reason, source, None, None) as (_, locked):
        yield json.loads(locked.definition)


@contextmanager
def wrapping_errors(action: Action) -> Iterator[None]:
    """Convert database errors to a ``BrokerDatabaseError`` that names the action.

    The ``IntegrityError`` for a duplicate name is left to the caller, which knows the name.
    """
    try:
        yield
    except BrokerDatabaseError:
        raise
    except (DatabaseError, InterfaceError) as error:
        if isinstance(error, IntegrityError) and find_constraint(error) == "schedule_name_key":
            raise
        raise wrap_database_error(error, f"perform the action {action.name}") from error


def require_next_run(spec: ScheduleSpec, now: datetime) -> datetime:
    """Return the first occurrence after ``now``, or raise ``InvalidSchedule`` if there is none."""
    found = spec.recurrence.next_after(now)
    if found is None:
        field = "at" if spec.recurrence.at is not None else "end"
        raise InvalidSchedule(
            field,
            "The schedule would never run because it has no occurrences after the current time "
            f"({describe_time(now)}).",
        )
    return found


def write_definition(spec: ScheduleSpec, tenant: str) -> str:
    """Return a definition as stored JSON, with its sensitive arguments encrypted."""
    return json.dumps(encrypt_definition(spec.as_json(), tenant), ensure_ascii=False)


def find_queues_of(found: FoundSchedule) -> frozenset[str]:
    """Return the queues of a stored schedule's jobs, or an empty set if its definition is invalid."""
    try:
        return find_queues(read_stored(found.definition), found.tenant)
    except InvalidSchedule:
        return frozenset()


def replace_definition(
    run: ActionRun,
    locked: FoundSchedule,
    spec: ScheduleSpec,
    plan: Callable[[ScheduleSpec, datetime], datetime | None] = require_next_run,
) -> bool:
    """Replace the definition of a locked schedule, and return whether it differed.

    If the run times change, ``plan`` computes the next one.
    """
    former = json.loads(locked.definition)
    new_definition = spec.as_json()
    if is_same_definition(former, new_definition, locked.tenant):
        return False
    counts_from, next_run_at = locked.counts_from, locked.next_run_at
    if not _has_same_times(locked, spec):
        counts_from, next_run_at = locked.now, plan(spec, locked.now)
    store.change_schedule(run.gateway, locked.id, write_definition(spec, locked.tenant), counts_from, next_run_at)
    audit_change(run, locked, {"definition": former}, {"definition": new_definition})
    return True


def audit_change(
    run: ActionRun, schedule: FoundSchedule, before: Mapping[str, Any], after: Mapping[str, Any], count: int = 1
) -> None:
    """Write an audit entry for a schedule, with its sensitive arguments redacted."""
    target = {"schedule": schedule.id, "name": schedule.name}
    before, after = (
        {key: redact_definition(value) if key == "definition" else value for key, value in each.items()}
        for each in (before, after)
    )
    run.audit(target, before, after, count=count, tenant_id=schedule.tenant_id)


def _has_same_times(locked: FoundSchedule, spec: ScheduleSpec) -> bool:
    """Return whether the new definition has the same run times, so that a due occurrence stays due."""
    try:
        former = read_stored(locked.definition).recurrence
    except InvalidSchedule:
        return False
    # Jitter delays the jobs but doesn't change the times of the occurrences.
    return replace(former, jitter=timedelta(0)) == replace(spec.recurrence, jitter=timedelta(0))


def require_for_queues(requester: Actor, action: Action, tenant: str, queues: frozenset[str]) -> None:
    """Raise ``NotPermitted`` unless the actor may perform the action for this tenant and in each of the queues."""
    require(requester, action, tenant=tenant)
    for queue in sorted(queues):
        require(requester, action, queue=queue, tenant=tenant)


def add_schedule(run: ActionRun, new: NewSchedule) -> int:
    """Store a schedule with its audit entry, and return its ID.

    Raises:
        EnqueueConflict: The tenant was created after this transaction took its snapshot.
    """
    schedule_id, tenant_id = insert_for_tenant(run.gateway, new.tenant, lambda: store.create_schedule(run.gateway, new))
    after = {"definition": redact_definition(json.loads(new.definition)), "is_enabled": new.is_enabled}
    run.audit({"schedule": schedule_id, "name": new.name}, after=after, tenant_id=tenant_id)
    return schedule_id


def read_clock(gateway: CallerGateway) -> datetime:
    """Return the database's current time."""
    now: datetime = gateway.fetch("read_clock")[0][0]
    return now
