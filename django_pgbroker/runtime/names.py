"""Create the rows of queues, job types and tenants outside the caller's transaction.

Declared names are created after ``migrate`` and when a worker starts. Others are created on first use.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import partial

from django.db import DatabaseError, InterfaceError

from django_pgbroker.conf import Settings, get_settings
from django_pgbroker.domain.job_spec import JobSpec
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.second_connections import NoSecondConnection, call_on_second_connection, start_in_thread
from django_pgbroker.runtime.django_internals import commit_callbacks
from django_pgbroker.runtime.lifecycle import names_declared
from django_pgbroker.store.errors import BrokerUnavailable, EnqueueConflict, is_lock_timeout, is_transient
from django_pgbroker.store.gateway import CallerGateway, separate_transaction
from django_pgbroker.store.names import Names, add_names, add_names_in_savepoint, find_lock_timeout, find_missing_names

#: The wait for a second connection. Without one, a new name blocks its other users until the transaction ends.
_WAIT_SECONDS = 5.0

#: A connection's attribute for the transaction that got no second one, and doesn't wait again for each further name.
_REFUSED_IN = "pgbroker_without_second_connection"

#: The aliases whose current transaction is a dry run.
_dry_run_aliases: ContextVar[tuple[str, ...]] = ContextVar("pgbroker_trial", default=())


@contextmanager
def rolling_back_new_names(*aliases: str) -> Iterator[None]:
    """Create new names in the block's own transaction, so that a rollback removes them.

    Use this only for short dry runs. Other transactions that use the same new name wait until it ends.
    """
    token = _dry_run_aliases.set(aliases)
    try:
        yield
    finally:
        _dry_run_aliases.reset(token)


def is_dry_run(alias: str) -> bool:
    """Return whether the transaction will be rolled back, so that nothing outside the database may change."""
    return alias in _dry_run_aliases.get()


def missing_names(gateway: CallerGateway, specs: Collection[JobSpec]) -> Names:
    """Return the queues, job types and tenants of these jobs that do not exist."""
    settings = get_settings()
    queues = {queue: ageing_of(queue, settings) for queue in {spec.queue for spec in specs}}
    names = Names(queues, {spec.job_type for spec in specs}, {spec.tenant for spec in specs})
    return find_missing_names(gateway, names)


def create_missing_names(gateway: CallerGateway, specs: Collection[JobSpec]) -> Names:
    """Create the missing queues, job types and tenants of these jobs, and return their names.

    If the caller is in a transaction, a second connection is used if there is one, because an uncommitted row blocks
    all other users of the name. Raises ``DatabaseError`` if the name stays locked.
    """
    if names := missing_names(gateway, specs):
        _add(gateway, names)
    return names


def create_missing_tenant(gateway: CallerGateway, tenant: str) -> None:
    """Like ``create_missing_names()``, for one tenant."""
    _add(gateway, Names(tenants=(tenant,)))


def create_missing_queues(gateway: CallerGateway, queues: Iterable[str]) -> None:
    """Like ``create_missing_names()``, for queues without jobs. A worker for all queues only lists those that exist."""
    if names := find_missing_names(gateway, Names({queue: ageing_of(queue, get_settings()) for queue in queues})):
        _add(gateway, names)


def insert_for_tenant[T](gateway: CallerGateway, tenant: str, insert: Callable[[], T | None]) -> T:
    """Return ``insert()``. If that is ``None``, the tenant is missing, so create it and insert again."""
    if (inserted := insert()) is None:
        create_missing_tenant(gateway, tenant)
        inserted = insert()
    if inserted is None:
        raise EnqueueConflict(
            f"Tenant {tenant!r} was created after this transaction took its snapshot. Roll back and retry the "
            "transaction."
        )
    return inserted


def declare_names(alias: str, queues: Iterable[str] = ()) -> None:
    """Create the declared queues and job types, the default tenant, and any additional ``queues``.

    An existing queue keeps its ageing, because changing it requires reordering the waiting jobs.
    """
    settings = get_settings()
    served = set(queues)
    queues = {settings.default_queue, *settings.routes.values(), *(settings.queues or {})}
    queues |= {tenant.queue for tenant in settings.tenants.values() if tenant.queue}
    schedules = [*settings.schedules, *(each for job_type in registry.all() for each in job_type.schedules)]
    named = {each.queue for each in registry.all()} | {plan.queue for each in schedules for plan in each.spec.plans}
    queues |= {queue for queue in named if queue and (settings.queues is None or queue in settings.queues)}
    queues = served | {queue for queue in queues if _is_needed(queue, alias, settings)}
    names = Names(
        queues={queue: ageing_of(queue, settings) for queue in queues},
        job_types=registry.names(),
        tenants=(DEFAULT_TENANT,),
    )
    _add(CallerGateway(alias), names)
    names_declared.send(None, using=alias)


def _is_needed(queue: str, alias: str, settings: Settings) -> bool:
    """Return whether this database needs a row for the queue. Limits and breakers are declared in every database."""
    declared = (settings.queues or {}).get(queue)
    has_rules = declared and (declared.concurrency or declared.rate_limit or declared.breaker)
    return bool(has_rules) or settings.database_of(queue, alias) == alias


def ageing_of(queue: str, settings: Settings) -> int:
    """Return the ``ageing_seconds`` for a new queue."""
    declared = (settings.queues or {}).get(queue)
    return declared.ageing_seconds if declared else settings.ageing_seconds


def _add(gateway: CallerGateway, names: Names) -> None:
    if gateway.is_in_transaction and gateway.alias not in _dry_run_aliases.get():
        _add_during_transaction(gateway, names)
    else:
        with gateway.all_or_nothing(read_committed=True):
            add_names(gateway, names)


def _add_during_transaction(gateway: CallerGateway, names: Names) -> None:
    connecting = separate_transaction(gateway.alias, find_lock_timeout(gateway))
    start = partial(start_in_thread, name="pgbroker-new-names")
    wrapper = gateway.connection
    try:
        if not (wrapper.in_atomic_block and vars(wrapper).get(_REFUSED_IN) is commit_callbacks(wrapper)):
            with suppress(NoSecondConnection):
                add = partial(add_names, names=names)
                return call_on_second_connection([gateway.alias], connecting, add, start, _WAIT_SECONDS)
        vars(wrapper)[_REFUSED_IN] = commit_callbacks(wrapper)
        add_names_in_savepoint(gateway, names)
    except (DatabaseError, InterfaceError) as error:
        kind = EnqueueConflict if is_lock_timeout(error) or is_transient(error) else BrokerUnavailable
        raise kind.of(error, _explain(names, str(error).strip())) from error


def _explain(names: Names, cause: str) -> str:
    return (
        f"Could not register {names}: {cause}. To register names in advance, "
        "list the queue in PGBROKER['QUEUES'], define the handler in jobs.py, and run migrate."
    )
