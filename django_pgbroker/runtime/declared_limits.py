"""Store the limits and fair queues that the code declares. This runs after ``migrate`` and when a worker starts."""

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.limits.declared import list_setting_limits
from django_pgbroker.domain.limits.tenant_settings import EVERY_TENANT
from django_pgbroker.registry import registry
from django_pgbroker.runtime.key_holders import update_older_keys
from django_pgbroker.store.failures.quarantine import share_quarantine
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.limits.definitions import declare_limits, has_limits, lock_limits
from django_pgbroker.store.limits.fair_queues import set_fair_queues
from django_pgbroker.store.names import Names, add_names


def sync_limits(alias: str) -> None:
    """Make the database match the code. Call ``declare_names`` first.

    A renamed job type keeps its quarantine, and jobs of older versions get the keys of their upcast arguments.
    """
    gateway = CallerGateway(alias)
    # First, because after migrating backwards its error is the one that the caller ignores.
    _store_limits(gateway)
    for job_type in registry.all():
        if job_type.aliases:
            with gateway.all_or_nothing(read_committed=True):
                share_quarantine(gateway, job_type.names)
        if job_type.upcasters and job_type.deduplication:
            update_older_keys(gateway, job_type)


def _store_limits(gateway: CallerGateway) -> None:
    settings = get_settings()
    queues = settings.queues or {}
    limits = [*registry.limits(), *list_setting_limits(queues, settings.tenants)]
    fair = [name for name, queue in queues.items() if queue.fair]
    with gateway.all_or_nothing(read_committed=True):
        if not (limits or fair or has_limits(gateway)):
            return
        lock_limits(gateway)
        add_names(gateway, Names(tenants=settings.tenants.keys() - {EVERY_TENANT}))
        declare_limits(gateway, limits, settings.schedule_owner)
    set_fair_queues(gateway, queues, fair)
