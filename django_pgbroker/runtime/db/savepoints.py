"""Decide which of the project's calls in a transaction get a savepoint.

A savepoint lets the caller commit after a database error, but each one that writes takes a subtransaction ID.
PostgreSQL caches 64 of those per session. With more, queries in all other sessions and on replicas slow down until the
transaction ends. So only a transaction's first calls get savepoints, and later calls fail like ``save()``.
"""

from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass

from django.db.backends.base.base import BaseDatabaseWrapper

from django_pgbroker.conf import get_settings
from django_pgbroker.runtime.django_internals import (
    atomic_blocks,
    commit_callbacks,
    is_test_case_block,
    transaction_block,
)
from django_pgbroker.store.gateway import CallerGateway

#: A call takes one subtransaction ID, or two if it retries a key. The rest are left for the project's own savepoints.
CALLS_WITH_SAVEPOINTS = 16

#: Only the server can tell manual transactions apart. To keep short ones cheap, it is asked after this many calls.
_UNCHECKED_CALLS = 4

_ATTRIBUTE = "pgbroker_calls"


@dataclass(slots=True)
class _Calls:
    """The number of calls in a connection's latest transaction, and a value that identifies that transaction."""

    transaction: object = None
    count: int = 0


def limiting_savepoints(gateway: CallerGateway, *refusals: type[Exception]) -> AbstractContextManager[None]:
    """Run the block as one call. In a late call, any error other than ``refusals`` fails the transaction."""
    return gateway.without_savepoints(refusals) if is_late_call(gateway) else nullcontext()


def is_late_call(gateway: CallerGateway) -> bool:
    """Count a call, and return whether it must run in ``gateway.without_savepoints()``."""
    if not gateway.uses_savepoints:
        return True  # It is part of another call.
    if not gateway.is_in_transaction or get_settings().inline:
        return False
    connection = gateway.connection
    if (calls := vars(connection).get(_ATTRIBUTE)) is None:
        calls = vars(connection)[_ATTRIBUTE] = _Calls()
    if transaction_block(connection):
        if is_test_case_block(atomic_blocks(connection)[0]):
            return False  # It spans many tests, and code that has no transaction in production.
        if (current := _identify_atomic(connection)) is not calls.transaction:
            calls.transaction, calls.count = current, 0
    elif calls.count >= _UNCHECKED_CALLS and (started := gateway.read_transaction_start()) != calls.transaction:
        calls.transaction, calls.count = started, 0
    calls.count += 1
    return calls.count > CALLS_WITH_SAVEPOINTS


def _identify_atomic(connection: BaseDatabaseWrapper) -> object:
    """Return an object that belongs to the transaction's first ``on_commit()`` callback.

    The ``atomic()`` block won't do, because a decorator reuses it. Nor will the list of callbacks, which any rollback
    to a savepoint replaces. A rollback that removes the first callback also frees all savepoints that were counted.
    """
    if not commit_callbacks(connection):
        connection.on_commit(_do_nothing)
    return commit_callbacks(connection)[0][0]


def _do_nothing() -> None:
    pass
