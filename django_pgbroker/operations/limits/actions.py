"""Set and reset limits at run time."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from django_pgbroker.domain import actions
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.errors import ConfigurationError, InvalidOption, UnknownLimit, show_value
from django_pgbroker.domain.limits.declared import Limit, LimitValue
from django_pgbroker.domain.limits.renames import find_suffix
from django_pgbroker.domain.limits.rules import (
    MAX_RATE,
    MAX_RUNNING,
    MAX_WEIGHT,
    LimitKind,
    LimitScope,
    RateLimit,
    read_count,
)
from django_pgbroker.domain.limits.tenant_settings import EVERY_TENANT
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.validation import Duration, plain, read_integer
from django_pgbroker.operations.actions.runner import ActionRun, performing
from django_pgbroker.operations.actors import Actor, ActorLike, read_actor
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.notifier import notify_each_on_commit
from django_pgbroker.runtime.declarations import declare_late_types
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.limits import definitions
from django_pgbroker.store.limits.pauses import end_pauses
from django_pgbroker.store.limits.usage import StoredLimit, find_limit_targets, find_limits
from django_pgbroker.store.names import Names, find_missing_names

#: More than a job type's name and a key template have together.
MAX_NAME_LENGTH = 1_000

type _Stored = Mapping[LimitKind, StoredLimit]


def set_limit(
    name: str,
    *,
    concurrency: int | None = None,
    rate: int | None = None,
    per: Duration | None = None,
    burst: int | None = None,
    weight: int | None = None,
    actor: ActorLike,
    reason: str | None = None,
    source: str = "code",
    using: str | None = None,
) -> bool:
    """Change a limit, or add one to a job type, queue or tenant.

    Values that you omit stay as they are. Your values override the declared ones, even after a deploy, until you call
    `reset_limit()`. Running jobs are not interrupted. A pause after a `Retry-After` ends.

    Args:
        name: The name of an existing limit, a job type, `queue:NAME`, `tenant:NAME`, or `tenant:*` for every tenant.
        concurrency: The maximum number of running jobs, from 0 to 10,000. With 0, no jobs start.
        rate: The number of starts in each period.
        per: The period of the rate, as a timedelta or seconds. Defaults to one second for a new rate.
        burst: How many jobs can start at once after an idle time. Defaults to 1 for a new rate.
        weight: A tenant's share of fair queues, from 1 to 10,000.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        using: The database alias. Defaults to the `DATABASE` setting.

    Returns:
        `False` if the limit already had these values and wasn't paused, otherwise `True`.

    Raises:
        UnknownLimit: No limit, job type, queue or tenant has this name.
        InvalidOption: A value is invalid or doesn't apply to this limit.
        NotPermitted: The user does not have permission for this action.
        BrokerDatabaseError: A database error occurred. Nothing was changed.

    Examples:
        ```python
        set_limit("stripe", rate=50, actor="ops", reason="Stripe is returning 429")
        set_limit("tenant:acme", concurrency=5, weight=20, actor="ops")
        ```
    """
    values = []
    if concurrency is not None:
        values.append(LimitValue(LimitKind.CONCURRENCY, read_integer("concurrency", concurrency, 0, MAX_RUNNING)))
    if weight is not None:
        values.append(LimitValue(LimitKind.WEIGHT, read_integer("weight", weight, 1, MAX_WEIGHT)))
    rate_parts = (read_count("rate", rate, MAX_RATE), _read_period(per), read_count("burst", burst, MAX_RATE))
    if not (values or any(rate_parts)):
        raise InvalidOption("No value was given. Set at least one of concurrency, rate, per, burst and weight.")

    with _changing(actions.SET_LIMIT, plain(name), read_actor(actor, source, reason), using) as (run, limit, stored):
        if any(rate_parts):
            values.append(_complete_rate(run.gateway, limit, stored, rate_parts))
        changed = [value for value in values if value.kind not in stored or stored[value.kind].value != value]
        for value in changed:
            if value.kind not in stored:
                _check_new(run.gateway, limit, value.kind, stored)
            definitions.override_limit(run.gateway, Limit(limit, value, *_split(limit)), run.actor.name)
        return _finish(run, limit, stored, [value.kind for value in changed])


def reset_limit(
    name: str,
    *,
    kind: str | None = None,
    actor: ActorLike,
    reason: str | None = None,
    source: str = "code",
    using: str | None = None,
) -> bool:
    """Undo `set_limit()`: return a limit to its declared values, or remove it if your code doesn't declare it.

    A pause after a `Retry-After` ends too. Pass `"concurrency"`, `"rate"` or `"weight"` as `kind` to reset only that
    value. The other arguments and the exceptions are the same as for `set_limit()`.

    Returns:
        `False` if the limit was neither overridden nor paused, otherwise `True`.
    """
    kinds = [each for each in LimitKind if kind in (None, each.label)]
    if not kinds:
        raise InvalidOption(f"kind must be 'concurrency', 'rate' or 'weight', got {show_value(kind)}.")
    with _changing(actions.RESET_LIMIT, plain(name), read_actor(actor, source, reason), using) as (run, limit, stored):
        changed = [each for each in kinds if each in stored and stored[each].is_overridden]
        for each in changed:
            definitions.reset_limit(run.gateway, stored[each].id)
        return _finish(run, limit, stored, changed)


def check_limit_name(name: object) -> None:
    """Raise ``InvalidOption`` if no limit can have this name."""
    if not (isinstance(name, str) and 0 < len(name) <= MAX_NAME_LENGTH and name.isprintable()):
        raise InvalidOption(
            f"The name of a limit must have 1 to {MAX_NAME_LENGTH:,} printable characters, got {show_value(name)}."
        )


def queue_or_tenant(name: str) -> dict[str, str]:
    """Return the arguments of the permission hook for a limit. ``tenant:*`` has the tenant ``"*"``."""
    scope, target = _split(name)
    return {} if scope is LimitScope.JOB_TYPES else {scope.name.lower(): target}


def _split(name: str) -> tuple[LimitScope, str]:
    """Reverse ``Limit.on()``."""
    prefix, colon, target = name.partition(":")
    if colon and prefix in ("queue", "tenant"):
        return LimitScope[prefix.upper()], target
    return LimitScope.JOB_TYPES, name


@contextmanager
def _changing(action: Action, name: str, actor: Actor, using: str | None) -> Iterator[tuple[ActionRun, str, _Stored]]:
    check_limit_name(name)
    with performing(action, actor, using, f"change limit {show_value(name)}", **queue_or_tenant(name)) as run:
        definitions.lock_limits(run.gateway)
        declare_late_types(run.gateway)
        name = _resolve_alias(run.gateway, name)
        stored = find_limits(run.gateway, name)
        if not (stored or _is_target(run.gateway, name)):
            hint = suggest(name, find_limit_targets(run.gateway))
            if _split(name)[0] is LimitScope.TENANT:
                hint = f"A tenant exists once it has a job or an entry in PGBROKER['TENANTS']. {hint}".rstrip()
            raise UnknownLimit(
                f"Unknown limit {show_value(name)}. "
                + (hint or "Use the name of a limit, a job type, 'queue:NAME', 'tenant:NAME' or 'tenant:*'.")
            )
        yield run, name, stored


def _resolve_alias(gateway: CallerGateway, name: str) -> str:
    """Return the name under which the limit is stored, which can start with another name of the same job type."""
    if (suffix := find_suffix(name, registry.names())) is None:
        return name
    others = [each + suffix for each in registry.names_of(name.removesuffix(suffix))]
    return next((each for each in (name, *others) if find_limits(gateway, each)), name)


def _is_target(gateway: CallerGateway, name: str) -> bool:
    """Return whether the name refers to an existing job type, queue or tenant."""
    scope, target = _split(name)
    if scope is LimitScope.TENANT:
        return target == EVERY_TENANT or not find_missing_names(gateway, Names(tenants=[target]))
    names = Names(queues={target: 0}) if scope is LimitScope.QUEUE else Names(job_types=[target])
    return not find_missing_names(gateway, names)


def _check_new(gateway: CallerGateway, name: str, kind: LimitKind, stored: _Stored) -> None:
    if kind is LimitKind.WEIGHT and _split(name)[0] is not LimitScope.TENANT:
        raise InvalidOption(f"Only tenants have a weight, got {show_value(name)}. Use 'tenant:NAME' or 'tenant:*'.")
    if stored and not _is_target(gateway, name):
        raise InvalidOption(
            f"Limit {show_value(name)} is a {next(iter(stored)).label} limit and has no {kind.label}. Declare one in "
            "@job, or set it on a job type, queue or tenant."
        )


def _read_period(per: Duration | None) -> float | None:
    try:
        return None if per is None else RateLimit(1, per).per_seconds
    except ConfigurationError as error:
        raise InvalidOption(str(error).removeprefix("RateLimit: ")) from None


def _complete_rate(
    gateway: CallerGateway, name: str, stored: _Stored, parts: tuple[int | None, float | None, int | None]
) -> LimitValue:
    """Take the missing parts from the rate in effect, which for a tenant may be that of every tenant."""
    rate, per, burst = parts
    current = stored.get(LimitKind.RATE)
    if current is None and _split(name)[0] is LimitScope.TENANT:
        current = find_limits(gateway, f"tenant:{EVERY_TENANT}").get(LimitKind.RATE)
    if current is not None:
        base = current.value
    elif rate is not None:
        base = LimitValue.of(RateLimit(rate))
    else:
        raise InvalidOption(f"{show_value(name)} has no rate limit yet. Set rate together with per and burst.")
    return LimitValue(LimitKind.RATE, rate or base.maximum, per or base.per_seconds, burst or base.burst)


def _finish(run: ActionRun, name: str, before: _Stored, kinds: list[LimitKind]) -> bool:
    """End the limit's pauses, audit the change of ``kinds`` and notify workers. Return whether there was a change."""
    resumed = end_pauses(run.gateway, [each.id for each in before.values()])
    if not (kinds or resumed):
        return False
    after, scope_names = find_limits(run.gateway, name), queue_or_tenant(name)
    limit = next(iter({**before, **after}.values()))
    tenant_id = limit.target_id if limit.scope is LimitScope.TENANT else None
    old, new = _encode(before, kinds), _encode(after, kinds)
    if resumed:
        old["paused_keys"], new["paused_keys"] = len(resumed), 0
    run.audit({"limit": name, **scope_names}, old, new, tenant_id=tenant_id or None)
    # Jobs waiting for a queue's own limit are pending. Maintenance wakes the jobs that other limits have parked.
    if queues := {queue for queue in (scope_names.get("queue"), *resumed) if queue}:
        notify_each_on_commit(run.gateway, queues)
    return True


def _encode(stored: _Stored, kinds: list[LimitKind]) -> dict[str, Any]:
    """Return the values under the names of the arguments of ``set_limit()``."""
    encoded: dict[str, Any] = {}
    for kind in kinds:
        value = stored[kind].value if kind in stored else None
        encoded[kind.label] = value.maximum if value else None
        if value and kind is LimitKind.RATE:
            encoded |= {"per": value.per_seconds, "burst": value.burst}
    return encoded
