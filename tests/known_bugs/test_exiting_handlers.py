"""An exception that normally ends a process, thread or generator only fails the job."""

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import ArchivedJob, Execution
from tests.known_bugs import jobs
from tests.maintenance.waiting import wait_until
from tests.worker_processes import jobs as scenario

pytestmark = pytest.mark.slow


@pytest.mark.expects_errors(
    "job.dead", "SystemExit", "CancelledError", "GeneratorExit", "KeyboardInterrupt", "CustomBaseException"
)
def test_base_exceptions_are_recorded_and_retried_as_failures(start_process, tracker, rows):
    worker = start_process("--concurrency", "2", "--settings", "tests.known_bugs.settings")
    handles = {how: tracker.enqueue(jobs.leave, how=how) for how in jobs.EXITS}
    wait_until(lambda: all(handle.status().is_finished for handle in handles.values()), "all are dead letters")
    last = tracker.enqueue(scenario.quick)
    wait_until(lambda: last.status() is JobState.COMPLETED, "the worker goes on")

    for how, handle in handles.items():
        dead = ArchivedJob.objects.get(pk=handle.id)
        error = type(jobs.EXITS[how])
        assert (dead.state, dead.attempt, dead.deaths) == (JobState.DEAD, 2, 0), how
        assert dead.error_class == f"{error.__module__}.{error.__qualname__}"
        found = Execution.objects.filter(job_id=handle.id).order_by("attempt").values_list("attempt", "outcome")
        assert list(found) == [(1, Outcome.FAILED), (2, Outcome.FAILED)], how
    assert rows.one("select array_agg(distinct process_id) from effect") == [worker.pid]
    assert worker.is_alive
