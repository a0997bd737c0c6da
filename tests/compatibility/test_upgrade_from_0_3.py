"""What 0.3.0 added survives an upgrade. With the last release, it also survives a rollback and a mixed fleet."""

import re

import pytest

from django_pgbroker import JobState
from tests.compatibility.release import ROOT, list_handovers
from tests.compatibility.stored_rows import assert_rows_kept, read_tables
from tests.compatibility.test_upgrade_from_0_2 import stop
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow

NEW_TABLES = ("job_log", "alert", "alert_channel", "revocation", "enqueue_quota")

UNFINISHED = "select count(*) from pgbroker.job"


def start_worker(project, queues):
    """The steps run maintenance themselves, so that no row changes during a migration."""
    worker = project.start(f"django pgbroker_worker --queues {queues} --no-maintenance")
    wait_until(lambda: "worker.started" in worker.output or worker.poll() is not None, "the worker starts")
    assert worker.poll() is None, worker.output
    return worker


def run_steps(project, steps):
    project.run(f"shop {' '.join(f'mailroom.{step}' for step in steps.split())}")


def read_finished(folder):
    return (folder / "finished").read_text().splitlines()


@pytest.mark.parametrize(("version", "direction"), list_handovers("0.3.0"))
@pytest.mark.expects_errors("job.dead", "KeyError", "ValueError")
def test_the_other_version_finishes_the_stored_tasks(mailroom, release, owner_crew, tmp_path, direction):
    old, new = mailroom(release), mailroom(ROOT)
    writer, reader = (old, new) if direction == "upgrade" else (new, old)
    run_steps(writer, "migrate")
    worker = start_worker(writer, "default")
    run_steps(writer, "fill_history start_retry revoke fail fail_without_mail start_long_tasks")
    worker.kill()
    worker.wait()
    run_steps(writer, "send_waiting send_chain")
    before = read_tables(owner_crew)
    assert [table for table in NEW_TABLES if not before[f"pgbroker.{table}"]] == []
    assert any(row["progress"] is not None for row in before["pgbroker.retention_pass"])
    assert any(row["enqueue_rules"] for row in before["pgbroker.job_type"])
    assert {JobState.PENDING, JobState.SCHEDULED, JobState.RUNNING} <= {row["state"] for row in before["pgbroker.job"]}

    run_steps(new, "migrate")

    assert_rows_kept(before, read_tables(owner_crew))
    run_steps(reader, "check_full_queue check_log check_unsent_alert")
    worker = start_worker(reader, "default,other,print")
    run_steps(reader, "finish_retry check_revoked check_chain finish")
    wait_until(lambda: owner_crew.one(UNFINISHED) == 0, "all jobs finish")
    stop([worker])
    finished = read_finished(tmp_path)
    assert sorted(finished) == [
        "acks_late", "compressed", "first link", "page 1", "page 2", "pending", "periodic", "reported", "retried",
        "scheduled", "second link", "unreported",
    ]  # fmt: skip
    assert finished.index("page 1") < finished.index("page 2")
    run_steps(reader, "check_history")


def test_a_running_worker_shares_tasks_with_the_new_version(mailroom, release, owner_crew, tmp_path):
    old, new = mailroom(release), mailroom(ROOT)
    run_steps(old, "migrate")
    old_worker = start_worker(old, "default")
    run_steps(old, "start_retry")

    run_steps(new, "migrate")
    new_worker = start_worker(new, "other")

    # Only the chain's second task runs on the new worker, and the old worker sends it.
    run_steps(new, "finish_retry revoke check_revoked send_chain check_chain fail")

    assert sorted(read_finished(tmp_path)) == ["first link", "retried", "second link"]
    assert owner_crew.one(UNFINISHED) == 0
    for worker in (old_worker, new_worker):
        worker.terminate()
        assert worker.wait(60) == 0, worker.output
        assert not re.search("database_lost|renewal_failed|logs.not_saved", worker.output)
