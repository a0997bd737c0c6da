"""``--reload``: a real project folder whose jobs.py is edited while its worker runs."""

import os
import signal
import textwrap

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Worker
from tests.fixtures.python_path import python_path
from tests.maintenance.waiting import wait_until
from tests.worker.handlers import declare
from tests.worker_processes import jobs
from tests.worker_processes.processes import PROJECT, ManageProcess, database_of_this_run

pytestmark = pytest.mark.slow

__all__ = ["declare"]

SECONDS = 60

SETTINGS = """
from tests.worker_processes.settings import *
from tests.worker_processes.settings import INSTALLED_APPS

INSTALLED_APPS = [*INSTALLED_APPS, "reloaded"]
"""


class Project:
    """A folder with an app ``reloaded``, and the worker that runs it."""

    def __init__(self, folder):
        self.folder = folder
        self.write("reload_settings.py", SETTINGS)
        self.write("reloaded/__init__.py", "")
        self.write("reloaded/words.py", "WORD = 'first'")
        self.write_jobs("return WORD")
        self.worker = None

    def write(self, name, text):
        path = self.folder / name
        path.parent.mkdir(exist_ok=True)
        before = path.stat().st_mtime if path.exists() else 0
        path.write_text(textwrap.dedent(text))
        # The reloader compares modification times, so two edits must not share one.
        os.utime(path, (before + 5, before + 5) if before else None)

    def write_jobs(self, body):
        self.write(
            "reloaded/jobs.py",
            f"""
            from django_pgbroker import job
            from reloaded.words import WORD


            @job("reloaded.word")
            def word():
                {body}
            """,
        )

    def start(self, *arguments):
        more = {
            "DJANGO_SETTINGS_MODULE": "reload_settings",
            "PYTHONPATH": python_path(self.folder, PROJECT),
            "PYTHONDONTWRITEBYTECODE": "1",
        }
        command = ("pgbroker_worker", "--concurrency", "2", "--reload", *arguments)
        self.worker = ManageProcess(command, {}, database_of_this_run(), more)
        return self.worker

    def wait_for_worker(self, number):
        """Wait until this many workers have been started in total."""
        wait_until(
            lambda: self.worker.output.count("worker.started") >= number or not self.worker.is_alive,
            "it starts",
            SECONDS,
        )
        assert self.worker.is_alive, self.worker.output


@pytest.fixture
def project(tmp_path, tracker):
    project = Project(tmp_path)
    yield project
    if project.worker:
        project.worker.kill()
        print(project.worker.output)  # noqa: T201 - shown by pytest where a test fails
        wait_until(lambda: project.worker.has_closed_output, "all its processes are gone", SECONDS)


@pytest.fixture
def run_word(declare):
    """Return a function that enqueues the project's job and returns its result."""

    @declare("reloaded.word")
    def word():
        """A stub. The real handler is in the project folder."""

    def run_word():
        handle = word.enqueue()
        wait_until(lambda: handle.status() is JobState.COMPLETED, "it is done", SECONDS)
        return handle.result()

    return run_word


@pytest.mark.expects_errors("SyntaxError")
def test_edits_restart_the_worker_and_a_syntax_error_keeps_the_old_one(project, run_word):
    worker = project.start()
    project.wait_for_worker(1)
    assert run_word() == "first"

    project.write("reloaded/words.py", "WORD = 'second'")
    project.wait_for_worker(2)
    assert run_word() == "second"
    assert worker.has_logged("words.py")

    project.write_jobs("return WORD +")
    wait_until(lambda: worker.has_logged("SyntaxError"), "the syntax error is logged", SECONDS)
    assert run_word() == "second"

    project.write_jobs("return WORD + ' again'")
    project.wait_for_worker(3)
    assert run_word() == "second again"

    worker.send(signal.SIGTERM)
    assert worker.wait(SECONDS) == 0
    assert list(Worker.objects.order_by("id").values_list("stop_reason", flat=True)) == ["stopped"] * 3


def test_running_job_finishes_before_the_restart(project, tracker):
    worker = project.start()
    project.wait_for_worker(1)
    handle = tracker.enqueue(jobs.gated, gate="open")
    wait_until(lambda: tracker.count("begun"), "it runs")
    project.write("reloaded/words.py", "WORD = 'second'")
    wait_until(lambda: worker.has_logged("worker.draining"), "it drains", SECONDS)
    tracker.open("open")
    project.wait_for_worker(2)
    assert handle.status() is JobState.COMPLETED
    assert tracker.count("begun") == 1


def test_reload_cannot_be_combined_with_processes(project):
    worker = project.start("--processes", "2")
    assert worker.wait(SECONDS) == 1
    assert "--processes" in worker.output
