"""The ``pgbroker_scheduler`` command."""

import pytest
from django.core.management import call_command

from django_pgbroker.domain.states import JobState
from tests.maintenance.waiting import wait_until
from tests.management.processes import manage
from tests.messages import mentions, numbers_in

pytestmark = pytest.mark.slow


def test_once_promotes_due_jobs_resumes_queues_and_prints_counts(rows, capsys):
    job = rows.job(rows.queue(), JobState.SCHEDULED, due_in=-1)
    rows.run("update pgbroker.queue set paused_at = now() - interval '2 s', resume_at = now() - interval '1 s'")
    call_command("pgbroker_scheduler", "--once")
    assert [(line.partition(":")[0], *numbers_in(line)) for line in capsys.readouterr().out.splitlines()] == [
        ("scheduler", 0), ("promoter", 1), ("resumer", 1), ("group_folder", 0), ("settler", 0), ("deadlines", 0),
        ("deferred", 0), ("signals", 0), ("schedule_retrier", 0), ("frozen_sessions", 0),
    ]  # fmt: skip
    assert rows.state_of(job) is JobState.PENDING
    assert rows.one("select paused_at from pgbroker.queue") is None


def test_runs_until_sigterm_and_exits_with_status_zero(rows):
    job = rows.job(rows.queue(), JobState.SCHEDULED, due_in=-1)
    with manage("pgbroker_scheduler") as process:
        wait_until(lambda: rows.state_of(job) is JobState.PENDING, "the job is promoted")
        process.terminate()
        output, _ = process.communicate(timeout=60)
    assert process.returncode == 0, output
    assert mentions(output.splitlines()[-1].lower(), "scheduler", "stopped")
