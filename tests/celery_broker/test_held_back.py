"""A task that will never run gets a result, so that its caller doesn't wait forever."""

import sys

import pytest
from celery import chord, signals
from celery.exceptions import ChordError, WorkerLostError
from django.db import transaction

import django_pgbroker as broker
from django_pgbroker import JobState
from django_pgbroker.maintenance.reclaim import Reclaimer
from django_pgbroker.models import Job
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.signal_sender import flush_signals
from django_pgbroker.store.claim import claim_one_job
from django_pgbroker.testing import run_jobs
from django_pgbroker.worker.worker import Worker
from tests.celery_broker.helpers import declare, job_of
from tests.maintenance.connections import gateway, rows
from tests.worker.handlers import gate
from tests.worker.test_at_most_once import EXPIRED, run_task
from tests.worker.workers import start

__all__ = ["gate", "gateway", "rows", "start"]


@pytest.fixture
def revoked(app):
    seen = []
    signals.task_revoked.connect(lambda request, **_: seen.append(request.id), weak=False)
    return seen


def test_cancelling_waiting_jobs_revokes_their_tasks(app, echo, revoked):
    results = [echo.delay(), echo.apply_async(countdown=3600), app.send_task("elsewhere.unknown")]
    other = registry.register(JobType("tests.other", lambda: None))
    broker.enqueue(other.name, {})
    del registry._by_name[other.name]

    assert broker.cancel_jobs(list(Job.objects.values_list("pk", flat=True)), actor="celery").changed == 4

    assert [each.state for each in results] == ["REVOKED"] * 3
    assert revoked == [each.id for each in results]


def test_a_cancellation_that_rolls_back_stores_nothing(echo, revoked):
    result = echo.delay()
    with transaction.atomic():
        job_of(result).cancel()
        transaction.set_rollback(True)
    assert (result.state, revoked) == ("PENDING", [])


def test_cancelling_a_member_fails_its_chord(app, echo):
    result = chord([echo.s(1), echo.s(2).set(countdown=3600)], echo.s()).delay()
    job_of(result.parent.results[1]).cancel()
    run_jobs(raise_errors=False)
    assert isinstance(result.result, ChordError)


def test_an_unavailable_backend_does_not_undo_a_cancellation(app, echo, monkeypatch, caplog):
    result = echo.delay()
    monkeypatch.setattr(type(app.backend), "mark_as_revoked", lambda *_, **__: 1 / 0)
    job_of(result).cancel()
    assert job_of(result).status() is JobState.CANCELLED
    assert "celery.result_not_stored" in caplog.text


def test_a_task_that_is_cancelled_before_its_worker_releases_it_is_revoked(echo, revoked, start, rows, monkeypatch):
    def cancel_unnoticed(_worker, _claim):
        rows.run("update pgbroker.job set cancel_requested_at = now()")
        return False

    monkeypatch.setattr(Worker, "_may_begin", cancel_unnoticed)
    result = echo.delay()
    start(until_empty=True).join()
    flush_signals(60)
    assert (result.state, revoked) == ("REVOKED", [result.id])


def lose(gateway, rows, result, assignments):
    registry.all()  # As at a worker's start, which connects the receivers.
    with gateway.transaction():
        claim_one_job(gateway, job_of(result).id, 1, 600)
    rows.run(f"update pgbroker.job set {EXPIRED}, {assignments}")
    run_task(Reclaimer(), gateway)


def test_a_task_that_is_cancelled_after_its_worker_has_died_is_revoked(app, gateway, rows):
    result = declare(app, name="late", acks_late=True)(lambda: None).delay()
    lose(gateway, rows, result, "cancel_requested_at = now()")
    assert (job_of(result).status(), result.state) == (JobState.CANCELLED, "REVOKED")


@pytest.mark.parametrize("is_rejected", [False, True])
@pytest.mark.parametrize("cause", ["crashes", "exit"])
def test_a_lost_task_fails_once_whether_or_not_celery_would_requeue_it(app, gateway, rows, cause, is_rejected):
    calls = []
    task = declare(app, name="late", acks_late=True, reject_on_worker_lost=is_rejected)(lambda: sys.exit(3))

    @declare(app, name="errback")
    def errback(request, error, traceback):
        calls.append(("errback", request.id, type(error)))

    def receive(task_id, exception, **_):
        calls.append(("signal", task_id, type(exception)))

    result = task.apply_async(link_error=errback.s())
    signals.task_failure.connect(receive)
    try:
        lose(gateway, rows, result, "deaths = 100") if cause == "crashes" else run_jobs(raise_errors=False)
    finally:
        signals.task_failure.disconnect(receive)

    assert (job_of(result).status(), result.state) == (JobState.DEAD, "FAILURE")
    assert calls == [("errback", result.id, WorkerLostError), ("signal", result.id, WorkerLostError)]


def test_a_task_that_exits_after_its_success_calls_no_errback(app):
    calls = []
    options = {"acks_late": True, "reject_on_worker_lost": True, "on_success": lambda *_: sys.exit(3)}
    errback = declare(app, name="errback")(lambda request, error, traceback: calls.append(error))
    result = declare(app, name="late", **options)(lambda: None).apply_async(link_error=errback.s())
    run_jobs(raise_errors=False)
    assert (result.state, calls) == ("SUCCESS", [])


def test_a_task_that_keeps_crashing_workers_fails_instead_of_being_quarantined(app, gateway, rows):
    result = declare(app, name="late", acks_late=True)(lambda: None).delay()
    lose(gateway, rows, result, "deaths = 100")
    assert job_of(result).status() is JobState.DEAD
    with pytest.raises(WorkerLostError):
        result.get(timeout=10)
