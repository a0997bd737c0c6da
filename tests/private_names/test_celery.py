"""The private and undocumented parts of Celery that the adapter uses, and proof that it patches nothing else."""

import json
from inspect import signature
from signal import SIGTERM
from types import SimpleNamespace

import pytest
from asgiref.sync import async_to_sync
from billiard.einfo import ExceptionInfo
from celery import Celery, signals
from celery.utils.dispatch import Signal
from celery.worker import WorkController
from celery.worker import state as worker_state
from celery.worker.request import Request, create_request_cls
from django.db import connections
from kombu.serialization import dumps, loads

from django_pgbroker.contrib.celery import worker_signals
from django_pgbroker.contrib.celery.app import list_all_apps
from django_pgbroker.contrib.celery.attempts import Attempt
from django_pgbroker.contrib.celery.connections import use_database
from django_pgbroker.contrib.celery.consumer.delivery import Delivery
from django_pgbroker.contrib.celery.consumer.link import Deliver, Terminate
from django_pgbroker.contrib.celery.consumer.tickets import Start
from django_pgbroker.contrib.celery.internals import list_receivers, list_task_names, to_old_name, without_django_fixups
from django_pgbroker.contrib.celery.receivers import REPORT
from django_pgbroker.contrib.celery.reporting import find_message
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.runtime.lifecycle import WorkerEvent
from django_pgbroker.testing import run_jobs
from tests.celery_broker.conftest import app, echo
from tests.celery_broker.helpers import declare, job_of
from tests.worker_processes.processes import ManageProcess, database_of_this_run

__all__ = ["app", "echo"]


def test_settings_have_their_old_names():
    assert list(map(to_old_name, ["worker_pool", "unknown"])) == ["CELERYD_POOL", "unknown"]


def test_apps_are_listed_with_the_current_and_the_default_one_first(app):
    with Celery("current") as current, Celery("other", set_as_current=False) as other:
        app.set_default()
        found = list_all_apps()
    assert found[:2] == [current, app]
    assert other in found


def test_an_app_tells_whether_it_has_read_its_settings():
    with Celery("other", set_as_current=False, fixups=[]) as other:
        assert not other.configured
        assert other.conf.task_default_queue
        assert other.configured


def test_the_django_fixup_can_be_suspended(app, monkeypatch):
    calls = []
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "tests.settings")
    monkeypatch.setattr("django.setup", lambda: calls.append("setup"))
    monkeypatch.setenv("CELERY_SKIP_CHECKS", "1")
    with Celery("with_fixup") as other:
        with without_django_fixups():
            responses = signals.import_modules.send(other) + signals.worker_init.send(worker_signals.Sender(other))
        assert {response for _, response in responses} == {None}
        assert (calls, signals.task_prerun.has_listeners()) == ([], False)

        signals.import_modules.send(other)
        assert calls


def test_tasks_are_listed_without_finalizing_their_app():
    with Celery("other", set_as_current=False, fixups=[]) as other:
        declare(other, name="other.task", shared=False, lazy=False)(lambda: None)
        assert (list_task_names(other), other.finalized) == ({"other.task"}, False)


def test_receivers_are_listed():
    signal = Signal()
    receiver = signal.connect(lambda **_: None)
    assert list_receivers(signal) == [receiver]


def test_the_tracer_keeps_the_request_of_a_task_that_overrides_call(app):
    class Wrapped(app.Task):
        def __call__(self, *args, **kwargs):
            return super().__call__(*args, **kwargs) is self.request

    result = declare(app, name="shop.wrapped", base=Wrapped, bind=True)(lambda self: self.request).delay()
    run_jobs()
    assert (result.get(timeout=5), job_of(result).wait(5)) == (True, "True")


def test_a_child_process_refuses_to_wait_for_a_result(app, echo, monkeypatch):
    monkeypatch.setattr(worker_signals, "_set_up_logging", lambda app: None)
    monkeypatch.setattr(worker_signals, "_print_if_unhandled", lambda logger, formatter: None)
    with worker_signals._until_exit:
        worker_signals.send_worker_signals(event=WorkerEvent.CHILD_STARTED)
        with pytest.raises(RuntimeError):
            echo.delay().get(timeout=0.01)


def test_async_code_reaches_the_thread_that_called_it(broker_database):
    async def find_connection():
        return use_database(lambda: connections["default"])

    assert async_to_sync(find_connection)() is connections["default"]


def test_a_pool_gets_the_callbacks_that_are_set_on_a_request(app, echo):
    options = {}
    pool = SimpleNamespace(apply_async=lambda *args, **kwargs: options.update(kwargs), is_green=False)
    message = find_message(job_of(echo.delay()).id)
    plain = message.to_request(echo)
    request = create_request_cls(type(plain), echo, pool, "host", None, app=app)(plain.message, app=app)
    attempt = Attempt(request, None)

    request.execute_using_pool(pool)
    request.reject(requeue=True)

    assert {options[name].__self__ for name in ("callback", "error_callback", "timeout_callback")} == {attempt}
    assert attempt._is_requeued


@pytest.mark.parametrize("name", ["on_failure", "on_timeout"])
def test_a_wrapped_callback_takes_celerys_keywords(name):
    ours, celerys = signature(getattr(Attempt, name)), signature(getattr(Request, name))
    ours.bind(**dict.fromkeys(celerys.parameters))


def test_a_hard_limit_stores_no_state_after_the_lease_is_lost(app, echo):
    result, finished = echo.delay(), []
    message = find_message(job_of(result).id)
    claim = ClaimedJob._make([1] * len(ClaimedJob._fields))
    start = Start(claim, None, "default", True, SimpleNamespace(withdraw=lambda: False))
    delivery = Delivery(None, Deliver(start, message, False), lambda _, outcome: finished.append(outcome))
    delivery.follow(request := message.to_request(echo))
    request.time_start = 1
    delivery.terminate(SimpleNamespace(terminate_job=lambda *_: None), Terminate(1, SIGTERM, is_revoked=False))

    request.on_timeout(soft=False, timeout=1)

    assert (result.state, [each.is_reported for each in finished]) == ("PENDING", [False])


def test_an_exception_info_carries_a_report_between_processes():
    try:
        raise KeyError
    except KeyError:
        vars(info := ExceptionInfo())[REPORT] = "report"
    content_type, encoding, data = dumps(info, "pickle")
    assert vars(loads(data, content_type, encoding, accept=[content_type]))[REPORT] == "report"


def test_a_worker_that_reads_from_another_broker_sends_its_events_there(app):
    app.conf.broker_read_url = "memory://"
    with without_django_fixups():
        worker = WorkController(app=app, hostname="host", pool_cls="threads", concurrency=1)

    with worker.consumer.connection_for_write(heartbeat=0) as connection:
        assert connection.transport.driver_type == "memory"
    assert app.control.mailbox.producer_pool is None

    # The bootstep for pgbroker:// uses these.
    assert worker.consumer in [each.obj for each in worker.steps]
    assert (worker.pool.uses_semaphore, worker.pool.num_processes, worker.exitcode) == (False, 1, None)
    assert callable(worker.consumer.call_soon)
    assert worker_state.should_terminate is None


@pytest.mark.slow
def test_nothing_in_celery_or_kombu_is_replaced(broker_database, tmp_path):
    celery = {
        "CELERY_RESULT_BACKEND": "cache+memory://",
        "CELERY_WORKER_POOL": "threads",
        "CELERY_EVENTS": str(tmp_path / "events"),
    }
    environment = {"DJANGO_SETTINGS_MODULE": "tests.celery_broker.settings", "SCENARIO_CELERY": json.dumps(celery)}
    program = ("-m", "tests.private_names.celery_changes")
    process = ManageProcess((), {}, database_of_this_run(), environment, program=program)

    assert process.wait() == 0, process.output
    after_sending, after_running = (json.loads(line) for line in process.lines if line.startswith("["))
    assert after_sending == []
    # Celery does this itself in every worker, in setup_worker_optimizations().
    assert after_running == ["celery.app.task.Task.__call__", "celery.app.task.Task._stackprotected"]
