"""Startup of ``pgbroker_worker --processes``. Shutdown is covered by the scenario tests."""

import re
import signal

import pytest
from django.core.management import CommandError, call_command

from tests.maintenance.waiting import wait_until
from tests.messages import mentioning, mentions
from tests.worker_processes.processes import ManageProcess, database_of_this_run

pytestmark = pytest.mark.slow


@pytest.fixture
def start(broker_database):
    started = []

    def start(*arguments, **more):
        started.append(ManageProcess(("pgbroker_worker", *arguments), {}, database_of_this_run(), more))
        return started[-1]

    yield start
    for process in started:
        process.kill()


@pytest.mark.parametrize("number", [0, 65, -1])
def test_invalid_process_count_is_rejected(broker_database, number):
    with pytest.raises(CommandError, match=mentioning("--processes", 64, number)):
        call_command("pgbroker_worker", f"--processes={number}")


def test_processes_option_is_rejected_through_call_command(broker_database):
    with pytest.raises(CommandError, match=mentioning("manage.py pgbroker_worker", "--processes", "call_command")):
        call_command("pgbroker_worker", "--processes=2")


def test_process_that_cannot_start_is_restarted_with_backoff(start):
    supervisor = start("--processes", "1", DJANGO_SETTINGS_MODULE="tests.management.broken_child")
    waits = []

    def has_tried_three_times():
        waits[:] = map(float, re.findall(r"supervisor\.worker_restarted.*?(\d+\.\d) ?s\b", supervisor.output))
        return len(waits) >= 3

    wait_until(has_tried_three_times, "three tries", seconds=60)
    for wait, max_wait in zip(waits, (1, 2, 4), strict=False):
        assert max_wait / 2 <= wait <= max_wait
    assert supervisor.has_logged("broken for worker processes")

    supervisor.send(signal.SIGTERM)
    assert supervisor.wait() == 1
    assert not supervisor.has_logged("worker.started")


def test_banner_describes_the_processes(start):
    supervisor = start("--processes", "2", "--concurrency", "3", "--queues", "a,b", "--strict", "--until-empty")
    assert supervisor.wait(60) == 0
    first = supervisor.lines[0]
    # Each process has connections for polling, heartbeat, notifier, LISTEN and three slots. Two also run maintenance.
    assert mentions(first, 2, 3, "a", "b", 12)
    assert sum(mentions(line, 3, "a", "b", "connections") for line in supervisor.lines) == 1


def test_process_titles_are_set_if_setproctitle_is_installed(start, tmp_path):
    """A stub that prints the title stands in for the package."""
    (tmp_path / "setproctitle.py").write_text("def setproctitle(title):\n    print('TITLE', title, flush=True)\n")
    supervisor = start("--processes", "2", "--concurrency", "3", "--queues", "a,b", PYTHONPATH=f"{tmp_path}")
    for title in ("supervisor: 2 workers", "worker 1/2: a,b: 0 of 3 running", "worker 2/2: a,b: 0 of 3 running"):
        wait_until(lambda title=title: supervisor.has_logged(f"TITLE pgbroker {title}"), title, seconds=60)
    supervisor.send(signal.SIGTERM)
    assert supervisor.wait() == 0
