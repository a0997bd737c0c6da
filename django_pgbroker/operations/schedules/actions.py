"""Create, edit, enable, disable and delete schedules."""

import json
from collections.abc import Mapping
from typing import Any

from django.db import IntegrityError

from django_pgbroker.domain import actions
from django_pgbroker.domain.errors import ActionRefused, InvalidOption, ScheduleExists, show_value
from django_pgbroker.domain.schedules.descriptions import describe_owner
from django_pgbroker.domain.schedules.spec import read_schedule, read_schedule_name, read_stored
from django_pgbroker.operations.actions.runner import ActionRun
from django_pgbroker.operations.actors import ActorLike, read_actor
from django_pgbroker.operations.databases import alias_for_queue, open_caller_gateway
from django_pgbroker.operations.schedules.changes import (
    LOCK_TIMEOUT_MILLISECONDS,
    add_schedule,
    audit_change,
    locking_schedule,
    read_clock,
    replace_definition,
    require_for_queues,
    require_next_run,
    wrapping_errors,
    write_definition,
)
from django_pgbroker.operations.schedules.occurrences import check_entered_target, require_local_queues
from django_pgbroker.runtime.names import create_missing_queues
from django_pgbroker.runtime.schedule_secrets import keep_definition_secrets
from django_pgbroker.store.schedules import definitions as store
from django_pgbroker.store.schedules.definitions import NewSchedule
from django_pgbroker.tenancy import require_tenant


def create_schedule(
    name: str,
    definition: Mapping[str, Any],
    *,
    actor: ActorLike,
    is_enabled: bool = True,
    reason: str | None = None,
    source: str = "code",
    tenant: str | None = None,
    using: str | None = None,
) -> int:
    """Create a schedule and return its ID. It first runs at its next occurrence after now.

    Args:
        name: A name that is unique within the tenant, up to 200 characters.
        definition: A dict with `job` or `run_group`, and one of `cron`, `every` and `at`. The schedule reference
            lists all keys.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        is_enabled: Whether the schedule starts enabled.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        tenant: The tenant that owns the schedule and its jobs. Defaults to the active tenant, then `"default"`.
        using: The database alias. Defaults to the schedule's database.

    Raises:
        InvalidSchedule: The definition is invalid, or the schedule would never run.
        ScheduleExists: The tenant already has a schedule with this name.
        InvalidOption: Another argument is invalid.
        NotPermitted: The user does not have permission for this action.
        PgbrokerError: The schedule's jobs could not be enqueued. See `enqueue()` for the specific exceptions.

    Examples:
        ```python
        create_schedule(
            "weekly-report",
            {"job": "shop.report", "arguments": {"days": 7}, "cron": "0 7 * * mon", "tz": "Europe/Berlin"},
            actor="ops",
        )
        ```
    """
    checked_name = read_schedule_name(name)
    owner = require_tenant(tenant)
    requester = read_actor(actor, source, reason)
    if not isinstance(is_enabled, bool):
        raise InvalidOption(f"is_enabled must be True or False, got {show_value(is_enabled)}.")
    spec = read_schedule(definition)
    queues = check_entered_target(spec, owner, checked_name, source=source)
    require_for_queues(requester, actions.CREATE_SCHEDULE, owner, queues)
    gateway = open_caller_gateway(alias_for_queue(min(queues, default=None), using))
    require_local_queues(queues, gateway.alias)
    try:
        with wrapping_errors(actions.CREATE_SCHEDULE), gateway.all_or_nothing(LOCK_TIMEOUT_MILLISECONDS):
            now = read_clock(gateway)
            first = require_next_run(spec, now)
            create_missing_queues(gateway, queues)
            new = NewSchedule(
                owner, checked_name, write_definition(spec, owner), is_enabled, None, requester.name, now, first
            )
            return add_schedule(ActionRun(actions.CREATE_SCHEDULE, requester, gateway), new)
    except IntegrityError as error:
        raise ScheduleExists(
            f"Tenant {owner!r} already has a schedule named {checked_name!r}. Choose another name or edit the existing "
            "schedule."
        ) from error


def edit_schedule(
    schedule: int | str,
    definition: Mapping[str, Any],
    *,
    actor: ActorLike,
    reason: str | None = None,
    source: str = "code",
    tenant: str | None = None,
    using: str | None = None,
) -> bool:
    """Replace a schedule's entire definition and return whether anything changed.

    If the run times change, they apply from now on and no past occurrences run. Otherwise, an occurrence that is due
    stays due. The schedule keeps its history and counters.

    Args:
        schedule: The schedule's ID or name. `"#7"` always means the ID 7.
        definition: The new definition, as for `create_schedule()`.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        tenant: The tenant, required if several tenants have a schedule with this name.
        using: The database alias. Defaults to the schedule's database.

    Raises:
        ScheduleNotFound: The schedule does not exist.
        ActionRefused: The schedule is declared in code and must be edited there.
        InvalidSchedule: The definition is invalid, or the schedule would never run.
        NotPermitted: The user does not have permission for this action.
        PgbrokerError: The schedule's jobs could not be enqueued. See `enqueue()` for the specific exceptions.
    """
    spec = read_schedule(definition)
    action = actions.EDIT_SCHEDULE
    with locking_schedule(action, schedule, actor, reason, source, tenant, using) as (run, locked):
        if locked.owner is not None:
            raise ActionRefused(
                f"Schedule {locked.name!r} is declared in {describe_owner(locked.owner)} and must be edited there. You "
                "can still disable it."
            )
        spec = read_schedule(keep_definition_secrets(spec.as_json(), json.loads(locked.definition)))
        queues = check_entered_target(spec, locked.tenant, locked.name, json.loads(locked.definition), source)
        require_for_queues(run.actor, action, locked.tenant, queues)
        require_local_queues(queues, run.gateway.alias)
        create_missing_queues(run.gateway, queues)
        return replace_definition(run, locked, spec)


def enable_schedule(
    schedule: int | str,
    *,
    actor: ActorLike,
    reason: str | None = None,
    source: str = "code",
    tenant: str | None = None,
    using: str | None = None,
) -> bool:
    """Enable a schedule and return whether anything changed.

    Occurrences from the time it was disabled do not run. Arguments are the same as for `edit_schedule()`, except for
    `definition`.

    Raises:
        ScheduleNotFound: The schedule does not exist.
        ActionRefused: The schedule has been removed from the code that declared it.
        InvalidSchedule: The schedule would never run.
        NotPermitted: The user does not have permission for this action.
    """
    with locking_schedule(actions.ENABLE_SCHEDULE, schedule, actor, reason, source, tenant, using) as (run, locked):
        if locked.removed_at is not None:
            raise ActionRefused(
                f"Schedule {locked.name!r} is no longer declared in the code of {locked.owner!r}. Declare it "
                "again or create a schedule with a different name."
            )
        if locked.is_enabled:
            return False
        next_run_at = require_next_run(read_stored(locked.definition), locked.now)
        store.enable_schedule(run.gateway, locked.id, locked.now, next_run_at)
        audit_change(run, locked, {"is_enabled": False}, {"is_enabled": True})
        return True


def disable_schedule(
    schedule: int | str,
    *,
    actor: ActorLike,
    reason: str | None = None,
    source: str = "code",
    tenant: str | None = None,
    using: str | None = None,
) -> bool:
    """Disable a schedule, even one declared in code, and return whether anything changed.

    Jobs it has already created are not affected. Disabling it again keeps the first reason. Arguments are the same as
    for `edit_schedule()`, except for `definition`.

    Raises:
        ScheduleNotFound: The schedule does not exist.
        NotPermitted: The user does not have permission for this action.
    """
    with locking_schedule(actions.DISABLE_SCHEDULE, schedule, actor, reason, source, tenant, using) as (run, locked):
        if not locked.is_enabled:
            return False
        store.disable_schedule(run.gateway, locked.id, run.actor.name, run.actor.reason)
        audit_change(run, locked, {"is_enabled": True}, {"is_enabled": False})
        return True


def delete_schedule(
    schedule: int | str,
    *,
    actor: ActorLike,
    reason: str | None = None,
    source: str = "code",
    tenant: str | None = None,
    using: str | None = None,
) -> None:
    """Delete a schedule and, eventually, its history of occurrences.

    Jobs and run groups it has already created are not affected. Arguments are the same as for `edit_schedule()`, except
    for `definition`.

    Raises:
        ScheduleNotFound: The schedule does not exist.
        ActionRefused: The schedule is declared in code. Remove it there first, or disable it.
        NotPermitted: The user does not have permission for this action.
    """
    with locking_schedule(actions.DELETE_SCHEDULE, schedule, actor, reason, source, tenant, using) as (run, locked):
        if locked.owner is not None and locked.removed_at is None:
            raise ActionRefused(
                f"Schedule {locked.name!r} is declared in {describe_owner(locked.owner)}. Remove it from the code "
                "first, or disable it instead."
            )
        store.delete_schedule(run.gateway, locked.id)
        audit_change(run, locked, {"definition": json.loads(locked.definition)}, {})
