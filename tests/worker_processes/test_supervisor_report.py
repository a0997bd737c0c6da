"""The startup report and ``-v 2`` with real processes."""

import pytest

from tests.maintenance.waiting import wait_until
from tests.worker_processes import jobs
from tests.worker_processes.processes import ManageProcess, database_of_this_run

pytestmark = pytest.mark.slow


def test_a_supervisor_reports_once_and_child_processes_log_their_jobs(tracker):
    jobs.quick.using(queue="mail").enqueue()
    tracker.enqueue(jobs.quick)
    arguments = ("--processes", "2", "--child-processes", "1", "--types", "scenario.quick", "-v", "2")
    queues = {"default": {"executor": "process"}, "mail": {}}
    process = ManageProcess(
        ("pgbroker_worker", "--queues=default", *arguments), {"QUEUES": queues}, database_of_this_run()
    )
    events = ("worker.configured", "worker.unserved_queues", "job.started", "job.completed")
    try:
        process.wait_until_ready(2)
        wait_until(lambda: all(map(process.has_logged, events)), "the events are logged", seconds=60)
    finally:
        process.process.terminate()
        process.wait()
    assert [process.output.count(event) for event in events] == [1, 1, 1, 1]
