"""A benchmark that is interrupted, or whose worker dies, leaves no process or database behind."""

import os
import signal

import pytest
from django.db import connection

from tests.bench.processes import (
    check_nothing_is_left,
    count_sessions,
    processes_of_session,
    scratch_name,
    start_bench,
)
from tests.maintenance.waiting import wait_until
from tests.messages import Mentions

# In one transaction pg_stat_activity would never change.
pytestmark = [pytest.mark.drill, pytest.mark.django_db(transaction=True)]


@pytest.fixture
def bench(request):
    """A long benchmark that is already running. The default is ``churn``."""
    process = start_bench(getattr(request, "param", "churn"), "--seconds", "300")
    try:
        wait_until(lambda: count_sessions(process.pid, "listener") == 1, "its worker is there", seconds=60)
        yield process
    finally:
        for process_id in processes_of_session(process.pid):
            os.kill(process_id, signal.SIGKILL)
        process.communicate()
        with connection.cursor() as cursor:
            cursor.execute(f"drop database if exists {scratch_name(process.pid)} with (force)")


def test_ctrl_c_ends_everything(bench):
    os.killpg(bench.pid, signal.SIGINT)
    _, errors = bench.communicate(timeout=60)
    assert bench.returncode == 130, errors
    assert "Traceback" not in errors
    check_nothing_is_left(bench.pid)


def test_sigterm_cleans_up_even_if_it_is_sent_twice(bench):
    bench.terminate()
    bench.terminate()
    _, errors = bench.communicate(timeout=60)
    assert bench.returncode == 130, errors
    check_nothing_is_left(bench.pid)


def test_a_worker_that_dies_ends_the_bench_with_a_reason(bench):
    for process_id in worker_processes(bench.pid):
        os.kill(process_id, signal.SIGKILL)
    _, errors = bench.communicate(timeout=60)
    assert bench.returncode == 1
    assert errors == Mentions("worker", -9)
    check_nothing_is_left(bench.pid)


# An idle worker writes nothing, so a broken pipe can't be what ends it.
@pytest.mark.parametrize("bench", ["idle"], indirect=True)
def test_workers_end_when_the_bench_is_killed(bench):
    assert len(worker_processes(bench.pid)) == 1
    bench.kill()
    bench.wait()
    wait_until(lambda: not processes_of_session(bench.pid), "the workers have exited")
    wait_until(lambda: not count_sessions(bench.pid, "worker"), "its session is over")


def worker_processes(session_id):
    """Return the worker processes, excluding the benchmark itself and multiprocessing's resource tracker."""
    found = []
    for process_id in processes_of_session(session_id):
        with open(f"/proc/{process_id}/cmdline") as file:  # noqa: PTH123 - no file of ours
            if "spawn_main" in file.read():
                found.append(process_id)
    return found
