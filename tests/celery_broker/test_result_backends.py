"""After an operator's action, ``AsyncResult`` is true with the result backends ``django-db`` and Redis."""

from io import StringIO

import pytest
from celery import chain, chord
from django.apps import AppConfig, apps
from django.core.management import call_command
from django.db import connection

import django_pgbroker as broker
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.testing import run_jobs
from tests.celery_broker.helpers import job_of
from tests.outbox.brokers import Redis


@pytest.fixture(scope="module")
def redis_url(tmp_path_factory):
    with Redis(tmp_path_factory.mktemp("redis")) as server:
        yield server.start().url


@pytest.fixture
def results_tables(broker_database):
    """Changing ``INSTALLED_APPS`` would start every app again, and leave these models in the admin."""
    pytest.importorskip("django_celery_results")
    config = apps.app_configs["django_celery_results"] = AppConfig.create("django_celery_results")
    config.apps = apps
    config.import_models()

    def apply(method):
        with connection.schema_editor() as editor:
            for model in config.get_models():
                getattr(editor, method)(model)

    apply("create_model")
    yield "django-db"
    apply("delete_model")
    del apps.app_configs[config.label]
    apps.clear_cache()


@pytest.fixture(params=["results_tables", "redis_url"])
def charge(request, app):
    app.conf.result_backend = request.getfixturevalue(request.param)

    @app.task(name="shop.charge", bind=True, shared=False, errors={})
    def charge(self, amount):
        if error := self.errors.pop(str(amount), None):
            raise self.retry(countdown=60) if error == "retry" else error
        return amount

    return charge


def state_of(result):
    """A result object keeps a final state."""
    return result.app.AsyncResult(result.id).state


def test_a_redriven_task_is_pending_until_it_has_run(charge):
    charge.errors["1"] = ValueError()
    last = chain(charge.s(1), charge.s()).delay()
    run_jobs(raise_errors=False)
    call_command("pgbroker_redrive", job_of(last.parent).id, "--dry-run", stdout=StringIO())
    assert state_of(last.parent) == "FAILURE"

    broker.redrive_jobs(job_of(last.parent).id, actor="ops")
    assert (state_of(last.parent), state_of(last)) == ("PENDING", "PENDING")
    run_jobs()
    assert charge.AsyncResult(last.id).get(timeout=30) == 1


@pytest.mark.parametrize("has_retried", [False, True])
def test_a_cancelled_task_is_revoked_until_it_is_redriven(charge, has_retried):
    result = charge.delay(1)
    if has_retried:
        charge.errors["1"] = "retry"
        run_jobs(raise_errors=False)
        assert state_of(result) == "RETRY"
    broker.cancel_jobs(job_of(result).id, actor="ops")
    assert state_of(result) == "REVOKED"

    broker.retry_jobs(job_of(result).id, actor="ops")
    assert state_of(result) == "PENDING"
    run_jobs()
    assert state_of(result) == "SUCCESS"


def test_a_purged_task_is_revoked(charge):
    result = charge.delay(1)
    broker.purge_queue("default", actor="ops")
    assert state_of(result) == "REVOKED"


def test_a_task_that_celery_has_revoked_can_only_be_cloned(charge):
    result, other = charge.delay(1), charge.delay(2)
    result.revoke()
    broker.cancel_jobs(job_of(other).id, actor="ops")
    report = broker.redrive_jobs([job_of(result).id, job_of(other).id], actor="ops")
    clone = broker.clone_job(job_of(result).id, actor="ops")
    run_jobs()

    assert (report.ids, report.refused) == ((job_of(other).id,), 1)
    assert (state_of(result), state_of(other), clone.wait(0)) == ("REVOKED", "SUCCESS", "1")


def test_an_expired_task_can_only_be_cloned(echo):
    ids = [job_of(echo.apply_async([1], expires=seconds)).id for seconds in (0.001, 600)]
    broker.cancel_jobs(ids, actor="ops")
    report = broker.redrive_jobs(ids, actor="ops")
    clone = broker.clone_job(ids[0], actor="ops")
    run_jobs()

    assert (report.ids, report.refused) == ((ids[1],), 1)
    assert ArchivedJob.objects.get(pk=clone.id).state == JobState.COMPLETED


@pytest.mark.parametrize("steps", [1, 3])
@pytest.mark.parametrize(("end", "is_early"), [("failure", False), ("failure", True), ("cancel", True)])
def test_a_chord_ends_if_a_member_is_redriven(charge, end, is_early, steps):
    """An early redrive comes before the other members have run."""
    member = chain(charge.s(1), *(charge.s() for _ in range(steps - 1))) if steps > 1 else charge.s(1)
    result = chord([member, charge.s(2).set(countdown=60), charge.s(3).set(countdown=60)], charge.s()).delay()
    first, *others = Job.objects.order_by("pk").values_list("pk", flat=True)
    if end == "cancel":
        broker.cancel_jobs(first, actor="ops")
    else:
        charge.errors["1"] = ValueError()
        run_jobs(raise_errors=False)
    actions = [(broker.run_jobs_now, each) for each in others]
    actions.insert(0 if is_early else 2, (broker.redrive_jobs, first))
    for action, pk in actions:
        action(pk, actor="ops")
        run_jobs(raise_errors=False)

    assert [state_of(each) for each in result.parent.results] == ["SUCCESS"] * 3
    # Redis keeps the first outcome of each member. Celery records none if a chain is revoked before its last step.
    can_succeed = charge.app.conf.result_backend == "django-db" or (end == "cancel" and steps > 1)
    assert state_of(result) == ("SUCCESS" if is_early and can_succeed else "FAILURE")


def test_a_backend_that_is_down_does_not_prevent_a_redrive(app, echo, monkeypatch):
    ids = [job_of(echo.delay()).id for _ in range(2)]
    broker.cancel_jobs(ids, actor="ops")
    calls = []
    monkeypatch.setattr(app.backend, "forget", lambda task_id: calls.append(task_id) or 1 / 0)

    assert (broker.redrive_jobs(ids, actor="ops").changed, len(calls)) == (2, 1)
