"""The limits, circuit breakers and quarantine thresholds that the job types and the settings declare.

Limits and fair queues are stored in the database after ``migrate`` and when a worker starts.
"""

from contextlib import suppress

from django.db import DatabaseError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.failures.breakers import DeclaredBreaker, collect_breakers
from django_pgbroker.domain.limits.declared import list_setting_limits
from django_pgbroker.domain.limits.tenant_settings import EVERY_TENANT
from django_pgbroker.lazy import lazy_function
from django_pgbroker.registry import registry
from django_pgbroker.runtime.enqueue_rules import sync_enqueue_rules
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.limits.chunks import declare_chunks
from django_pgbroker.store.limits.definitions import (
    add_limits,
    declare_limits,
    find_missing_limits,
    has_limits,
    lock_limits,
)
from django_pgbroker.store.limits.fair_queues import set_fair_queues
from django_pgbroker.store.names import Names, add_names, find_missing_names

# Every migrate imports this module, and few projects need these.
_share_quarantine = lazy_function("django_pgbroker.store.failures.quarantine.share_quarantine")
_update_older_keys = lazy_function("django_pgbroker.runtime.key_holders.update_older_keys")


def list_declared_breakers() -> list[DeclaredBreaker]:
    """Return the circuit breakers that the job types and the settings declare, sorted by name."""
    queues = get_settings().queues or {}
    return collect_breakers(
        [((each.name, *each.aliases), each.breaker) for each in registry.all() if each.breaker is not None],
        {name: queue.breaker for name, queue in queues.items() if queue.breaker is not None},
    )


def sync_limits(alias: str) -> None:
    """Make the database match the code. Call ``declare_names`` first.

    A renamed job type keeps its quarantine, and jobs of older versions get the keys of their upcast arguments.
    """
    gateway = CallerGateway(alias)
    _store_limits(gateway)
    for job_type in registry.all():
        if job_type.aliases:
            with gateway.all_or_nothing(read_committed=True):
                _share_quarantine(gateway, job_type.names)
        if job_type.upcasters and job_type.deduplication:
            _update_older_keys(gateway, job_type)
    sync_enqueue_rules(gateway)


def declare_late_types(gateway: CallerGateway) -> None:
    """Store the job types and limits that ``migrate`` leaves to workers, in case none has started yet."""
    # A command can still show what is stored if its role can only read, or a task module needs a missing package.
    with suppress(DatabaseError, ImportError):
        if not (late := [each for each in registry.all() if not each.is_stored_by_migrate]):
            return
        with gateway.all_or_nothing(read_committed=True):
            names = find_missing_names(gateway, Names(job_types=[each.name for each in late]))
            limits = find_missing_limits(gateway, [limit for each in late for limit in each.limits])
            if names or limits:
                lock_limits(gateway)
                add_names(gateway, names)
                add_limits(gateway, limits, get_settings().schedule_owner)


def _store_limits(gateway: CallerGateway) -> None:
    settings = get_settings()
    queues = settings.queues or {}
    limits = [*registry.limits(), *list_setting_limits(queues, settings.tenants)]
    fair = [name for name, queue in queues.items() if queue.fair]
    with gateway.all_or_nothing(read_committed=True):
        has_chunk_wait = any(each.chunk_wait_seconds is not None for each in registry.all())
        if not (limits or fair or has_chunk_wait or has_limits(gateway)):
            return
        lock_limits(gateway)
        add_names(gateway, Names(tenants=settings.tenants.keys() - {EVERY_TENANT}))
        declare_chunks(gateway)
        declare_limits(gateway, limits, settings.schedule_owner)
    set_fair_queues(gateway, queues, fair)


def deaths_before_quarantine(job_type: str) -> int | None:
    """Return the job type's ``quarantine_after`` if it is known and set, or else the setting. ``None`` means never."""
    own = registry.get(job_type).quarantine_after if registry.knows(job_type) else None
    return get_settings().quarantine_after_deaths if own is None else own
