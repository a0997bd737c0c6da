"""Queue names, priorities, time limits, expected errors and connections mean what they do on other brokers."""

import logging
import time
from concurrent.futures import ThreadPoolExecutor
from threading import Barrier

import pytest
from django.db import connection, connections
from kombu.exceptions import OperationalError

import django_pgbroker as broker
from django_pgbroker import JobState
from django_pgbroker.contrib.celery import beat
from django_pgbroker.contrib.celery.checks import check_celery
from django_pgbroker.contrib.celery.connections import use_database
from django_pgbroker.contrib.celery.job_types import find_job_type
from django_pgbroker.contrib.celery.reporting import find_message
from django_pgbroker.contrib.celery.retries import save_retry, send_saved_retry
from django_pgbroker.domain.options import NO_OPTIONS
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import ArchivedJob, Execution, Job
from django_pgbroker.operations.enqueue.pipeline import run_pipeline
from django_pgbroker.operations.enqueue.prepare import prepare_job
from django_pgbroker.registry import registry
from django_pgbroker.runtime import default_queue
from django_pgbroker.runtime.names import declare_names
from django_pgbroker.runtime.running_job import running_claim
from django_pgbroker.testing import run_jobs
from tests.celery_broker.helpers import declare, job_of
from tests.maintenance.waiting import wait_until
from tests.worker.handlers import gate
from tests.worker.timing import tolerate_late_heartbeats
from tests.worker.workers import start

__all__ = ["gate", "start", "tolerate_late_heartbeats"]


def row(result):
    return Job.objects.get(id=job_of(result).id)


def let_a_day_pass():
    connection.cursor().execute(
        "update pgbroker.job set available_at = available_at - interval '1 day', "
        "claim_order = claim_order - interval '1 day'"
    )


@pytest.fixture
def blue_was_first(app):
    app.conf.task_default_queue = "blue"
    declare_names("default")
    app.conf.task_default_queue = "green"


@pytest.mark.parametrize("own", ["blue", "green", "default", "celery"])
def test_a_name_means_the_same_in_every_app(app, blue_was_first, own):
    app.conf.task_default_queue = own
    declare_names("default")
    found = [row(app.send_task("any", queue=name)).queue.name for name in ("blue", "green", "default", "celery")]
    assert found == ["default", "green", "celery.default", "celery"]


def test_apps_that_start_together_agree(app, blue_was_first):
    connection.cursor().execute("update pgbroker.queue set celery_name = null")
    barrier = Barrier(2)

    def begin(own):
        barrier.wait()
        default_queue.declare_name(own, "default")
        connections.close_all()
        return [default_queue.find_queue(name, own) for name in "ab"]

    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(begin, "ab")) in ([["default", "b"]] * 2, [["a", "default"]] * 2)


@pytest.mark.parametrize(
    ("options", "queue"),
    [({"QUEUES": ["default"]}, "default"), ({"QUEUES": ["default", "green"]}, "green"), ({"ROUTES": {"*": "x"}}, "x")],
)
def test_a_second_apps_settings_keep_working(app, blue_was_first, settings, options, queue):
    settings.PGBROKER = options
    assert row(app.send_task("any")).queue.name == queue


def test_a_worker_for_default_serves_the_queues_that_shared_it(app, blue_was_first, echo, start):
    start("default")
    wait_until(app.control.ping, "the worker starts")
    other, *results = (echo.apply_async(queue=name) for name in ("other", "green", "default"))
    assert [each.get(timeout=60, interval=0.02) for each in results] == [[[], {}]] * 2
    assert row(other).state == JobState.PENDING


@pytest.mark.parametrize(("order", "bulk", "urgent"), [(None, 0, 1), ("rabbitmq", 8, 9), ("redis", 1, 0)])
def test_priority_is_strict(app, order, bulk, urgent):
    app.conf.broker_transport_options = {"priority_order": order}
    ran = []

    @app.task(name="note", bind=True)
    def note(self, name):
        ran.append(name)
        if name == "urgent" and not self.request.retries:
            raise self.retry(countdown=0)

    note.apply_async(["bulk"], priority=bulk)
    let_a_day_pass()
    note.apply_async(["urgent"], priority=urgent)
    run_jobs(raise_errors=False)
    assert ran == ["urgent", "urgent", "bulk"]


def test_priority_stays_strict_after_an_action(echo):
    old = echo.delay()
    let_a_day_pass()
    job_id = job_of(new := echo.apply_async(countdown=60)).id
    for act in (
        lambda: broker.set_job_priorities(job_id, 1, actor="test"),
        lambda: broker.run_jobs_now(job_id, actor="test"),
        lambda: broker.cancel_jobs(job_id, actor="test") and broker.redrive_jobs(job_id, actor="test"),
        lambda: broker.set_queue("default", ageing_seconds=5, actor="test"),
    ):
        act()
        assert row(new).claim_order < row(old).claim_order


def test_the_default_priority_still_ages(echo, settings):
    settings.PGBROKER = {"DEFAULT_PRIORITY": 2}
    job = row(echo.delay())
    assert (job.available_at - job.claim_order).total_seconds() == 120


def test_periodic_tasks_are_sent_before_urgent_ones_run(app, echo):
    urgent = echo.apply_async(priority=9)
    beat.register_schedules(app)
    [job_id] = run_pipeline([prepare_job(registry.get(beat.JOB_TYPE), {"entry": "a"}, NO_OPTIONS, None)]).ids
    assert Job.objects.get(id=job_id).claim_order < row(urgent).claim_order


@pytest.mark.parametrize(("order", "warnings"), [(None, 1), ("redis", 0), ("rabbitmq", 0)])
def test_an_unstated_order_is_reported_once(app, echo, caplog, order, warnings):
    app.conf.update(broker_transport_options={"priority_order": order}, task_routes={"shop.*": {"priority": 9}})
    with caplog.at_level(logging.WARNING):
        echo.apply_async(priority=9), echo.apply_async(priority=3)
    assert sum("priority_order" in each for each in caplog.messages) == warnings
    assert [each.id for each in check_celery()] == ["django_pgbroker.W029"] * warnings


def test_an_invalid_order_is_an_error(app):
    app.conf.broker_transport_options = {"priority_order": "lowest"}
    assert [each.id for each in check_celery()] == ["django_pgbroker.E024"]


def test_the_senders_time_limit_is_not_stored(app):
    app.conf.task_time_limit = 2
    assert row(app.send_task("elsewhere")).timeout_seconds > 3600


@pytest.mark.slow
def test_the_workers_time_limit_applies_to_a_task_that_its_sender_lacks(app, start):
    result = app.send_task("slow")
    declare(app, name="slow", time_limit=1)(lambda: any(time.sleep(0.01) for _ in range(6000)))
    find_job_type("slow")
    start()
    wait_until(lambda: job_of(result).status().is_finished, "it is stopped")
    assert Execution.objects.get().outcome == Outcome.TIMED_OUT


def test_only_an_unexpected_error_is_a_dead_letter(app):
    task = declare(app, name="sell", throws=(LookupError,))(lambda key: {}[key])
    results = task.delay("hat"), task.delay([])
    run_jobs(raise_errors=False)
    assert [each.state for each in results] == ["FAILURE"] * 2
    assert list(ArchivedJob.objects.order_by("id").values_list("state", "error_class")) == [
        (JobState.COMPLETED, None),
        (JobState.DEAD, "builtins.TypeError"),
    ]


def retry_with_error(self):
    raise self.retry(exc=KeyError("hat"), countdown=0)


def retry_with_own_maximum(self):
    raise self.retry(exc=KeyError("hat"), countdown=0, max_retries=1)


def replace_the_error(self):
    try:
        raise self.retry(countdown=0, max_retries=1)
    except self.MaxRetriesExceededError:
        raise KeyError("hat") from None


def retry_once(self):
    raise KeyError("hat") if self.request.retries else self.retry(countdown=0)


def raise_at_once(self):
    raise KeyError("hat")


@pytest.mark.parametrize(
    ("function", "options", "state"),
    [
        (retry_with_error, {}, JobState.DEAD),
        (retry_with_error, {"max_retries": 0}, JobState.COMPLETED),
        (retry_with_error, {"keep": "failures"}, JobState.DEAD),
        (retry_with_own_maximum, {"max_retries": None}, JobState.DEAD),
        (replace_the_error, {}, JobState.DEAD),
        (retry_once, {"max_retries": 1}, JobState.COMPLETED),
        (retry_once, {}, JobState.COMPLETED),
        (raise_at_once, {"autoretry_for": (KeyError,), "retry_kwargs": {"max_retries": 1}}, JobState.DEAD),
        (raise_at_once, {"autoretry_for": (OSError,)}, JobState.COMPLETED),
        (raise_at_once, {"max_retries": 0}, JobState.COMPLETED),
    ],
)
def test_an_expected_error_is_a_dead_letter_if_the_retries_run_out(app, function, options, state):
    result = app.task(name="sell", bind=True, throws=(LookupError,), default_retry_delay=0, **options)(function).delay()
    run_jobs(raise_errors=False)
    assert (result.state, ArchivedJob.objects.get().state) == ("FAILURE", state)


def test_connecting_needs_the_database(app, monkeypatch, tmp_path):
    connection.close()
    with monkeypatch.context() as patch, app.connection() as client:
        patch.setitem(connection.settings_dict, "HOST", str(tmp_path))
        with pytest.raises(OperationalError):
            client.ensure_connection(max_retries=0)
        client.ensure_connection(errback=lambda *_: patch.undo(), max_retries=1, interval_start=0)
    assert connection.connection is None


def test_the_redis_client_names_its_replacement(app, echo):
    echo.delay()
    with app.connection() as client:
        with pytest.raises(AttributeError, match="queue_declare"):
            client.default_channel.client.llen("celery")
        assert client.default_channel.queue_declare("celery", passive=True).message_count == 1


def test_a_saved_retry_is_sent_once_and_only_for_the_last_attempt(app):
    claims = []
    task = declare(app, name="die", bind=True)(lambda self: save_and_fail(self.request.id))

    def save_and_fail(task_id):
        claim = running_claim.get()
        if claim.id not in claims:
            assert save_retry(claim, find_message(claim.id), use_database)
        claims.append(claim.id)
        raise KeyError(task_id)

    lost, redriven = (job_of(task.delay()).id for _ in range(2))
    run_jobs(raise_errors=False)
    broker.redrive_jobs(redriven, actor="test")
    run_jobs(raise_errors=False)
    assert not send_saved_retry(redriven)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: (send_saved_retry(lost), connections.close_all()), range(4)))
    assert (Job.objects.count(), ArchivedJob.objects.get(id=lost).state) == (1, JobState.CANCELLED)
