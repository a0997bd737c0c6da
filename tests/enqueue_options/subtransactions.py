"""Count the subtransaction IDs that the server hands out, and open each kind of transaction."""

from contextlib import contextmanager

from django.db import connections, transaction

from django_pgbroker.runtime.db.savepoints import CALLS_WITH_SAVEPOINTS

#: More calls than PostgreSQL caches subtransactions.
LOOP = 70


def count_subtransactions(other, using="default"):
    """Return the IDs that were assigned since the open transaction got its own, including those rolled back.

    ``other`` is a connection in autocommit mode. Nothing else may write to the server in the meantime.
    """
    with connections[using].cursor() as cursor:
        cursor.execute("select pg_current_xact_id()::text::bigint")
        [own] = cursor.fetchone()
    [newest] = other.execute("select pg_current_xact_id()::text::bigint").fetchone()
    return newest - own - 1


def use_up_savepoints(handler):
    for n in range(CALLS_WITH_SAVEPOINTS):
        handler.enqueue(n)


@contextmanager
def autocommit_off():
    transaction.set_autocommit(False)
    try:
        yield
        transaction.commit()
    finally:
        transaction.rollback()
        transaction.set_autocommit(True)


@contextmanager
def atomic_without_autocommit():
    with autocommit_off(), transaction.atomic():
        yield


@contextmanager
def raw_begin():
    connections["default"].cursor().execute("begin")
    try:
        yield
    finally:
        connections["default"].cursor().execute("commit")
