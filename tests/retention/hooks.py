"""Functions for ``RETENTION["before_drop"]``."""

import pytest
from django.db import connections

COPY = f"{__name__}.copy"

#: The job IDs that ``copy`` has read from each table.
COPIED = {}


def copy(*, database, table, partition, start, end):
    with connections[database].cursor() as cursor:
        cursor.execute(f"select * from {table} where finished_at >= %s and finished_at < %s order by 1", [start, end])
        for row in cursor.fetchall():
            COPIED.setdefault(table, []).append(row[0])


async def asynchronous(**arguments):
    copy(**arguments)


@pytest.fixture
def copied(history):
    history.configure(before_drop=COPY)
    COPIED.clear()
    return COPIED
