"""Reuse one cursor per Django connection. Creating a cursor would take a tenth of the time of a single enqueue."""

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorWrapper

_ATTRIBUTE = "_pgbroker_cursor"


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
        cursor: CursorWrapper | None = vars(connection).pop(_ATTRIBUTE, None) if self._can_reuse else None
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
            vars(self._connection)[_ATTRIBUTE] = self._cursor
        else:
            self._cursor.close()


def _has_standard_cursor(connection: BaseDatabaseWrapper) -> bool:
    for name in ("cursor", "_cursor"):
        if getattr(getattr(connection, name), "__func__", None) is not getattr(BaseDatabaseWrapper, name):
            return False
    return True
