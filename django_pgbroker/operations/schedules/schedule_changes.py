"""What the actions on schedules have in common: hold one, see who may, plan it anew, write it down."""

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

from django.db import DatabaseError, IntegrityError, InterfaceError

from django_pgbroker.domain.action import Action
from django_pgbroker.domain.errors import InvalidSchedule, ScheduleNotFound
from django_pgbroker.domain.schedules.schedule_spec import ScheduleSpec, read_stored
from django_pgbroker.operations.action_runner import ActionRun
from django_pgbroker.operations.actors import Acting, Actor, read_actor
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.permissions import require
from django_pgbroker.operations.schedules.occurrences import find_queues
from django_pgbroker.operations.schedules.schedule_lookup import alias_for_schedule, resolve_schedule
from django_pgbroker.runtime.new_names import create_missing_tenant
from django_pgbroker.runtime.schedule_secrets import encrypt_definition, is_same_definition, redact_definition
from django_pgbroker.store.errors import BrokerDatabaseError, EnqueueConflict, find_constraint, wrap_database_error
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.schedules import schedule_changes as store
from django_pgbroker.store.schedules.schedule_changes import FoundSchedule, NewSchedule

#: A schedule that somebody holds for longer is left to them.
LOCK_TIMEOUT_MILLISECONDS = 3_000


@contextmanager
def changing(  # noqa: PLR0917
    action: Action,
    schedule: int | str,
    actor: Acting,
    reason: str | None,
    source: str,
    tenant: str | None,
    using: str | None,
) -> Iterator[tuple[CallerGateway, Actor, FoundSchedule]]:
    """Hold the schedule that is meant for the block, in a transaction of its own or the caller's.

    Args:
        action: what is done to it; the actor must be permitted to.
        schedule, actor, reason, source, tenant, using: as for ``edit_schedule``.

    Raises:
        ScheduleNotFound, InvalidOption, InvalidName, NotPermitted, BrokerDatabaseError: as for ``edit_schedule``.
    """
    acting = read_actor(actor, source, reason)
    require(acting, action)
    with wrapping_errors(action):
        gateway = open_caller_gateway(alias_for_schedule(schedule, tenant, using))
    with wrapping_errors(action), gateway.all_or_nothing(LOCK_TIMEOUT_MILLISECONDS):
        found = resolve_schedule(gateway, schedule, tenant)
        require_for(acting, action, found.tenant, find_queues_of(found))
        held = store.hold_schedule(gateway, found.id)
        if held is None:
            raise ScheduleNotFound(f"Schedule {found.name!r} was deleted by another transaction.")
        yield gateway, acting, held


@contextmanager
def wrapping_errors(action: Action) -> Iterator[None]:
    """Have errors of the database say what was tried; that a name is given already is left to who knows the name.

    Raises:
        BrokerDatabaseError: the database refused.
        django.db.IntegrityError: of ``schedule_name_key``.
    """
    try:
        yield
    except BrokerDatabaseError:
        raise
    except (DatabaseError, InterfaceError) as error:
        if isinstance(error, IntegrityError) and find_constraint(error) == "schedule_name_key":
            raise
        raise wrap_database_error(error, f"perform the action {action.name}") from error


def plan_next(spec: ScheduleSpec, now: datetime) -> datetime:
    """The first occurrence after now.

    Raises:
        InvalidSchedule: there is none.
    """
    found = spec.recurrence.next_after(now)
    if found is None:
        field = "at" if spec.recurrence.at is not None else "end"
        raise InvalidSchedule(
            field,
            "The schedule would never run because it has no occurrences after the current time "
            f"({now:%Y-%m-%d %H:%M:%S} UTC).",
        )
    return found


def write_definition(spec: ScheduleSpec, tenant: str) -> str:
    """A definition as the table keeps it."""
    return json.dumps(encrypt_definition(spec.as_json(), tenant), ensure_ascii=False)


def find_queues_of(found: FoundSchedule) -> frozenset[str]:
    """The queues of its jobs, as far as they can be told."""
    try:
        return find_queues(read_stored(found.definition), found.tenant)
    except InvalidSchedule:
        return frozenset()


def replace_definition(  # noqa: PLR0917
    gateway: CallerGateway,
    held: FoundSchedule,
    spec: ScheduleSpec,
    acting: Actor,
    action: Action,
    plan: Callable[[ScheduleSpec, datetime], datetime | None] = plan_next,
) -> bool:
    """Give a held schedule another definition; whether that says anything else.

    Args:
        gateway: the caller's, in the transaction that holds it.
        held: the schedule.
        spec: the definition.
        acting, action: for the audit.
        plan: what is due next by a definition, after an instant.

    Raises:
        InvalidSchedule: as ``plan`` does.
        django.db.DatabaseError: as the server answered.
    """
    former = json.loads(held.definition)
    wanted = spec.as_json()
    if is_same_definition(former, wanted, held.tenant):
        return False
    counts_from, next_run_at = held.counts_from, held.next_run_at
    if not _is_due_alike(held, spec):
        counts_from, next_run_at = held.now, plan(spec, held.now)
    store.change_schedule(gateway, held.id, write_definition(spec, held.tenant), counts_from, next_run_at)
    note_change(gateway, action, held, acting, {"definition": former}, {"definition": wanted})
    return True


def note_change(  # noqa: PLR0917
    gateway: CallerGateway,
    action: Action,
    schedule: FoundSchedule,
    acting: Actor,
    before: Mapping[str, Any],
    after: Mapping[str, Any],
    count: int = 1,
) -> None:
    """Write the audit.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    target = {"schedule": schedule.id, "name": schedule.name}
    before, after = (
        {key: redact_definition(value) if key == "definition" else value for key, value in each.items()}
        for each in (before, after)
    )
    ActionRun(action, acting, gateway).audit(target, before, after, count=count, tenant_id=schedule.tenant_id)


def _is_due_alike(held: FoundSchedule, spec: ScheduleSpec) -> bool:
    """Whether both are due at the same instants, so that what is due stays so."""
    try:
        former = read_stored(held.definition).recurrence
    except InvalidSchedule:
        return False
    # jitter moves the jobs, and not the instants
    return replace(former, jitter=timedelta(0)) == replace(spec.recurrence, jitter=timedelta(0))


def require_for(acting: Actor, action: Action, tenant: str, queues: frozenset[str]) -> None:
    """Go on only if the actor may do this to a tenant's schedule with jobs in these queues.

    Raises:
        NotPermitted: the actor may not.
    """
    require(acting, action, tenant=tenant)
    for queue in sorted(queues):
        require(acting, action, queue=queue, tenant=tenant)


def add_schedule(gateway: CallerGateway, new: NewSchedule, acting: Actor, action: Action) -> int:
    """Store a schedule with its audit, and answer its id.

    Raises:
        EnqueueConflict: its tenant has just been created, and is not seen.
        django.db.DatabaseError: as the server answered.
    """
    stored = store.create_schedule(gateway, new)
    if stored is None:
        create_missing_tenant(gateway, new.tenant)
        stored = store.create_schedule(gateway, new)
    if stored is None:
        raise EnqueueConflict(
            f"Tenant {new.tenant!r} was created after this transaction took its snapshot. Roll back and retry the "
            "transaction."
        )
    schedule_id, tenant_id = stored
    after = {"definition": redact_definition(json.loads(new.definition)), "is_enabled": new.is_enabled}
    ActionRun(action, acting, gateway).audit(
        {"schedule": schedule_id, "name": new.name}, after=after, tenant_id=tenant_id
    )
    return schedule_id


def read_clock(gateway: CallerGateway) -> datetime:
    """The database's time.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    now: datetime = gateway.fetch("read_clock")[0][0]
    return now
