"""Create the rows of queues, job types and tenants outside the caller's transaction.

Called by enqueue for names used for the first time, and after migrate and at a worker's start for declared ones.
"""

import threading
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from django.db import DatabaseError, InterfaceError

from django_pgbroker.conf import Settings, get_settings
from django_pgbroker.domain.job_spec import JobSpec
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.registry import registry
from django_pgbroker.store.errors import BrokerUnavailable, EnqueueConflict, find_sqlstate
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.names import Names, add_names, add_names_apart, find_missing_names, find_patience
from django_pgbroker.tenancy import Scoped, active_scope

#: Longest wait for a second connection: a pooler that is full lets its clients wait for minutes.
LIMIT_SECONDS = 5.0

#: The databases whose transaction is a trial.
_trial: ContextVar[tuple[str, ...]] = ContextVar("pgbroker_trial", default=())


@contextmanager
def undoing_new_names(*aliases: str) -> Iterator[None]:
    """Create new names in the transaction of the block, so that they go when it is rolled back.

    For trials only, which are short: other first users of such a name wait for its end.

    Args:
        aliases: the keys of ``settings.DATABASES`` that the trial is on.
    """
    token = _trial.set(aliases)
    try:
        yield
    finally:
        _trial.reset(token)


def missing_names(gateway: CallerGateway, specs: Collection[JobSpec]) -> Names:
    """Return the queues, job types and tenants of these jobs that do not exist."""
    settings = get_settings()
    queues = {queue: ageing_of(queue, settings) for queue in {spec.queue for spec in specs}}
    names = Names(queues, {spec.job_type for spec in specs}, {spec.tenant for spec in specs})
    return find_missing_names(gateway, names)


def create_missing_names(gateway: CallerGateway, specs: Collection[JobSpec]) -> Names:
    """Create the queues, job types and tenants of these jobs that do not exist, and return them.

    In a transaction of the caller a second connection does it: a new row inside that transaction would block every
    other first user of the name until its end.

    Args:
        gateway: the caller's.
        specs: the jobs that need the names.

    Raises:
        django.db.DatabaseError: no second connection within five seconds, or a transaction holds the name.
    """
    if names := missing_names(gateway, specs):
        _add(gateway, names)
    return names


def create_missing_tenant(gateway: CallerGateway, tenant: str) -> None:
    """Create the row of a tenant that does not exist, as ``create_missing_names`` does.

    Raises:
        django.db.DatabaseError: no second connection within five seconds, or a transaction holds the name.
    """
    _add(gateway, Names(tenants=(tenant,)))


def declare_names(alias: str, queues: Iterable[str] = ()) -> None:
    """Create the rows of what the settings and the code declare: queues, job types and the default tenant.

    A queue that exists keeps its ageing: changing it means rewriting the order of the jobs that wait.

    Args:
        alias: a key of ``settings.DATABASES``.
        queues: further queues, such as those that a worker serves.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    settings = get_settings()
    served = set(queues)
    queues = {settings.default_queue, *settings.routes.values(), *(settings.queues or {})}
    queues |= {tenant.queue for tenant in settings.tenants.values() if tenant.queue}
    queues |= {
        each.queue
        for each in registry.all()
        if each.queue and (settings.queues is None or each.queue in settings.queues)
    }
    queues = served | {queue for queue in queues if _is_needed(queue, alias, settings)}
    names = Names(
        queues={queue: ageing_of(queue, settings) for queue in queues},
        job_types=registry.names(),
        tenants=(DEFAULT_TENANT,),
    )
    _add(CallerGateway(alias), names)


def _is_needed(queue: str, alias: str, settings: Settings) -> bool:
    """Another database's queue needs a row only for its limits and breaker, which are declared in every database."""
    declared = (settings.queues or {}).get(queue)
    has_rules = declared and (declared.concurrency or declared.rate_limit or declared.breaker)
    return bool(has_rules) or settings.database_of(queue, alias) == alias


def ageing_of(queue: str, settings: Settings) -> int:
    """The seconds of ageing that a new queue of this name gets."""
    declared = (settings.queues or {}).get(queue)
    return declared.ageing_seconds if declared else settings.ageing_seconds


def _add(gateway: CallerGateway, names: Names) -> None:
    if gateway.is_in_transaction and gateway.alias not in _trial.get():
        _add_in_thread(gateway.alias, names, find_patience(gateway))
    else:
        with gateway.all_or_nothing(read_committed=True):
            add_names(gateway, names)


def _add_in_thread(alias: str, names: Names, patience_milliseconds: int) -> None:
    failures: list[Exception] = []
    scope = active_scope.get()

    def add() -> None:
        try:
            with Scoped(scope):
                add_names_apart(alias, names, patience_milliseconds)
        except Exception as error:
            failures.append(error)

    helper = threading.Thread(target=add, name="pgbroker-new-names", daemon=True)
    helper.start()
    helper.join(LIMIT_SECONDS)
    if helper.is_alive():
        raise BrokerUnavailable(_explain(names, f"timed out after {LIMIT_SECONDS:.0f} seconds"))
    if failures:
        [failure] = failures
        if not isinstance(failure, DatabaseError | InterfaceError):
            raise failure
        kind = EnqueueConflict if find_sqlstate(failure) == "55P03" else BrokerUnavailable
        raise kind.of(failure, _explain(names, str(failure).strip())) from failure


def _explain(names: Names, cause: str) -> str:
    return (
        f"Could not register {names} on a second database connection: {cause}. To register names in advance, "
        "list the queue in PGBROKER['QUEUES'], define the handler in jobs.py, and run migrate."
    )
