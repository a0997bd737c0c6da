"""Declaring and enqueueing tasks, reading results, and system checks."""

import pickle
import sys
from datetime import UTC, datetime, timedelta
from http import HTTPStatus
from types import SimpleNamespace

import django
import pytest
from asgiref.sync import async_to_sync
from django.core.management import call_command
from django.db import connection, transaction
from django.dispatch import Signal
from django.urls import reverse
from django.utils import timezone

from django_pgbroker import (
    ConfigurationError,
    Debounce,
    InvalidPayload,
    JobFailed,
    JobHandle,
    JobState,
    enqueue,
    job,
    redrive_jobs,
)
from django_pgbroker.backend import PgBrokerBackend
from django_pgbroker.backend.framework import InvalidTask
from django_pgbroker.models import Job
from django_pgbroker.registry import registry
from django_pgbroker.testing import run_jobs
from tests.django_tasks_backend import functions
from tests.django_tasks_backend.api import BROKER, IMMEDIATE, exceptions, task, task_backends

pytestmark = [pytest.mark.oldest, pytest.mark.django_db]
needs_options = pytest.mark.skipif(django.VERSION[:2] == (6, 0), reason="@task takes no extra options")


@pytest.fixture
def add():
    return task(functions.add)


def job_of(result):
    return Job.objects.get(pk=JobHandle(result.id).id)


def test_a_stored_result_equals_the_enqueued_one(add):
    later = timezone.now() + timedelta(hours=1)

    result = add.using(backend="second", queue_name="other", priority=5.0, run_after=later).enqueue(1, b=2)

    assert add.get_result(result.id) == result
    stored = job_of(result)
    assert (stored.queue.name, stored.priority, stored.available_at) == ("other", 5, later)
    assert (stored.state, stored.job_type.name) == (JobState.SCHEDULED, "tests.django_tasks_backend.functions.add")


def test_enqueueing_takes_one_statement(add, django_assert_num_queries):
    add.enqueue(1)
    with django_assert_num_queries(1):
        result = add.enqueue(2)

    assert result.enqueued_at == job_of(result).created_at


def test_async_api(add):
    result = async_to_sync(add.aenqueue)(1)

    assert async_to_sync(add.aget_result)(result.id) == result


def test_the_admin_shows_arguments_by_name(add, admin_client):
    result = add.enqueue(4711)

    page = admin_client.get(reverse("admin:django_pgbroker_job_change", args=[result.id]), follow=True)

    assert "&quot;a&quot;: 4711" in page.text


def test_an_operator_finds_a_task_by_its_id(add, admin_client, capsys):
    result, _ = add.enqueue(4711), add.enqueue(4712)

    page = admin_client.get(reverse("admin:django_pgbroker_job_changelist"), {"q": result.id}, follow=True)
    call_command("pgbroker_jobs", "show", result.id)

    for text in (page.text, capsys.readouterr().out):
        assert ("4711" in text, "4712" in text) == (True, False)


def test_a_task_is_run_and_audited_by_its_id(add, broker_database, admin_client, capsys):
    result = add.enqueue(1)
    JobHandle(result.id).cancel(actor="an-operator")
    redrive_jobs([JobHandle(result.id).id], actor="test")

    call_command("pgbroker_run", result.id)
    call_command("pgbroker_audit", "--job", result.id)
    page = admin_client.get(reverse("admin:django_pgbroker_auditentry_changelist"), {"q": result.id})

    assert add.get_result(result.id).status == "SUCCESSFUL"
    assert "an-operator" in capsys.readouterr().out
    assert "an-operator" in page.text


def test_rollback(add):
    with transaction.atomic():
        result = add.enqueue(1)
        transaction.set_rollback(True)

    with pytest.raises(exceptions.TaskResultDoesNotExist):
        result.refresh()


@pytest.mark.parametrize("result_id", ["", "abc", "-1", "987654321", "9" * 30, "1\0", "²", None])
def test_invalid_ids(add, result_id):
    with pytest.raises(exceptions.TaskResultDoesNotExist):
        add.get_result(result_id)


def test_ids_of_other_jobs(add):
    plain = job("tests.django_tasks_backend.app.elsewhere.listed")(functions.add).enqueue(1)

    with pytest.raises(exceptions.TaskResultMismatch):
        add.get_result(task(functions.echo).enqueue().id)
    with pytest.raises(exceptions.TaskResultDoesNotExist):
        add.get_result(str(plain.id))
    registry.forget(plain.job_type())
    with pytest.raises(exceptions.TaskResultDoesNotExist):
        add.get_result(str(plain.id))
    assert "tests.django_tasks_backend.app.elsewhere" not in sys.modules


def test_a_cancelled_task_has_failed(add):
    result = add.enqueue(1)
    JobHandle(result.id).cancel(actor="test")

    result.refresh()

    assert (result.status, result.attempts, result.errors[0].exception_class) == ("FAILED", 0, JobFailed)


def test_arguments_follow_the_rules_of_django(add):
    result = add.enqueue((b"x", HTTPStatus.OK), {1: 2})

    assert add.get_result(result.id).args == result.args == [["x", 200], {"1": 2}]


@pytest.mark.parametrize(
    ("args", "error"), [([{1}], TypeError), ([], TypeError), (["\0"], InvalidPayload), ([float("nan")], InvalidPayload)]
)
def test_invalid_arguments(add, args, error):
    with pytest.raises(error):
        add.enqueue(*args)
    assert not Job.objects.exists()


@pytest.mark.parametrize("changes", [{"run_after": timedelta(1)}, {"priority": "high"}, {"queue_name": "missing"}])
def test_invalid_using(add, changes):
    with pytest.raises(InvalidTask):
        add.using(**changes)


def test_without_time_zone_support(add, settings):
    settings.USE_TZ, settings.TIME_ZONE = False, "Asia/Tokyo"

    with timezone.override("America/Lima"):
        result = add.using(run_after=datetime(2090, 1, 1, 9)).enqueue(1)

    assert add.get_result(result.id) == result
    assert abs(result.enqueued_at - timezone.now()) < timedelta(hours=1)
    assert Job.objects.filter(available_at=datetime(2090, 1, 1, tzinfo=UTC)).exists()


def test_routes_override_the_declared_queue_but_not_using(add, settings):
    settings.PGBROKER = {"ROUTES": {"tests.django_tasks_backend.*": "routed"}}

    assert job_of(add.enqueue(1)).queue.name == "routed"
    assert job_of(add.using(queue_name="mail").enqueue(1)).queue.name == "mail"


def test_a_result_outlives_its_alias_and_queue(add, settings):
    result = add.using(backend="second", queue_name="other").enqueue(1)
    settings.TASKS = {"default": {"BACKEND": BROKER}}

    stored = add.get_result(result.id)

    assert (stored.backend, stored.task.queue_name) == ("default", "other")


def test_overriding_the_setting(add, settings, configure):
    settings.TASKS = {"default": {"BACKEND": IMMEDIATE}}
    echo = task(functions.echo)
    assert add.enqueue(1).return_value == 2

    configure(max_attempts=7)
    assert [job_of(each.enqueue(1)).max_attempts for each in (add, echo)] == [7, 7]


@pytest.mark.parametrize(
    ("options", "given", "seconds"),
    [
        ({}, {}, 30 * 86_400),
        ({}, {"DEFAULT_TIMEOUT_SECONDS": 300}, 300),
        ({"timeout": 9}, {}, 9),
        ({"atomic": True}, {}, 30),
    ],
)
def test_a_task_has_no_time_limit_unless_the_project_sets_one(configure, settings, *, options, given, seconds):
    configure(**options)
    settings.PGBROKER = given
    assert job_of(task(functions.add).enqueue(1)).timeout_seconds == seconds


@needs_options
def test_options_on_the_task_override_the_settings(configure):
    configure(max_attempts=7, timeout=11)

    stored = job_of(task(max_attempts=9)(functions.add).using(priority=1).enqueue(1))

    assert (stored.max_attempts, stored.timeout_seconds) == (9, 11)


@pytest.mark.parametrize("option", ["max_retries", "max_attempts", "queue", "chunk", "name"])
def test_invalid_options(configure, option):
    configure(**{option: 0})

    with pytest.raises(InvalidTask, match=option):
        task(functions.add)


def test_a_duplicate_returns_the_existing_result(configure, add, sent):
    configure(unique=True)

    assert add.enqueue(1) == add.enqueue(a=1)
    assert sent() == [("enqueued", "READY")]


def test_one_path_cannot_have_two_definitions(add):
    assert job_of(task(priority=3)(functions.add).enqueue(1)).priority == 3
    with pytest.raises(InvalidTask):
        task(functions.supply_client(functions.add))


@needs_options
def test_pickling():
    result = task(retry=lambda attempt: 1)(functions.add).using(priority=4).enqueue(1)

    assert pickle.loads(pickle.dumps(result)) == result


def test_django_tasks_backport_works_alongside_django(add, monkeypatch):
    signal, seen = Signal(), []
    signal.connect(lambda task_result, **kwargs: seen.append(task_result), weak=False)
    monkeypatch.setitem(sys.modules, "django_tasks.signals", SimpleNamespace(task_enqueued=signal))
    monkeypatch.setitem(sys.modules, "django_tasks.exceptions", SimpleNamespace(TaskResultDoesNotExist=LookupError))

    assert seen == [add.enqueue(1)]
    with pytest.raises(LookupError) as raised:
        add.get_result("0")
    assert isinstance(raised.value, exceptions.TaskResultDoesNotExist)


@pytest.mark.parametrize(
    ("entry", "ids"),
    [
        ({"OPTIONS": {"JOB_OPTIONS": {"tests.*": {}}}}, []),
        ({"OPTIONS": {"JOB_OPTIONS": {"typo.*": {}}}}, ["django_pgbroker.W007"]),
        ({"QUEUES": ["a b", "default", "undeclared"]}, ["django_pgbroker.E007"] * 2),
    ],
)
def test_checks(add, settings, entry, ids):
    settings.PGBROKER = {"QUEUES": {"default": {}}}
    settings.TASKS = {"default": {"BACKEND": BROKER, **entry}}

    assert [message.id for message in task_backends["default"].check()] == ids


@pytest.mark.parametrize(
    "entry", [{"QUEUES": "mail"}, {"OPTIONS": {"max_attempts": 3}}, {"OPTIONS": {"JOB_OPTIONS": {"max_attempts": 3}}}]
)
def test_invalid_settings(settings, entry):
    settings.TASKS = {"default": {"BACKEND": BROKER, **entry}}

    with pytest.raises(ConfigurationError):
        task(functions.add)


def test_lost_at_most_once_task_fails_without_running(settings):
    settings.TASKS = {"default": {"BACKEND": BROKER, "OPTIONS": {"JOB_OPTIONS": {"*": {"at_most_once": True}}}}}
    result = task(functions.add).enqueue(1, b=2)
    with connection.cursor() as cursor:
        cursor.execute("update pgbroker.job set lapses = 1")

    run_jobs()

    result.refresh()
    assert (result.status, [error.exception_class for error in result.errors]) == ("FAILED", [JobFailed])


class Subclass(PgBrokerBackend): ...


def test_only_a_subclass_can_have_options_of_its_own(settings):
    options = {"prefix": "shop", "JOB_OPTIONS": {"*": {"max_attempts": 7}}}
    settings.TASKS = {"default": {"BACKEND": f"{__name__}.Subclass", "OPTIONS": options}}

    result = task(functions.add).enqueue(1, 2)

    assert (task_backends["default"].options["prefix"], job_of(result).max_attempts) == ("shop", 7)
    for backend, name in [(PgBrokerBackend, "prefix"), (Subclass, "job_option")]:
        with pytest.raises(ConfigurationError, match=name):
            backend("default", {"OPTIONS": {name: {}}})


def test_an_id_cannot_be_guessed(add):
    theirs, mine, by_name = add.enqueue(1, 2), add.enqueue(3, 4), enqueue(add.module_path, {"a": 5, "b": 6})
    key = mine.id.partition("-")[2]

    for number in (job_of(theirs).pk, by_name.id):
        for guess in (number, f"{number}", f"{number}-", f"{number}-{key}", f"{number}-None", f"{number}-\ud800"):
            with pytest.raises(exceptions.TaskResultDoesNotExist):
                add.get_result(guess)
    assert add.get_result(mine.id).args == [3, 4]
    assert len(mine.id) < 64


@pytest.mark.parametrize("has_key", [True, False], ids=["key", "earlier release"])
def test_an_id_keeps_working_when_a_duplicate_replaces_the_arguments(settings, has_key):
    options = {"JOB_OPTIONS": {"*": {"debounce": Debounce(60, key="all")}}}
    settings.TASKS = {"default": {"BACKEND": BROKER, "OPTIONS": options}}
    add = task(functions.add)
    first = add.enqueue(1, 2)
    issued = first.id if has_key else str(job_of(first).pk)
    if not has_key:
        connection.cursor().execute("update pgbroker.job_payload set headers = headers #- '{pgbroker.task,key}'")

    assert add.enqueue(3, 4).id == issued
    assert add.get_result(issued).args == [3, 4]
