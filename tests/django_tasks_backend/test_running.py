"""Tasks run on a worker, and their results and signals report what happened."""

import logging

import pytest
from django.contrib.auth import get_user_model
from django.db import connection
from django.test.utils import CaptureQueriesContext
from django.utils.log import RequireDebugTrue

from django_pgbroker import Concurrency, Constant, JobFailed, JobHandle, ResultNotStored, Unique, enqueue, redrive_jobs
from django_pgbroker.backend import handler
from django_pgbroker.backend.results import read_result
from django_pgbroker.models import Worker
from django_pgbroker.registry import registry
from django_pgbroker.runtime.signal_sender import flush_signals
from django_pgbroker.store.statement import statement
from django_pgbroker.testing import run_jobs
from tests.django_tasks_backend import functions
from tests.django_tasks_backend.api import PACKAGE, signals, task

pytestmark = pytest.mark.oldest


@pytest.fixture
def finish(run_until_empty):
    def finish(*results):
        run_until_empty(concurrency=1)
        for result in results:
            result.refresh()
        return results[0]

    return finish


def test_task_uses_the_default_retry_policy(broker_database, settings):
    settings.TASKS = {"default": {"BACKEND": "django_pgbroker.backend.PgBrokerBackend"}}
    result = task(functions.add).enqueue(2, b=3)
    settings.PGBROKER = {"DEFAULT_RETRY": Constant(7)}

    assert registry.get(JobHandle(result.id).job_type()).retry_policy == Constant(7)


@pytest.mark.parametrize("options", [{}, {"atomic": True}])
def test_success(configure, finish, sent, options):
    configure(**options)

    result = finish(task(functions.add).enqueue(2, b=3))

    assert (result.status, result.return_value, result.errors) == ("SUCCESSFUL", 5, [])
    assert result.enqueued_at < result.started_at == result.last_attempted_at < result.finished_at
    assert result.worker_ids == [str(Worker.objects.get().pk)]
    assert sent() == [("enqueued", "READY"), ("started", "RUNNING"), ("finished", "SUCCESSFUL")]


@pytest.mark.parametrize("function", [functions.flaky, functions.async_flaky])
def test_retries_and_context(finish, sent, function):
    result = finish(task(takes_context=True)(function).enqueue(2))

    assert result.return_value == [result.id, "RUNNING", 3, 2]
    assert result.attempts == 3
    assert result.started_at < result.last_attempted_at
    assert [error.exception_class for error in result.errors] == [ValueError, ValueError]
    assert result.errors[1].traceback.endswith("ValueError: attempt 2\n")
    assert sent()[1:] == [*[("started", "RUNNING")] * 3, ("finished", "SUCCESSFUL")]


def test_exhausted_attempts(configure, finish, sent):
    configure(max_attempts=2)

    result = finish(task(takes_context=True)(functions.flaky).enqueue(5))

    assert (result.status, result.attempts, len(result.errors)) == ("FAILED", 2, 2)
    assert sent()[1:] == [*[("started", "RUNNING")] * 2, ("finished", "FAILED")]


@pytest.mark.parametrize(
    ("function", "timeout", "error"), [(functions.hang, 1, TimeoutError), (functions.cancel_itself, 60, JobFailed)]
)
def test_stopped_task(configure, finish, sent, *, function, timeout, error):
    configure(max_attempts=1, timeout=timeout)

    result = finish(task(function).enqueue())

    assert result.errors[-1].exception_class is error
    assert sent()[-1] == ("finished", "FAILED")


def test_a_snooze_is_not_an_attempt(finish):
    result = finish(task(takes_context=True)(functions.snooze_once).enqueue())

    assert (result.return_value, result.attempts) == (1, 1)


def test_an_invalid_return_value_fails_without_a_retry(finish):
    result = finish(task(functions.return_set).enqueue())

    assert result.status == "FAILED"
    assert [error.exception_class for error in result.errors] == [TypeError]


def test_a_result_that_was_not_stored_is_not_reported_as_none(configure, finish):
    configure(store_result=False)

    result = finish(task(functions.return_set).enqueue())

    assert result.status == "SUCCESSFUL"
    with pytest.raises(ResultNotStored):
        _ = result.return_value


def test_arguments_arrive_as_passed(finish):
    echo = task(functions.echo)
    odd = {"first": 5, "args": 6, "*args": 7, "(ctx)": 8, "**x": 9, "pgbroker.types": 10}
    calls = [([], {}), ([1, 2, 3, 4], odd), ([], {"ctx": 1, "first": 2})]
    results = [echo.enqueue(*args, **kwargs) for args, kwargs in calls]
    wrapped, renamed = task(functions.wrapped).enqueue("/"), task(functions.größe).enqueue()

    finish(*results, wrapped, renamed)

    assert [each.return_value for each in results] == [
        [None, None, [], {}],
        [1, 2, [3, 4], odd],
        [None, 1, [], {"first": 2}],
    ]
    assert [(stored.args, stored.kwargs) for stored in (echo.get_result(each.id) for each in results)] == calls
    assert (wrapped.return_value, renamed.return_value) == (["client", "/"], 1)


def test_a_task_can_be_enqueued_as_a_job(finish):
    echo = task(functions.echo)
    handle = enqueue(echo.module_path, {"first": 1, "*args": [3]})

    result = finish(read_result(handle))

    assert result.return_value == handle.result() == [1, None, [3], {}]


def test_priority(finish):
    add, order = task(functions.add), []

    def receive(task_result, **kwargs):
        order.append(task_result.task.priority)

    signals.task_started.connect(receive)
    finish(*[add.using(priority=priority).enqueue(1) for priority in (-50, 50, 0)])
    signals.task_started.disconnect(receive)

    assert order == [50, 0, -50]


def test_a_failing_receiver_does_not_repeat_the_task(finish):
    def receive(**kwargs):
        raise RuntimeError

    signals.task_finished.connect(receive)
    result = finish(task(functions.add).enqueue(1))
    signals.task_finished.disconnect(receive)

    assert (result.return_value, result.attempts) == (2, 1)


def test_oversize_arguments_in_a_storage(finish, settings):
    settings.STORAGES = {**settings.STORAGES, "jobs": {"BACKEND": "django.core.files.storage.InMemoryStorage"}}
    settings.PGBROKER = {**settings.PGBROKER, "PAYLOAD_STORAGE": "jobs"}
    add, text = task(functions.add), "x" * 100_000

    result = finish(add.enqueue(text, "y"))

    assert (result.status, add.get_result(result.id).args) == ("SUCCESSFUL", [text, "y"])


@pytest.mark.django_db
@pytest.mark.parametrize(
    ("function", "atomic"), [(functions.flaky, False), (functions.flaky, True), (functions.async_flaky, False)]
)
@pytest.mark.parametrize(("failures", "status"), [(2, "SUCCESSFUL"), (3, "FAILED")])
def test_run_jobs(configure, sent, *, function, atomic, failures, status):
    configure(atomic=atomic)
    result = task(takes_context=True)(function).enqueue(failures)

    run_jobs(raise_errors=False)
    result.refresh()

    assert (result.status, result.attempts) == (status, 3)
    assert sent()[-1] == ("finished", status)


@pytest.mark.parametrize("atomic", [False, True])
def test_a_task_without_context_or_receivers_is_logged_without_reading_its_history(configure, db, caplog, atomic):
    configure(atomic=atomic)
    result = task(functions.echo).enqueue(1, 2, 3)
    caplog.set_level("INFO", PACKAGE)

    with CaptureQueriesContext(connection) as queries:
        run_jobs()

    assert not [query for query in queries if statement("find_job_history").text[:40] in query["sql"]]
    assert [record.getMessage() for record in caplog.records if record.name == PACKAGE] == [
        f"Task id={result.id} path={result.task.module_path} state={state}" for state in ("RUNNING", "SUCCESSFUL")
    ]
    result.refresh()
    assert result.return_value == [1, 2, [3], {}]


@pytest.mark.parametrize("options", [{}, {"concurrency": Concurrency(1)}])
def test_only_a_task_that_ran_before_reads_its_history(configure, finish, monkeypatch, options):
    """Each run sees what ``get_result()`` returns at that time."""
    configure(max_attempts=2, **options)
    pairs, reads, read = [], [], handler.require_history
    monkeypatch.setattr(handler, "require_history", lambda job: reads.append(job.id) or read(job))

    def receive(task_result, **kwargs):
        pairs.append((task_result, task_result.task.get_result(task_result.id)))

    flaky, snooze = (task(takes_context=True)(each) for each in (functions.flaky, functions.snooze_once))
    results = [flaky.using(priority=3).enqueue(0), flaky.enqueue(2), snooze.enqueue()]
    signals.task_started.connect(receive)
    finish(*results)
    flush_signals(30)
    redrive_jobs([JobHandle(results[1].id).id], actor="test")
    finish(*results)
    signals.task_started.disconnect(receive)

    assert [[seen.id for seen, _ in pairs].count(each.id) for each in results] == [1, 3, 2]
    assert [seen for seen, _ in pairs] == [stored for _, stored in pairs]
    assert JobHandle(results[0].id).id not in reads


@pytest.mark.parametrize("reader", ["debug", "handler", None])
def test_a_task_is_logged_unless_nothing_reads_the_records(db, settings, monkeypatch, reader):
    """The console handler is as in Django's default logging."""
    console, records = logging.StreamHandler(), []
    if reader != "handler":
        console.addFilter(RequireDebugTrue())
    settings.DEBUG = reader == "debug"
    for logger in handler.LOGGERS:
        for name, value in {"handlers": [console], "filters": [records.append], "propagate": False}.items():
            monkeypatch.setattr(logger, name, value)
        monkeypatch.setattr(logger, "isEnabledFor", lambda level: level >= logging.INFO)
    task(functions.add).enqueue(1)

    run_jobs()

    assert len(records) == (2 if reader else 0)


@pytest.mark.parametrize("connected", ["task_started", "task_finished", None])
def test_every_receiver_gets_the_complete_result(db, monkeypatch, connected):
    """The task changes its argument, and connects a receiver to ``task_finished``."""
    monkeypatch.setattr(functions, "received", [])
    result = task(functions.connect_receiver).enqueue([1])
    if connected:
        getattr(signals, connected).connect(functions.receive, weak=False)
    try:
        run_jobs()
    finally:
        signals.task_started.disconnect(functions.receive)
        signals.task_finished.disconnect(functions.receive)

    assert len(functions.received) == (2 if connected == "task_started" else 1)
    for each in functions.received:
        assert (each.enqueued_at, each.attempts, each.args) == (result.enqueued_at, 1, [[1]])


def test_a_duplicate_of_a_deleted_success_is_successful(configure, db):
    configure(unique=Unique(period=600), keep="failures")
    add = task(functions.add)
    first = add.enqueue(1)
    run_jobs()

    duplicate = add.enqueue(1)

    assert JobHandle(duplicate.id) == JobHandle(first.id)
    assert (duplicate.status, duplicate.args, run_jobs()) == ("SUCCESSFUL", [1], [])
    with pytest.raises(ResultNotStored):
        _ = duplicate.return_value


def test_a_nested_exception_class_can_be_read(db):
    result = task(functions.find_nobody).enqueue()
    run_jobs(raise_errors=False)
    result.refresh()
    assert result.errors[0].exception_class is get_user_model().DoesNotExist
