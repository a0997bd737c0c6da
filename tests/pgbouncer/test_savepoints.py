"""A transaction's calls are counted alone, also if other threads use the same server connections."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from django.db import connection, connections, transaction

from django_pgbroker.runtime.db.savepoints import CALLS_WITH_SAVEPOINTS
from django_pgbroker.runtime.names import declare_names
from tests.enqueue_options.subtransactions import autocommit_off

pytestmark = pytest.mark.slow

#: A row has the ID of the savepoint or the transaction that wrote it.
SAVEPOINTS = (
    "select count(distinct xmin::text) from pgbroker.job where id = any (%s) and xmin <> pg_current_xact_id()::xid"
)


@pytest.fixture(params=["pool", "pgbouncer", "both"])
def threads(request, broker_database):
    """Three threads, whose connections share two of the server's. Each is a function that runs a function there."""
    database = {**connection.settings_dict, "CONN_MAX_AGE": 0}
    if request.param != "pool":
        database |= request.getfixturevalue("start_bouncer")(2, rotates=True).database
    if request.param != "pgbouncer":
        database["OPTIONS"] = {**database["OPTIONS"], "pool": {"min_size": 2, "max_size": 2}}
    wrapper_class = type(connections["default"])

    def connect():
        connections["default"] = wrapper_class(database)

    with ExitStack() as stack:
        executors = [stack.enter_context(ThreadPoolExecutor(1, initializer=connect)) for _ in range(3)]
        threads = [lambda function, each=each: each.submit(function).result(60) for each in executors]
        yield threads
        for run in threads:
            run(connections.close_all)
        threads[0](lambda: connection.close_pool())  # noqa: PLW0108 - it must be that thread's connection


@pytest.mark.parametrize("begin", [transaction.atomic, autocommit_off])
def test_overlapping_requests_each_get_their_savepoints(threads, declare, begin):
    add = declare("tests.add")(lambda: None)
    declare_names("default")
    add.enqueue()

    def serve_request():
        ids = []
        with begin():
            for _ in range(2):
                ids += [add.enqueue().id for _ in range(CALLS_WITH_SAVEPOINTS - 1)]
                yield
            with connection.cursor() as cursor:
                [count] = cursor.execute(SAVEPOINTS, [ids]).fetchone()
        connection.close()
        yield count

    # A thread's first manual transaction is only identified after four calls.
    most = CALLS_WITH_SAVEPOINTS + (4 if begin is autocommit_off else 0)
    for index in range(3):
        requests = [(threads[each % 3], serve_request()) for each in (index, index + 1)]
        *_, counts = ([run(request.__next__) for run, request in requests] for _ in range(3))
        assert [CALLS_WITH_SAVEPOINTS <= count <= most for count in counts] == [True, True], counts
