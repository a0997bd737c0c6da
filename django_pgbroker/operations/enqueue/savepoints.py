"""Apply ``ENQUEUE_SAVEPOINTS`` to the project's calls, and warn about a transaction that uses many savepoints."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager

from django.db import transaction

from django_pgbroker import telemetry
from django_pgbroker.domain.errors import QueueFull, QuotaExceeded
from django_pgbroker.operations.enqueue.notifying import NotifyingGateway
from django_pgbroker.runtime.django_internals import are_tests_running, commit_callbacks, transaction_block
from django_pgbroker.store.gateway import CallerGateway, Params, Row

#: PostgreSQL caches this many subtransactions per session. With more, every other session has to look them up.
_CACHED_SAVEPOINTS = 64

#: A connection's attribute for an object that identifies its transaction, and the count.
_COUNT = "pgbroker_savepoints"

_has_warned = False


class UnguardedGateway(NotifyingGateway):
    """Runs single statements in the caller's transaction without a savepoint."""

    #: Whether the call needed a savepoint anyway, for statements that it may have to undo.
    has_savepoint = False

    def fetch_guarded(self, name: str, params: Params | None = None) -> list[Row]:
        return self.fetch(name, params)

    def all_or_nothing(  # type: ignore[override]
        self, lock_timeout_milliseconds: int | None = None, *, read_committed: bool = False
    ) -> AbstractContextManager[None]:
        self.has_savepoint = True
        return super().all_or_nothing(lock_timeout_milliseconds, read_committed=read_committed)

    def mark_for_rollback(self) -> None:
        """As after a failed ``save()``. Otherwise ``atomic()`` would appear to commit, and run its callbacks."""
        if self.connection.in_atomic_block:
            transaction.set_rollback(True, self.alias)

    @contextmanager
    def all_or_rollback(self) -> Iterator[None]:
        """Replace ``all_or_nothing()`` for a block that can only be refused by a quota, before its first write."""
        try:
            yield
        except (QueueFull, QuotaExceeded):
            raise
        except BaseException:
            self.mark_for_rollback()
            raise


def count_savepoint(gateway: CallerGateway) -> None:
    """Call this after each call that wrote. Only a transaction that ``atomic()`` began can be told from the next."""
    global _has_warned  # noqa: PLW0603
    connection = gateway.connection
    if _has_warned or not transaction_block(connection) or are_tests_running():
        return
    if isinstance(gateway, UnguardedGateway) and not gateway.has_savepoint:
        return
    if not commit_callbacks(connection):
        transaction.on_commit(_do_nothing, gateway.alias)
    # Each callback has its own set of savepoints. Unlike the list, that outlasts the rollback of a later savepoint.
    first, *_ = commit_callbacks(connection)[0]
    known, count = vars(connection).get(_COUNT, (None, 0))
    count = count + 1 if first is known else 1
    vars(connection)[_COUNT] = first, count
    if count > _CACHED_SAVEPOINTS:
        _has_warned = True
        telemetry.warning(
            "enqueue.many_savepoints",
            f"This transaction has made over {_CACHED_SAVEPOINTS} calls that enqueue, each in a savepoint. Until it "
            "ends, PostgreSQL slows down queries in other sessions. Use enqueue_many(), or commit more often. For "
            "plain jobs, you can also set PGBROKER['ENQUEUE_SAVEPOINTS'] to False.",
            database=gateway.alias,
        )


def _do_nothing() -> None:
    pass
