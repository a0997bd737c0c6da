"""A fork opens its own connections, and leaves its parent's alone."""

import os
import threading
from contextlib import nullcontext
from unittest.mock import patch

import pytest
from django.db import connections, transaction

from django_pgbroker.runtime.db.forks import close_pools, protect_forks
from tests.row_level_security.roles import run_sql

pytestmark = [pytest.mark.oldest, pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")]


@pytest.fixture(params=[{}, {"pool": {"min_size": 1, "max_size": 1}}], ids=["plain", "pool"])
def wrapper(request, broker_database):
    protect_forks()
    wrapper = connections["default"]
    wrapper.close()
    with patch.dict(wrapper.settings_dict, CONN_MAX_AGE=0, OPTIONS=request.param):
        yield wrapper
        wrapper.close()
        wrapper.close_pool()


def read_process_id():
    return run_sql("select pg_backend_pid()")[0][0]


def in_fork(function):
    reader, writer = os.pipe()
    if (child := os.fork()) == 0:
        try:
            os.write(writer, b"%d" % function())
            connections.close_all()
        finally:
            os._exit(0)
    os.close(writer)
    os.waitpid(child, 0)
    with os.fdopen(reader) as answer:
        return int(answer.read())


@pytest.mark.parametrize("block", [nullcontext, transaction.atomic])
def test_a_fork_gets_its_own_session(wrapper, block):
    with block():
        ours = read_process_id()
        assert in_fork(read_process_id) != ours
        assert read_process_id() == ours


def test_a_thread_without_connections_can_fork(wrapper):
    ours, theirs = read_process_id(), []
    wrapper.close()
    thread = threading.Thread(target=lambda: theirs.append(in_fork(read_process_id)))
    thread.start()
    thread.join(60)
    assert len({ours, *theirs}) == 2


def test_a_fork_keeps_the_projects_execute_wrappers(wrapper):
    read_process_id()
    with wrapper.execute_wrapper(lambda execute, _, *args: execute("select 7", *args)):
        assert in_fork(read_process_id) == 7


def test_an_unused_pool_is_closed(wrapper):
    read_process_id()
    raw = wrapper.connection
    wrapper.close()
    close_pools()
    assert raw.closed
