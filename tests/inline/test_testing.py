"""The test helpers and Django's tasks in inline mode."""

import pytest
from django.test import TestCase, override_settings

from django_pgbroker import ConfigurationError, Constant, JobState, job
from django_pgbroker.registry import registry
from django_pgbroker.testing import assert_enqueued, assert_not_enqueued, freeze_clock, reset_broker, run_jobs
from tests.django_tasks_backend import conftest as backend
from tests.django_tasks_backend.api import exceptions, task, task_backends
from tests.testing.support import both_kinds, write, written

configure_tasks, sent = pytest.fixture(backend.configure.__wrapped__), backend.sent


def divide(a, b):
    return a / b


@pytest.fixture
def record(inline):
    return job("test.record")(write)


@pytest.mark.django_db
def test_run_jobs_leaves_delays_and_backoffs_to_the_clock(record):
    @job("test.flaky", retry=Constant(60))
    def flaky(ctx):
        return 1 / (ctx.attempt - 1)

    with freeze_clock() as clock:
        record.using(delay=3600).enqueue("later")
        handle = flaky.enqueue()
        assert [run.state for run in run_jobs(raise_errors=False)] == [JobState.SCHEDULED]
        clock.advance(minutes=2)
        run_jobs()
        assert (handle.result(), written()) == (1, [])
        clock.advance(hours=1)
        run_jobs()

    assert written() == ["later"]


@pytest.mark.django_db
def test_the_options_of_run_jobs(record):
    loop = job("test.loop")(lambda: loop.enqueue().id)
    loop.enqueue()
    record.enqueue("twice")

    run_jobs(record, deliver_twice=True)

    assert written() == ["twice", "twice"]
    with pytest.raises(AssertionError, match="max_jobs"):
        run_jobs(max_jobs=3)
    with pytest.raises(ConfigurationError, match="INLINE"):
        run_jobs(schedules=True)


@pytest.mark.django_db(transaction=True)
def test_a_job_that_ran_on_commit_counts_as_enqueued_until_a_reset(record):
    record.enqueue("ran")

    assert [each.state for each in assert_enqueued(record, "ran")] == [JobState.COMPLETED]
    reset_broker()
    assert_not_enqueued()


@override_settings(PGBROKER={"INLINE": True})
class TestIsolation(TestCase):
    """Both tests start with the job of ``setUpTestData()``, and without the jobs of the other."""

    def setUp(self):
        self.record = job("test.record")(write)

    @classmethod
    def setUpTestData(cls):
        job("test.record")(write).enqueue("class")
        registry.forget("test.record")

    def test_first(self):
        assert [each.arguments for each in assert_enqueued(self.record)] == [{"text": "class"}]
        with self.captureOnCommitCallbacks(execute=True):
            self.record.enqueue("captured")
        assert written() == ["captured"]
        run_jobs()
        assert written() == ["captured", "class"]
        self.record.enqueue("left over")

    test_second = test_first


@both_kinds
@pytest.mark.usefixtures("inline", "configure_tasks")
def test_tasks(sent):
    declared = task(divide)
    result = declared.enqueue(6, b=3)
    run_jobs()
    assert sent() == [("enqueued", "READY"), ("started", "RUNNING"), ("finished", "SUCCESSFUL")]
    failed = declared.enqueue(1, 0)
    run_jobs(raise_errors=False)
    result.refresh()
    failed = declared.get_result(failed.id)

    assert (result.return_value, result.args, result.kwargs, result.attempts) == (2, [6], {"b": 3}, 1)
    assert result.enqueued_at <= result.started_at <= result.finished_at
    assert (failed.status, failed.errors[-1].exception_class) == ("FAILED", ZeroDivisionError)
    assert sent()[-1] == ("finished", "FAILED")
    with pytest.raises(exceptions.TaskResultDoesNotExist):
        task_backends["default"].get_result("1")
