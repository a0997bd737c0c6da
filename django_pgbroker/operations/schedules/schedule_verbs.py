"""Create, edit, enable, disable and delete schedules, audited and by permission. For code, commands and the admin."""

import json
from collections.abc import Mapping
from typing import Any

from django.db import IntegrityError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain import verbs
from django_pgbroker.domain.errors import InvalidOption, ScheduleExists, VerbRefused, show_value
from django_pgbroker.domain.names import DEFAULT_TENANT, check_tenant_name
from django_pgbroker.domain.schedules.schedule_spec import read_schedule, read_schedule_name, read_stored
from django_pgbroker.domain.schedules.schedule_words import describe_owner
from django_pgbroker.operations.actors import Acting, read_actor
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.schedules.occurrences import check_target
from django_pgbroker.operations.schedules.schedule_changes import (
    LOCK_TIMEOUT_MILLISECONDS,
    add_schedule,
    changing,
    note_change,
    plan_next,
    read_clock,
    replace_definition,
    require_for,
    wrapping_errors,
    write_definition,
)
from django_pgbroker.store.schedules import schedule_changes as store
from django_pgbroker.store.schedules.schedule_changes import NewSchedule


def create_schedule(
    name: str,
    definition: Mapping[str, Any],
    *,
    actor: Acting,
    is_enabled: bool = True,
    reason: str | None = None,
    source: str = "code",
    tenant: str | None = None,
    using: str | None = None,
) -> int:
    """Store a schedule. Its first occurrence is the first one after now.

    Args:
        name: given once within the tenant, up to 200 characters.
        definition: what runs, when, and by which policies, by name: ``{"job": "shop.report", "cron": "0 7 * * *",
            "tz": "Europe/Berlin"}``; docs/reference/schedules.md lists the words.
        actor: a user, whose permissions are checked, or a trusted name for the audit.
        is_enabled: whether its occurrences are made; else it rests until it is enabled.
        reason: why, up to 200 characters.
        source: where the wish came from: ``code``, ``command``, ``ui`` or ``duty``.
        tenant: whose it is, and whose jobs it makes; by default the default tenant.
        using: alias of the database; by default ``PGBROKER["DATABASE"]``.

    Returns:
        Its id.

    Raises:
        InvalidSchedule: the definition says what cannot be; the error names the word. Or it would never run.
        UnknownJobType, UnknownQueue, InvalidArguments, InvalidPayload, PayloadTooLarge: its jobs could not be enqueued.
        InvalidOption, InvalidName: a name, tenant, actor, reason or source that cannot be.
        ScheduleExists: the tenant has a schedule of this name.
        NotPermitted: the user may not do this.
        EnqueueConflict: a concurrent transaction is in the way; run the caller's transaction again.
        BrokerDatabaseError: the database refused; nothing is stored.
    """
    named = read_schedule_name(name)
    owner = DEFAULT_TENANT if tenant is None else check_tenant_name(tenant)
    acting = read_actor(actor, source, reason)
    if not isinstance(is_enabled, bool):
        raise InvalidOption(f"is_enabled must be True or False, not {show_value(is_enabled)}")
    spec = read_schedule(definition)
    require_for(acting, verbs.CREATE_SCHEDULE, owner, check_target(spec, owner, named))
    gateway = open_caller_gateway(using or get_settings().database)
    try:
        with wrapping_errors(verbs.CREATE_SCHEDULE), gateway.all_or_nothing(LOCK_TIMEOUT_MILLISECONDS):
            now = read_clock(gateway)
            first = plan_next(spec, now)
            new = NewSchedule(owner, named, write_definition(spec), is_enabled, None, acting.name, now, first)
            return add_schedule(gateway, new, acting, verbs.CREATE_SCHEDULE)
    except IntegrityError as error:
        raise ScheduleExists(
            f"tenant {owner!r} has a schedule {named!r} already. Choose another name, or edit that one"
        ) from error


def edit_schedule(
    schedule: int | str,
    definition: Mapping[str, Any],
    *,
    actor: Acting,
    reason: str | None = None,
    source: str = "code",
    tenant: str | None = None,
    using: str | None = None,
) -> bool:
    """Give a schedule another definition, in place of the whole former one.

    Where the new one is due at other instants, it counts from now, and nothing of the past runs because of it. Else
    what is due stays due. Its last run and its counters stay.

    Args:
        schedule: its id, or its name; ``#7`` is always the id.
        definition, actor, reason, source, using: as for ``create_schedule``.
        tenant: whose, where several tenants have a schedule of this name.

    Returns:
        Whether anything changed; False when it says the same already, and then nothing is audited.

    Raises:
        ScheduleNotFound: there is no such schedule.
        VerbRefused: it is declared in code; edit it there.
        InvalidSchedule, UnknownJobType, UnknownQueue, InvalidArguments, InvalidPayload, PayloadTooLarge, InvalidOption,
            InvalidName, NotPermitted, BrokerDatabaseError: as for ``create_schedule``.
    """
    spec = read_schedule(definition)
    verb = verbs.EDIT_SCHEDULE
    with changing(verb, schedule, actor, reason, source, tenant, using) as (gateway, acting, held):
        if held.owner is not None:
            raise VerbRefused(
                f"schedule {held.name!r} is declared in {describe_owner(held.owner)}: "
                "edit it there; it may be disabled here"
            )
        require_for(acting, verb, held.tenant, check_target(spec, held.tenant, held.name))
        return replace_definition(gateway, held, spec, acting, verb)


def enable_schedule(
    schedule: int | str,
    *,
    actor: Acting,
    reason: str | None = None,
    source: str = "code",
    tenant: str | None = None,
    using: str | None = None,
) -> bool:
    """Have a disabled schedule run again, from now on: nothing that it would have done meanwhile is made up for.

    Arguments are those of ``edit_schedule``.

    Returns:
        Whether anything changed; False when it was enabled already, and then nothing is audited.

    Raises:
        VerbRefused: the code that declared it does not any more.
        InvalidSchedule: it would never run; edit it.
        ScheduleNotFound, InvalidOption, InvalidName, NotPermitted, BrokerDatabaseError: as for ``edit_schedule``.
    """
    with changing(verbs.ENABLE_SCHEDULE, schedule, actor, reason, source, tenant, using) as (gateway, acting, held):
        if held.removed_at is not None:
            raise VerbRefused(
                f"schedule {held.name!r} is not declared any more in the code of {held.owner!r}: declare it again, or "
                "create one under another name"
            )
        if held.is_enabled:
            return False
        next_run_at = plan_next(read_stored(held.definition), held.now)
        store.enable_schedule(gateway, held.id, held.now, next_run_at)
        note_change(gateway, verbs.ENABLE_SCHEDULE, held, acting, {"is_enabled": False}, {"is_enabled": True})
        return True


def disable_schedule(
    schedule: int | str,
    *,
    actor: Acting,
    reason: str | None = None,
    source: str = "code",
    tenant: str | None = None,
    using: str | None = None,
) -> bool:
    """Have a schedule rest until it is enabled, also one that code declares. What it has made stays.

    Arguments are those of ``edit_schedule``.

    Returns:
        Whether anything changed; False when it was disabled already: the first reason stays.

    Raises:
        ScheduleNotFound, InvalidOption, InvalidName, NotPermitted, BrokerDatabaseError: as for ``edit_schedule``.
    """
    with changing(verbs.DISABLE_SCHEDULE, schedule, actor, reason, source, tenant, using) as (gateway, acting, held):
        if not held.is_enabled:
            return False
        store.disable_schedule(gateway, held.id, acting.name, acting.reason)
        note_change(gateway, verbs.DISABLE_SCHEDULE, held, acting, {"is_enabled": True}, {"is_enabled": False})
        return True


def delete_schedule(
    schedule: int | str,
    *,
    actor: Acting,
    reason: str | None = None,
    source: str = "code",
    tenant: str | None = None,
    using: str | None = None,
) -> None:
    """Forget a schedule, and in time its occurrences. Their jobs and run groups stay.

    Arguments are those of ``edit_schedule``.

    Raises:
        VerbRefused: it is declared in code, and would be there again after the next sync: take it out of the code, or
            disable it.
        ScheduleNotFound, InvalidOption, InvalidName, NotPermitted, BrokerDatabaseError: as for ``edit_schedule``.
    """
    with changing(verbs.DELETE_SCHEDULE, schedule, actor, reason, source, tenant, using) as (gateway, acting, held):
        if held.owner is not None and held.removed_at is None:
            raise VerbRefused(
                f"schedule {held.name!r} is declared in {describe_owner(held.owner)}: "
                "take it out there first, or disable it"
            )
        store.delete_schedule(gateway, held.id)
        note_change(gateway, verbs.DELETE_SCHEDULE, held, acting, {"definition": json.loads(held.definition)}, {})
