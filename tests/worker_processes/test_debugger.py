"""``pgbroker_run`` with an interactive debugger."""

import json
import os
import subprocess
import sys

import pytest

from django_pgbroker.domain.states import JobState
from tests.worker_processes import jobs
from tests.worker_processes.processes import PROJECT, QUICK, SHORT_LEASE, database_of_this_run

pytestmark = pytest.mark.slow

SECONDS = 60


def run(job_id, keys):
    """Run the command with this text on stdin, and return its exit status and output."""
    environment = {key: value for key, value in os.environ.items() if key not in ("DATABASE_URL", "PYTHONBREAKPOINT")}
    done = subprocess.run(
        [sys.executable, "manage.py", "pgbroker_run", str(job_id)],
        cwd=PROJECT,
        env={
            **environment,
            "DJANGO_SETTINGS_MODULE": "tests.worker_processes.settings",
            "SCENARIO_DATABASE": json.dumps(database_of_this_run()),
            "SCENARIO_PGBROKER": json.dumps(QUICK | SHORT_LEASE),
        },
        input=keys,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=SECONDS,
        check=False,
    )
    return done.returncode, done.stdout


def test_debugger_can_pause_for_longer_than_the_lease_and_the_timeout(tracker):
    handle = tracker.enqueue(jobs.debugged)
    pause = SHORT_LEASE["LEASE_SECONDS"] + 1
    status, output = run(handle.id, f"import time; time.sleep({pause})\nprint('word is', word)\ncontinue\n")
    assert status == 0, output
    assert "word is looked at" in output
    assert "(Pdb)" in output
    assert '"looked at"' in output
    assert handle.status() is JobState.COMPLETED
    assert tracker.count("done") == 1


def test_leaving_the_debugger_fails_the_attempt(tracker):
    handle = tracker.enqueue(jobs.debugged)
    status, output = run(handle.id, "quit\n")
    assert status == 1, output
    assert "BdbQuit" in output or "SystemExit" in output  # pdb exits since Python 3.14
    assert handle.status() is JobState.PENDING
    assert not tracker.count("done")
