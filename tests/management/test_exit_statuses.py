"""Exit statuses, broken pipes and confirmation prompts of commands that run as real processes."""

import json
import os
import pty
import socket
import subprocess
import sys

import pytest

from django_pgbroker.models import AuditEntry, Job
from tests import factories
from tests.management.commands import jobs, make_user
from tests.management.processes import PROJECT, database_url
from tests.messages import mentions

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def empty(broker_database: None) -> None:
    """Start every test with empty tables."""


def manage(*arguments: str, **options: object) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "manage.py", *arguments],
        cwd=PROJECT,
        env={**os.environ, "DATABASE_URL": options.pop("url", None) or database_url()},
        check=False,
        text=True,
        **{"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE} | options,
    )


def test_exit_statuses_match_the_help():
    job, other = factories.JobFactory(), factories.JobFactory()
    make_user("ada")
    cases = {
        2: ["cancel", str(job.pk), "--no-such-option"],
        1: ["cancel", str(job.pk), "--as", "nobody"],
        4: ["cancel", str(job.pk), "--as", "ada"],
        5: ["cancel", "999999"],
        3: ["cancel", str(job.pk), "999999", "--yes"],
        0: ["cancel", str(other.pk), "--json"],
    }
    for status, arguments in cases.items():
        if status in (1, 4, 5):
            # Status 3 shows that the returncode of a CommandError becomes the exit status.
            refused = jobs(*arguments)
            assert (refused.status, bool(refused.error)) == (status, True), arguments
            continue
        ran = manage("pgbroker_jobs", *arguments)
        assert ran.returncode == status, (arguments, ran.stderr)
        assert "Traceback" not in ran.stderr
        if status:
            assert ran.stderr.strip()
        else:
            assert json.loads(ran.stdout)["ids"] == [other.pk]
    assert not Job.objects.exists()
    assert AuditEntry.objects.count() == 2


def test_missing_subcommand_prints_the_usage():
    ran = manage("pgbroker_jobs")

    assert ran.returncode == 2
    assert "SUBCOMMAND" in ran.stderr


def test_unreachable_database_is_an_error_without_a_traceback():
    for command in (["pgbroker_jobs", "list"], ["pgbroker_audit"], ["pgbroker_redrive", "7"]):
        with socket.socket() as reserved:
            reserved.bind(("127.0.0.1", 0))  # The port is bound but not listening, so connections are refused.
            ran = manage(*command, url=f"postgres://nobody@127.0.0.1:{reserved.getsockname()[1]}/nothing")
        assert ran.returncode == 1
        assert "Traceback" not in ran.stderr
        assert "127.0.0.1" in ran.stderr


def test_broken_pipe_exits_quietly():
    """The listing is longer than the buffer of a pipe."""
    for _ in range(60):
        factories.JobFactory(job_type=factories.JobTypeFactory(name="x" * 200))
    reading, writing = os.pipe()
    process = subprocess.Popen(
        [sys.executable, "manage.py", "pgbroker_jobs", "list", "--json"],
        cwd=PROJECT, env={**os.environ, "DATABASE_URL": database_url()},
        stdin=subprocess.DEVNULL, stdout=writing, stderr=subprocess.PIPE, text=True,
    )  # fmt: skip
    os.close(writing)
    os.close(reading)
    _, error = process.communicate(timeout=60)

    assert process.returncode == 141
    assert error == ""


def test_declining_the_prompt_on_a_real_terminal_changes_nothing():
    factories.JobFactory(), factories.JobFactory()
    master, slave = pty.openpty()
    process = subprocess.Popen(
        [sys.executable, "manage.py", "pgbroker_jobs", "cancel", "--queue", "default"],
        cwd=PROJECT, env={**os.environ, "DATABASE_URL": database_url()},
        stdin=slave, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
    )  # fmt: skip
    os.write(master, b"n\n")
    output, error = process.communicate(timeout=60)
    os.close(slave)
    os.close(master)

    assert process.returncode == 4
    assert output == ""
    assert mentions(error, 2, "[y/N]")
    assert Job.objects.count() == 2
