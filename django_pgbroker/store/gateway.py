"""Run named SQL statements, on an internal psycopg connection or on the caller's Django connection."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from contextvars import ContextVar
from datetime import UTC, datetime
from functools import cache
from typing import Any

import psycopg
from django.db import DEFAULT_DB_ALIAS, DatabaseError, InterfaceError, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorWrapper
from psycopg import generators
from psycopg.abc import AdaptContext, Buffer
from psycopg.adapt import Loader
from psycopg.pq import ExecStatus, Format, PipelineStatus, TransactionStatus
from psycopg.pq.abc import PGresult

from django_pgbroker.cursor_wrappers import is_wrapped
from django_pgbroker.jit import execute_without_jit, surround, without_jit
from django_pgbroker.store.statement import statement

_CURSOR_ATTRIBUTE = "_pgbroker_cursor"

type Params = Mapping[str, Any]
type Row = tuple[Any, ...]

_SAVEPOINT = "pgbroker_guard"
_READ_COMMITTED = "set local transaction_isolation = 'read committed'"
_FAIL = "do $$ begin raise 'A django_pgbroker call failed halfway. Roll back the transaction.'; end $$"

#: Statements that return many numbers or bytes, which are cheaper to send and to read in binary format.
_BINARY_RESULTS = frozenset(
    {
        "claim_jobs",
        "prefetch_jobs",
        "claim_fair_jobs",
        "claim_jobs_from_bound",
        "claim_fair_jobs_from_bounds",
        "admit_jobs",
        "claim_only_job",
        "claim_successors",
        "fetch_arguments",
    }
)

#: The statements that enqueue through one function call. They are too frequent to pay for turning JIT off, and can't
#: trigger it.
SINGLE_INSERTS = ("insert_job", "insert_keyed_job", "insert_tagged_job", "insert_workflow")

_default_lock_timeout: ContextVar[int | None] = ContextVar("pgbroker_lock_timeout", default=None)

#: The connection on which statements get no savepoints, because an error undoes the whole call or the transaction.
_unguarded: ContextVar[BaseDatabaseWrapper | None] = ContextVar("pgbroker_unguarded", default=None)


class ReusedCursor:
    """Use ``with ReusedCursor(connection) as cursor`` in place of ``with connection.cursor() as cursor``.

    Creating a cursor would take a tenth of the time of a single enqueue, so this keeps one per connection. The cursor
    keeps its last parameters and rows in memory, so use it only for small ones. Nothing is reused while queries are
    logged, or if a backend or a test tool has replaced ``cursor()``.
    """

    def __init__(self, connection: BaseDatabaseWrapper) -> None:
        self._connection = connection
        self._can_reuse = not connection.queries_logged and _has_standard_cursor(connection)

    def __enter__(self) -> CursorWrapper:
        connection = self._connection
        # Removed while in use, because an execute wrapper can enqueue a job too.
        cursor: CursorWrapper | None = vars(connection).pop(_CURSOR_ATTRIBUTE, None) if self._can_reuse else None
        if cursor is not None:
            # Skipping connection.cursor() must not skip its checks for other threads, dead connections and async code.
            connection.validate_thread_sharing()
            connection.close_if_health_check_failed()
            connection.ensure_connection()
        raw = connection.connection
        if cursor is None or cursor.cursor.connection is not raw or type(cursor.cursor) is not raw.cursor_factory:
            cursor = connection.cursor()
        self._cursor = cursor
        return cursor

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        if self._can_reuse and error_type is None:
            vars(self._connection)[_CURSOR_ATTRIBUTE] = self._cursor
        else:
            self._cursor.close()


def _has_standard_cursor(connection: BaseDatabaseWrapper) -> bool:
    for name in ("cursor", "_cursor"):
        if getattr(getattr(connection, name), "__func__", None) is not getattr(BaseDatabaseWrapper, name):
            return False
    return True


class UTCLoader(Loader):
    """Load ``timestamptz`` in UTC. Python compares and subtracts two times of one local zone by their wall clocks."""

    def __init__(self, oid: int, context: AdaptContext | None = None) -> None:
        super().__init__(oid, context)
        standard = psycopg.adapters.get_loader(oid, Format.TEXT)
        assert standard is not None
        self._standard = standard(oid, context)

    def load(self, data: Buffer) -> datetime:
        time: datetime = self._standard.load(data)
        return time.astimezone(UTC)


class Gateway:
    """Runs named statements on an internal psycopg connection. Errors are psycopg's.

    Args:
        connection: An open connection in autocommit mode, from ``runtime.db.connections``.
        alias: The key of ``settings.DATABASES`` that the connection was created from.
    """

    def __init__(self, connection: psycopg.Connection[Row], alias: str = DEFAULT_DB_ALIAS) -> None:
        self.connection = connection
        self.alias = alias

    @property
    def process_id(self) -> int | None:
        """The backend's process ID, or ``None`` if it can change between transactions."""
        return self.connection.info.backend_pid

    def set_response_timeout(self, seconds: float) -> None:
        """Limit how long to wait for each response from the server, including a wait in progress."""
        self.connection.silence_seconds = seconds  # type: ignore[attr-defined]

    def send(self, name: str, params: Params | None = None) -> psycopg.Cursor[Row]:
        """Run a statement and return its cursor. In a pipeline, the result arrives later."""
        values = params or {}
        if self.connection.cursor_factory is not psycopg.Cursor:  # Django's connection, during migrate.
            shared = self.connection.cursor()
            execute_without_jit(shared, statement(name).text, lambda text: shared.execute(text, values))
            return shared
        text, names = statement(name).numbered
        cursor = psycopg.RawCursor(self.connection)
        return cursor.execute(text, [values[each] for each in names], binary=name in _BINARY_RESULTS)

    def fetch(self, name: str, params: Params | None = None) -> list[Row]:
        """Run a statement and return its rows."""
        return self.send(name, params).fetchall()

    def fetch_guarded(self, name: str, params: Params | None = None) -> list[Row]:
        """As in ``CallerGateway``. There is no caller's transaction to protect."""
        return self.fetch(name, params)

    def fetch_one(self, name: str, params: Params | None = None) -> Row:
        """Run a statement that always returns one row, and return that row."""
        row = self.send(name, params).fetchone()
        if row is None:
            raise LookupError(f"Statement {name} returned no rows.")
        return row

    def execute(self, name: str, params: Params | None = None) -> int:
        """Run a statement and return the number of affected rows."""
        return self.send(name, params).rowcount

    @contextmanager
    def transaction(self) -> Iterator[None]:
        with self.connection.transaction():
            yield

    @contextmanager
    def pipelined_transaction(self, meanwhile: Callable[[], None] = lambda: None) -> Iterator[None]:
        """Run the block's statements in one transaction and one round trip. Read their results after the block.

        Args:
            meanwhile: Called after all statements and the COMMIT are sent, before waiting for the results.

        Raises:
            psycopg.Error: A statement failed and the transaction was rolled back, or the connection was lost. In that
                case, the transaction may have committed.
        """
        try:
            with self.connection.pipeline():
                self._begin()
                yield
                self.connection.execute("commit")
                meanwhile()
        except BaseException:
            with suppress(psycopg.Error):
                self.connection.rollback()
            raise

    def _begin(self) -> None:
        self.connection.execute("begin")


class CallerGateway:
    """Runs named statements on the caller's Django connection, inside the caller's transaction. Errors are Django's.

    Args:
        alias: A key of ``settings.DATABASES``.
        connection: Another Django connection to the same database. The default is this thread's connection.
    """

    def __init__(self, alias: str = DEFAULT_DB_ALIAS, connection: BaseDatabaseWrapper | None = None) -> None:
        self.alias = alias
        self._connection = connection

    @property
    def connection(self) -> BaseDatabaseWrapper:
        """The connection that was passed in, or else that of the first thread to use this gateway."""
        if self._connection is None:
            self._connection = connections[self.alias]
        return self._connection

    @property
    def is_in_transaction(self) -> bool:
        """Whether a transaction is open, through ``atomic()``, disabled autocommit or a raw BEGIN."""
        connection = self.connection
        if connection.in_atomic_block:
            return True
        if connection.connection is None:
            connection.ensure_connection()
        return not connection.autocommit or connection.connection.pgconn.transaction_status != TransactionStatus.IDLE

    @property
    def uses_savepoints(self) -> bool:
        """False for all gateways on this connection inside ``without_savepoints()`` and ``in_one_savepoint()``."""
        return _unguarded.get() is not self.connection

    def read_transaction_start(self) -> object:
        """Return when the open transaction began. The query is hidden from wrappers and from Django's query log."""
        self.connection.ensure_connection()
        with self.connection.wrap_database_errors:
            return self.connection.connection.execute("select now()::text", prepare=False).fetchone()

    def fetch(self, name: str, params: Params | None = None) -> list[Row]:
        """Run a statement and return its rows."""
        with self._open_cursor(name) as cursor, self._without_jit(name):
            _execute(cursor, name, params)
            return list(cursor.fetchall())

    @property
    def can_combine(self) -> bool:
        """Whether the open connection accepts several statements in one query."""
        return not self._binds_on_server and self.connection.connection.pgconn.pipeline_status == PipelineStatus.OFF

    def fetch_pair(self, first: str, second: str, params: Params) -> tuple[list[Row], list[Row]]:
        """Run two statements in one round trip and one transaction, and return their rows. Requires ``can_combine``.

        If another package wraps the cursor, the second statement is left out and has no rows.
        """
        with self._open_cursor(first) as cursor, self._without_jit(first):
            if is_wrapped(cursor):
                _execute(cursor, first, params)
                return cursor.fetchall(), []
            cursor.execute(f"{statement(first).text}; {statement(second).text}", params)
            rows = cursor.fetchall()
            cursor.nextset()
            return rows, cursor.fetchall()

    def _without_jit(self, name: str) -> AbstractContextManager[None]:
        return nullcontext() if name in SINGLE_INSERTS else without_jit(self.connection)

    def execute(self, name: str, params: Params | None = None) -> int:
        """Run a statement and return the number of affected rows."""
        with self.connection.cursor() as cursor, without_jit(self.connection):
            _execute(cursor, name, params)
            return int(cursor.rowcount)

    def fetch_guarded(self, name: str, params: Params | None = None) -> list[Row]:
        """Run a statement in a savepoint and return its rows. An error leaves the caller's transaction usable.

        SAVEPOINT, the statement and RELEASE are sent in one round trip. They are sent separately if the connection
        can't combine statements, as with server-side binding, in a pipeline or under another package's wrapper.
        """
        connection = self.connection
        if not (self.is_in_transaction and self.uses_savepoints):
            return self.fetch(name, params)
        connection.ensure_connection()
        raw = connection.connection
        if raw.pgconn.pipeline_status != PipelineStatus.OFF:
            with raw.pipeline() as pipeline:
                return self._fetch_with_separate_savepoint(name, params, pipeline.sync)
        # Another encoding can reject the whole string, before the savepoint exists.
        if self._binds_on_server or raw.pgconn.parameter_status(b"server_encoding") != b"UTF8":
            return self._fetch_with_separate_savepoint(name, params, lambda: None)
        with self._open_cursor(name) as cursor:
            if not is_wrapped(cursor):
                try:
                    cursor.execute(_wrap_in_savepoint(name), params or {})
                except (DatabaseError, InterfaceError):
                    self._roll_back_to_savepoint()
                    raise
                for _ in range(1 if name in SINGLE_INSERTS else 2):
                    cursor.nextset()
                return list(cursor.fetchall())
        try:
            self.run_unwrapped(f"savepoint {_SAVEPOINT}")
            rows = self.fetch(name, params)
        except (DatabaseError, InterfaceError):
            self._roll_back_to_savepoint()
            raise
        self.run_unwrapped(f"release savepoint {_SAVEPOINT}")
        return rows

    def run_sql(self, text: str) -> list[Row]:
        """Run a generated statement that has no parameters, and return its rows, if any."""
        with self.connection.cursor() as cursor, without_jit(self.connection):
            if is_wrapped(cursor):  # With a wrapper's parameters, a percent sign would start a placeholder.
                cursor.execute(text.replace("%", "%%"), [])
            else:
                cursor.execute(text)
            return list(cursor.fetchall()) if cursor.description else []

    def run_unwrapped(self, text: str) -> None:
        """Run a statement that controls the open transaction, hidden from wrappers and from Django's query log."""
        self.connection.validate_no_broken_transaction()
        with self.connection.wrap_database_errors:
            self.connection.connection.execute(text, prepare=False)

    def _fetch_with_separate_savepoint(self, name: str, params: Params | None, sync: Callable[[], None]) -> list[Row]:
        with self.connection.cursor() as cursor:
            cursor.execute(f"savepoint {_SAVEPOINT}")
            try:
                rows = self.fetch(name, params)
            except (DatabaseError, InterfaceError):
                # After an error, a pipeline ignores all statements until the next sync.
                sync()
                self._roll_back_to_savepoint()
                sync()
                raise
            cursor.execute(f"release savepoint {_SAVEPOINT}")
            return rows

    @contextmanager
    def all_or_nothing(
        self, lock_timeout_milliseconds: int | None = None, *, read_committed: bool = False
    ) -> Iterator[None]:
        """Run the block in a transaction, or in a savepoint if the caller has a transaction open.

        Args:
            lock_timeout_milliseconds: The maximum wait for a lock. Ignored in the caller's transaction.
            read_committed: Override the project's isolation level, unless the transaction is the caller's. A lock
                timeout implies this, because the statement after a lock wait must see what the lock's holder committed.
        """
        if not self.uses_savepoints:
            yield
            return
        connection = self.connection
        if lock_timeout_milliseconds is None:
            lock_timeout_milliseconds = _default_lock_timeout.get()
        is_own = not (connection.in_atomic_block or self.is_in_transaction)
        if is_own or connection.in_atomic_block:
            with transaction.atomic(using=self.alias):
                if is_own and (read_committed or lock_timeout_milliseconds is not None):
                    self.run_unwrapped(_READ_COMMITTED)
                if is_own and lock_timeout_milliseconds is not None:
                    with connection.cursor() as cursor:
                        cursor.execute(f"set local lock_timeout = {int(lock_timeout_milliseconds)}")
                yield
            return
        # The transaction was opened manually, so atomic() doesn't know about it.
        with connection.cursor() as cursor:
            cursor.execute(f"savepoint {_SAVEPOINT}")
            try:
                yield
            except BaseException:
                self._roll_back_to_savepoint()
                raise
            cursor.execute(f"release savepoint {_SAVEPOINT}")

    @contextmanager
    def in_one_savepoint(self, *, read_committed: bool = False) -> Iterator[None]:
        """Like ``all_or_nothing()``, for a block that any error ends. Its parts get no savepoints of their own."""
        with self.all_or_nothing(read_committed=read_committed), _setting_unguarded(self.connection):
            yield

    @contextmanager
    def without_savepoints(self, refusals: tuple[type[Exception], ...] = ()) -> Iterator[None]:
        """Run the block directly in the caller's transaction, which can't commit after an error, as with ``save()``.

        Args:
            refusals: The errors that the block raises before it stores anything. They leave the transaction usable,
                unless a database error has caused them.
        """
        token = _unguarded.set(self.connection)
        try:
            yield
        except BaseException as error:
            if not isinstance(error, refusals) or isinstance(error.__cause__, DatabaseError):
                self._fail_transaction()
            raise
        finally:
            _unguarded.reset(token)

    def _fail_transaction(self) -> None:
        connection = self.connection
        if connection.in_atomic_block:
            # Otherwise atomic() would commit, or appear to, and run its callbacks.
            transaction.set_rollback(True, self.alias)
        elif connection.connection and connection.connection.pgconn.transaction_status == TransactionStatus.INTRANS:
            # Django's commit() ignores that flag. After a failed statement, the server rolls back instead.
            with suppress(psycopg.Error):
                connection.connection.execute(_FAIL, prepare=False)

    @contextmanager
    def limiting_lock_waits(self, milliseconds: int) -> Iterator[None]:
        """Give the block's transactions a default lock timeout. An open transaction keeps it until it ends."""
        if self.is_in_transaction:
            self.execute("set_default_lock_timeout", {"milliseconds": milliseconds})
        token = _default_lock_timeout.set(milliseconds)
        try:
            yield
        finally:
            _default_lock_timeout.reset(token)

    def send_closing(self, name: str, params: Params, *, may_commit: bool) -> None:
        """Run the last statement of an ``atomic()`` block. With ``may_commit``, add its COMMIT if possible.

        The statement's errors are psycopg's. Those of the commit are Django's, as at the end of the block.
        """
        connection = self.connection
        raw = connection.connection
        commits = may_commit and not self._binds_on_server
        try:
            raw.execute(statement(name).text + ("; commit" if commits else ""), params)
        except psycopg.Error:
            if raw.pgconn.transaction_status == TransactionStatus.INERROR:
                raise
            with connection.wrap_database_errors:
                raise

    def _open_cursor(self, name: str) -> AbstractContextManager[CursorWrapper]:
        """Return a cursor that reads times in UTC, whatever ``USE_TZ`` and the connection's time zone are."""
        # A reused cursor keeps its last parameters and rows, so only small and frequent statements get one.
        if name in SINGLE_INSERTS:
            return ReusedCursor(self.connection)
        cursor = self.connection.cursor()
        if self.connection.timezone is not UTC:
            cursor.adapters.register_loader("timestamptz", UTCLoader)
        return cursor

    @property
    def _binds_on_server(self) -> bool:
        factory = self.connection.connection.cursor_factory
        return not (isinstance(factory, type) and issubclass(factory, psycopg.ClientCursor))

    def _roll_back_to_savepoint(self) -> None:
        try:
            with self.connection.cursor() as cursor:
                cursor.execute(f"rollback to savepoint {_SAVEPOINT}")
                cursor.execute(f"release savepoint {_SAVEPOINT}")
        except (DatabaseError, InterfaceError):
            # The transaction is beyond repair, so Django must not commit it.
            if self.connection.in_atomic_block:
                transaction.set_rollback(True, self.alias)


def with_savepoints() -> AbstractContextManager[None]:
    """Restore savepoints for the project's code, if it runs in the middle of a call and may continue after an error."""
    return _setting_unguarded(None)


@contextmanager
def _setting_unguarded(connection: BaseDatabaseWrapper | None) -> Iterator[None]:
    token = _unguarded.set(connection)
    try:
        yield
    finally:
        _unguarded.reset(token)


def read_results(connection: psycopg.Connection[Any]) -> list[PGresult]:
    """Wait for the results of a query string that was sent with ``connection.pgconn.send_query()``."""
    results: list[PGresult] = connection.wait(generators.execute(connection.pgconn))
    for result in results:
        if result.status == ExecStatus.FATAL_ERROR:
            raise psycopg.errors.error_from_result(result, encoding=connection.info.encoding)
    return results


def run_directly(connection: psycopg.Connection[Any], text: str) -> PGresult:
    """Return the last result of a query string. It passes no cursor or wrapper, and starts no transaction."""
    with connection.lock:
        connection.pgconn.send_query(text.encode())
        return read_results(connection)[-1]


@cache
def _wrap_in_savepoint(name: str) -> str:
    text = statement(name).text if name in SINGLE_INSERTS else surround(statement(name).text)
    return f"savepoint {_SAVEPOINT}; {text}; release savepoint {_SAVEPOINT}"


def _execute(cursor: CursorWrapper, name: str, params: Params | None) -> None:
    # A wrapper can only add statements with client-side binding. Its parameters may be positional, or change a dict.
    if is_wrapped(cursor) and isinstance(cursor.cursor, psycopg.ClientCursor):
        text, names = statement(name).positional
        cursor.execute(text, [(params or {})[each] for each in names])
    else:
        cursor.execute(statement(name).text, params or {})


@contextmanager
def autocommit(connection: BaseDatabaseWrapper) -> Iterator[None]:
    """Commit the block's statements on a connection with ``AUTOCOMMIT = False``, unless a transaction is open."""
    if connection.settings_dict["AUTOCOMMIT"] or connection.get_autocommit() or not _is_idle(connection):
        yield
        return
    connection.set_autocommit(True)
    try:
        yield
    finally:
        if _is_idle(connection):
            connection.set_autocommit(False)


def _is_idle(connection: BaseDatabaseWrapper) -> bool:
    raw = connection.connection
    return (
        not connection.in_atomic_block and raw is not None and raw.pgconn.transaction_status == TransactionStatus.IDLE
    )


@contextmanager
def separate_transaction(alias: str, lock_timeout_milliseconds: int) -> Iterator[CallerGateway]:
    """Run the block in its own transaction on a new thread's Django connection, which is closed afterwards."""
    connection = connections[alias]
    try:
        connection.ensure_connection()
        connection.set_autocommit(False)
        gateway = CallerGateway(alias, connection)
        gateway.run_unwrapped(_READ_COMMITTED)
        with connection.cursor() as cursor:
            # Behind a transaction pooler, a session-level setting would leak to other clients.
            cursor.execute(f"set local lock_timeout = {int(lock_timeout_milliseconds)}")
        yield gateway
        connection.commit()
    finally:
        with suppress(DatabaseError, InterfaceError):
            connection.close()
