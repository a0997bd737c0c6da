"""Gateways for connections through a pooler, such as PgBouncer."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

import psycopg
from psycopg import sql

from django_pgbroker.runtime.db.poolers import Pooler
from django_pgbroker.store.gateway import Gateway, Params, Row
from django_pgbroker.store.statement import ON_PRIMARY

#: The database or another client of the pool may have set a different default level.
_BEGIN = sql.SQL("begin isolation level read committed")


class ProxiedGateway(Gateway):
    """Has a session of its own, which the pooler passes on to another client after this one."""

    pooler = Pooler.SESSION

    @property
    def process_id(self) -> None:
        """Always ``None``. The pooler reports its own ID, which may match an unrelated server process."""
        return None


class PooledGateway(ProxiedGateway):
    """Keeps no session state on the server, because each transaction may get a different server process.

    Every statement runs in a transaction, which applies the settings locally in the same round trip as its BEGIN.

    Args:
        connection: An open connection in autocommit mode that doesn't prepare statements.
        settings: A statement that applies the settings to the current transaction.
    """

    def __init__(self, connection: psycopg.Connection[Row], settings: sql.Composed, alias: str, pooler: Pooler) -> None:
        super().__init__(connection, alias)
        self.pooler = pooler
        self._settings = settings
        self._is_in_transaction = False

    def send(self, name: str, params: Params | None = None) -> psycopg.Cursor[Row]:
        """Run a statement and return its cursor. Outside a transaction, wrap it in one, in the same round trip."""
        if self._is_in_transaction:
            return super().send(name, params)
        with self.pipelined_transaction():
            return super().send(name, params)

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Start a transaction, or a savepoint if one is already open."""
        if self._is_in_transaction:
            with super().transaction():
                yield
            return
        with self._tracking_transaction():
            try:
                self.connection.execute(_BEGIN + sql.SQL("; ") + self._settings)
                yield
                self.connection.execute("commit")
            except BaseException:
                with suppress(psycopg.Error):
                    self.connection.rollback()
                raise

    @contextmanager
    def pipelined_transaction(self, meanwhile: Callable[[], None] = lambda: None) -> Iterator[None]:
        with self._tracking_transaction(), super().pipelined_transaction(meanwhile):
            yield
        self._release_server_connection()

    def _release_server_connection(self) -> None:
        """Make the pooler release the server connection.

        psycopg may send a Flush message after a pipeline has ended. The server doesn't respond to it, and PgBouncer
        (seen with 1.18) keeps the connection reserved until a response arrives.
        """
        self.connection.execute("select 1", prepare=False)

    def _begin(self) -> None:
        for each in (_BEGIN, self._settings):  # Maintenance recognizes a frozen pipeline of ours by this prefix.
            self.connection.execute(sql.SQL(ON_PRIMARY) + each)

    @contextmanager
    def _tracking_transaction(self) -> Iterator[None]:
        self._is_in_transaction = True
        try:
            yield
        finally:
            self._is_in_transaction = False


def pooler_of(gateway: Gateway) -> Pooler:
    return gateway.pooler if isinstance(gateway, ProxiedGateway) else Pooler.NONE
