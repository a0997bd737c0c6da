"""Carry what operators have configured through ``dumpdata`` and ``loaddata``.

IDs differ between databases, so this app's rows are matched by name. A project's rows are never changed, so the rows
that they can refer to must keep their IDs. Loading only adds: it never lifts a pause or a legal hold, and never changes
what the code declares.
"""

from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from typing import Any

from django.apps import apps
from django.db import DatabaseError, connections, transaction

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import InvalidOption, UnknownLimit
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.limits.rules import LimitKind
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.models import Breaker, JobType, LegalHold, Limit, Queue, Schedule, Tenant
from django_pgbroker.operations.actions.queues import pause_queue, set_queue
from django_pgbroker.operations.actors import read_actor
from django_pgbroker.operations.failures.breakers import open_breaker
from django_pgbroker.operations.failures.quarantine import quarantine_job_type
from django_pgbroker.operations.limits.actions import set_limit
from django_pgbroker.operations.personal_data.holds import set_hold
from django_pgbroker.operations.setup.installation import is_installed
from django_pgbroker.runtime.names import rolling_back_new_names
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.names import Names, add_names, add_names_with_ids
from django_pgbroker.store.personal_data.lookup import inspect_access
from django_pgbroker.tenancy import ALL_TENANTS, all_tenants, unless_active

#: The other models refer to these by ID.
NAME_MODELS: tuple[Any, ...] = (Tenant, Queue, JobType)
CONFIGURATION_MODELS: tuple[Any, ...] = (*NAME_MODELS, Limit, Breaker, LegalHold, Schedule)

_ACTOR = "loaddata"
_DISABLED_FIELDS = ("is_enabled", "disabled_at", "disabled_by", "disabled_reason")
_BREAKER_RULES = ("failure_count", "failure_share", "window_seconds", "open_seconds", "probe_count")


def has_tables(alias: str) -> bool:
    settings = get_settings()
    is_used = alias in settings.databases and not settings.inline
    return is_used and connections[alias].vendor == "postgresql" and is_installed(alias)


def can_read_configuration(alias: str) -> bool:
    """It can't before ``migrate`` has added every column, or with a role that doesn't see all of it."""
    try:
        with all_tenants(), transaction.atomic(alias):
            for model in CONFIGURATION_MODELS:
                model.objects.using(alias).first()
            return inspect_access(CallerGateway(alias)).sees_all_tenants
    except DatabaseError:
        return False


def is_configured(row: Any) -> bool:
    """Return whether a row has more than ``migrate`` would create."""
    match row:
        case Queue():
            return row.is_paused
        case JobType():
            return row.is_quarantined
        case Limit():
            return row.overridden_at is not None
        case Breaker():
            return row.state == BreakerState.OPEN and row.probes_at is None
        case Schedule():
            return row.owner is None or not row.is_enabled
    return isinstance(row, LegalHold)


def _find_referrer(model: Any) -> Any:
    """Return a project's model that refers to this one. Its rows may come from another fixture or a later command."""
    for other in apps.get_models():
        if other._meta.app_label != model._meta.app_label:
            related = (each.related_model for each in (*other._meta.fields, *other._meta.many_to_many))
            if any(each and each._meta.concrete_model is model for each in related):
                return other
    return None


class ConfigurationLoader:
    """Stores the rows of fixtures in the caller's transaction."""

    def __init__(self, alias: str, warn: Callable[[str], object]) -> None:
        self._alias = alias
        self._warn = warn
        #: The stored row for a model and an ID in the fixtures.
        self._stored: dict[tuple[Any, Any], Any] = {}

    def load(self, rows: Iterable[Any]) -> None:
        rows = sorted(rows, key=lambda row: CONFIGURATION_MODELS.index(type(row)))
        steps = {
            Queue: self._pause_queue,
            JobType: self._quarantine_type,
            Limit: self._set_limit,
            Breaker: self._open_breaker,
            LegalHold: self._place_hold,
            Schedule: self._store_schedule,
        }
        with unless_active(ALL_TENANTS), rolling_back_new_names(self._alias):
            self._add_names([row for row in rows if type(row) in NAME_MODELS])
            for row in filter(is_configured, rows):
                steps[type(row)](row)

    def _add_names(self, rows: list[Any]) -> None:
        tenants, queues, job_types = ([row for row in rows if type(row) is model] for model in NAME_MODELS)
        ageing = {row.name: row.ageing_seconds for row in queues}
        names = Names(ageing, {row.name for row in job_types}, {row.name for row in tenants})
        referrers = {model: _find_referrer(model) for model in NAME_MODELS}
        for model in NAME_MODELS:
            if model is Tenant or referrers[model]:
                existing = set(model.objects.using(self._alias).values_list("name", flat=True))
                new = {row.pk: row.name for row in rows if type(row) is model and row.pk and row.name not in existing}
                if new:
                    add_names_with_ids(CallerGateway(self._alias), model._meta.model_name, new)
        add_names(CallerGateway(self._alias), names)
        by_name = {model: model.objects.using(self._alias).in_bulk(field_name="name") for model in NAME_MODELS}
        for row in rows:
            stored = self._stored[type(row), row.pk] = by_name[type(row)][row.name]
            if row.pk not in (None, stored.pk) and (referrer := referrers[type(row)]):
                raise InvalidOption(
                    f"The {row._meta.verbose_name} {row.name!r} has the ID {row.pk} in the fixture, but this database "
                    f"already uses that name or that ID differently. {referrer._meta.label} would refer to the wrong "
                    f"{row._meta.verbose_name}. Load the fixture into a new database, or use pg_dump and pg_restore."
                )
        self._stored.setdefault((Tenant, 1), by_name[Tenant].get(DEFAULT_TENANT))
        for name, seconds in ageing.items():
            if by_name[Queue][name].ageing_seconds != seconds:
                set_queue(name, ageing_seconds=seconds, **self._by(None))

    def _find(self, model: Any, dumped_id: int) -> Any:
        if (row := self._stored.get((model, dumped_id))) is None:
            raise InvalidOption(
                f"The fixture refers to {model._meta.label} {dumped_id}, but doesn't contain it. Dump that model too."
            )
        return row

    def _by(self, actor: str | None, reason: str | None = None) -> dict[str, Any]:
        return {"actor": actor or _ACTOR, "reason": reason, "source": "command", "using": self._alias}

    def _pause_queue(self, row: Any) -> None:
        is_paused = Queue.objects.using(self._alias).get(name=row.name).is_paused
        if not is_paused and (row.resume_at is None or row.resume_at > datetime.now(UTC)):
            pause_queue(row.name, until=row.resume_at, **self._by(row.paused_by, row.pause_reason))

    def _quarantine_type(self, row: Any) -> None:
        quarantine_job_type(row.name, **self._by(row.quarantined_by, row.quarantine_reason))

    def _set_limit(self, row: Any) -> None:
        values = {LimitKind(row.kind).label: row.maximum, "per": row.per_seconds, "burst": row.burst}
        try:
            set_limit(row.name, **values, **self._by(row.overridden_by))
        except UnknownLimit:
            self._warn(f"Skipping the limit {row.name!r}, which this project doesn't declare.")

    def _open_breaker(self, row: Any) -> None:
        """A new database only gets its breakers when a worker starts."""
        defaults = {name: getattr(row, name) for name in _BREAKER_RULES}
        defaults["queue"] = row.queue_id and self._find(Queue, row.queue_id)
        defaults["job_type_ids"] = [self._find(JobType, each).pk for each in row.job_type_ids]
        Breaker.objects.using(self._alias).get_or_create(name=row.name, defaults=defaults)
        open_breaker(row.name, **self._by(row.changed_by, row.change_reason))

    def _place_hold(self, row: Any) -> None:
        actor = read_actor(row.placed_by, "command", row.reason)
        set_hold(self._alias, actor, self._find(Tenant, row.tenant_id).name, is_held=True)

    def _store_schedule(self, row: Any) -> None:
        """A schedule that exists with the same definition keeps its progress, so that no run is repeated."""
        tenant = self._find(Tenant, row.tenant_id)
        same_name = Schedule.objects.using(self._alias).filter(tenant=tenant, name=row.name)
        fields = [each.attname for each in Schedule._meta.fields if not (each.primary_key or each.generated)]
        values = {name: getattr(row, name) for name in fields} | {"tenant_id": tenant.pk, "wake_at": row.next_run_at}
        if (existing := same_name.first()) is None:
            same_name.create(**values)
        elif existing.owner is None and row.owner is None and existing.definition != row.definition:
            kept = () if existing.is_enabled else _DISABLED_FIELDS
            same_name.update(**{name: value for name, value in values.items() if name not in kept})
        elif not row.is_enabled:
            same_name.update(**{name: values[name] for name in _DISABLED_FIELDS})
