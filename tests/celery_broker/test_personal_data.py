"""Erasure and export find a person's arguments inside Celery tasks and outbox messages."""

import json
from functools import wraps
from uuid import UUID

import pytest
from celery import chain, chord, group
from django.db import transaction

from django_pgbroker import outbox, sync_schedules
from django_pgbroker.contrib import celery as adapter
from django_pgbroker.contrib.celery import beat
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.recording.outcomes import Record
from django_pgbroker.contrib.celery.recording.recorder import Recorder
from django_pgbroker.contrib.celery.recording.writer import Writer
from django_pgbroker.domain.attempt_results import record_error
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.management.errors import ExitCode
from django_pgbroker.models import ArchivedJob, Job, JobStep, Schedule
from django_pgbroker.registry import registry
from django_pgbroker.testing import run_jobs
from tests.celery_broker.helpers import declare
from tests.personal_data.sample_data import erase, run

PERSON = "user_id=424242"


class Tasks:
    def __init__(self, app):
        self.app = app
        self.start = declare(app, name="shop.start")(lambda: 1)
        self.welcome = declare(app, name="shop.welcome")(lambda user_id, text="": 1)
        self.bound = declare(app, name="shop.bound", bind=True)(lambda self, order_id, user_id: 1)
        self.follow = declare(app, name="shop.follow")(lambda previous, user_id, order_id=0: 1)
        self.on_error = declare(app, name="shop.on_error")(lambda request, exc, traceback, user_id: 1)


@pytest.fixture
def tasks(app):
    app.conf.accept_content = ["json", "yaml", "pickle"]
    return Tasks(app)


@pytest.fixture
def export(tmp_path):
    def export(match=PERSON, *options):
        path = tmp_path / f"{len(list(tmp_path.iterdir()))}.jsonl"
        run("pgbroker_export", "--match", match, "--output", str(path), *options)
        return [json.loads(line) for line in path.read_text().splitlines()][:-1]

    return export


def count_jobs():
    return Job.objects.count() + ArchivedJob.objects.count()


#: Each sends one message with the user ``u``, and with ``o`` as another argument.
CALLS = {
    "keyword": lambda t, u, o: t.welcome.delay(user_id=u, text=o),
    "positional": lambda t, u, o: t.welcome.delay(u, o),
    "bound": lambda t, u, o: t.bound.delay(o, u),
    "hidden": lambda t, u, o: t.welcome.apply_async([u, o], argsrepr="(hidden)"),
    "foreign": lambda t, u, o: t.app.send_task("other.task", kwargs={"user_id": u, "order_id": o}),
    "chain": lambda t, u, o: chain(t.start.s(), t.follow.s(None), t.follow.s(u, o)).delay(),
    "immutable": lambda t, u, o: chain(t.start.s(), t.welcome.si(u, o)).delay(),
    "group in a chain": lambda t, u, o: chain(t.start.s(), group(t.start.si(), t.follow.s(u, o))).delay(),
    "chord": lambda t, u, o: chord([t.start.s()], t.follow.s(u, o)).delay(),
    "link": lambda t, u, o: t.start.apply_async(link=t.follow.s(u, o)),
    "link_error": lambda t, u, o: t.start.apply_async(link_error=t.on_error.s(u)),
    "later link_error": lambda t, u, o: chain(t.start.s(), t.follow.s(u, o).on_error(t.on_error.s(u))).delay(),
    "starmap": lambda t, u, o: t.welcome.starmap([(u, 1), (u, o)]).delay(),
    "map": lambda t, u, o: t.welcome.map([u, u]).delay(),
    "large": lambda t, u, o: t.welcome.delay(text="x" * 300_000, user_id=u),
    "gzip": lambda t, u, o: t.welcome.apply_async([u, o], compression="gzip", argsrepr="()"),
    "bzip2": lambda t, u, o: t.welcome.apply_async([u, o], compression="bzip2", argsrepr="()"),
    "yaml": lambda t, u, o: t.welcome.apply_async([u, o], serializer="yaml", argsrepr="()"),
}


@pytest.mark.parametrize("kind", CALLS)
def test_only_the_task_of_the_person_is_exported_and_erased(tasks, export, kind):
    CALLS[kind](tasks, 7, 424242)
    other = Job.objects.get()
    CALLS[kind](tasks, 424242, 7)

    is_hidden = kind in {"hidden", "gzip", "bzip2", "yaml"}
    [row] = [each["row"] for each in export() if each["table"] == "job_payload"]
    if is_hidden:
        assert "424242" not in str(row)
        lines = export(PERSON, "--reveal", "--reason", "request")
        [row] = [each["row"] for each in lines if each["table"] == "job_payload"]
    result = erase("--match", PERSON)

    assert 424242 in [call["arguments"].get("user_id") for call in row["calls"]]
    assert result.status == 0
    assert (Job.objects.get(), count_jobs()) == (other, 1)


SHARED = {
    "chunks": lambda t, u, o: t.welcome.chunks([(o, "theirs"), (u, "mine")], 2).group().delay(),
    "first step": lambda t, u, o: chain(t.welcome.si(u, "mine"), t.welcome.si(o, "theirs")).delay(),
    "last step": lambda t, u, o: chain(t.welcome.si(o, "theirs"), t.welcome.si(u, "mine")).delay(),
    "chord": lambda t, u, o: chord([t.welcome.si(u, "mine")], t.welcome.si(o, "theirs")).delay(),
}


@pytest.mark.parametrize("kind", SHARED)
def test_a_message_with_another_persons_call_is_only_listed(tasks, export, kind):
    SHARED[kind](tasks, 424242, 7)
    job, before = Job.objects.earliest("id"), count_jobs()

    [line] = export()
    result = erase("--match", PERSON)

    call = {"task": "shop.welcome", "arguments": {"user_id": 424242, "text": "mine"}}
    assert line["row"] == {"job_id": job.id, "calls": [call]}
    assert (result.status, Job.objects.count()) == (ExitCode.PARTIAL, before)
    assert [each["object"] for each in result.json["problems"]] == [f"job {job.id}"]


def test_a_finished_message_for_several_people_is_erased_by_its_id(tasks, export):
    sent = tasks.welcome.starmap([(7, "theirs"), (424242, "mine")]).delay()
    run_jobs()

    assert [set(each["row"]) for each in export()] == [{"id", "calls"}]
    assert erase("--match", PERSON).status == ExitCode.PARTIAL
    assert (erase("--match", f"task_id={sent.id}").status, count_jobs()) == (0, 0)


def test_the_export_has_no_call_that_does_not_match(tasks, export):
    chain(tasks.welcome.si(424242, "mine"), tasks.welcome.si(None, "theirs")).delay()

    text = json.dumps(export())

    assert ("mine" in text, "theirs" in text) == (True, False)


def test_a_retry_for_another_person_is_kept(app, export):
    @app.task(bind=True)
    def walk(self, user_id):
        self.retry(args=[user_id + 1], countdown=3600)

    walk.delay(424242)
    run_jobs(raise_errors=False)

    assert "424243" not in json.dumps(export())
    assert (erase("--match", PERSON).status, Job.objects.count()) == (ExitCode.PARTIAL, 1)


@pytest.mark.parametrize("route", ["", "dummy://"])
@pytest.mark.parametrize("compression", [None, "gzip"])
def test_a_task_in_a_payload_file_is_erased_with_it(tasks, settings, tmp_path, route, compression):
    storage = {"BACKEND": "django.core.files.storage.FileSystemStorage", "OPTIONS": {"location": tmp_path}}
    settings.STORAGES = {**settings.STORAGES, "payloads": storage}
    relay = {"OUTBOX": {"relay": {"url": route, "celery": True}}, "CELERY_BROKERS": {"*": "relay"}} if route else {}
    settings.PGBROKER = {"PAYLOAD_STORAGE": "payloads", "PAYLOAD_LIMIT_BYTES": 1024, **relay}
    for user_id in (7, 424242):
        tasks.welcome.apply_async([user_id, str(list(range(2000)))], compression=compression, argsrepr="()")

    assert erase("--match", PERSON).status == 0
    assert count_jobs() == len(list(tmp_path.rglob("*.json"))) == 1


def test_a_finished_task_and_typed_values_are_found(tasks):
    tasks.welcome.delay(UUID(int=5))
    run_jobs()

    assert erase("--match", f"user_id={UUID(int=5).hex}").status == 0
    assert count_jobs() == 0


def test_the_arguments_of_a_retry_are_found(app):
    @app.task(bind=True)
    def look_up(self, user_id=None):
        self.retry(kwargs={"user_id": 424242}, countdown=3600)

    look_up.delay()
    run_jobs(raise_errors=False)
    assert JobStep.objects.exists()

    assert erase("--match", PERSON).status == 0
    assert count_jobs() == JobStep.objects.count() == 0


class Trap:
    def __reduce__(self):
        return pytest.fail, ("The pickle was loaded.",)


def test_a_pickle_is_found_by_its_repr_or_reported_but_never_loaded(tasks):
    tasks.welcome.apply_async([424242, "a\\d\n" * 1000], serializer="pickle")
    hidden = tasks.welcome.apply_async([424242, Trap()], serializer="pickle", argsrepr="(hidden)")
    left = Job.objects.latest("id")

    result = erase("--match", PERSON)

    assert result.status == ExitCode.PARTIAL
    assert [each["object"] for each in result.json["problems"]] == [f"job {left.id}"]
    assert Job.objects.get() == left
    assert erase("--match", f"task_id={hidden.id}", "--dry-run").status == 0


def test_a_positional_argument_without_a_name_is_reported_if_it_has_the_value(app):
    app.send_task("other.task", [7])
    assert erase("--match", PERSON).status == ExitCode.NOTHING

    app.send_task("other.task", [424242])
    assert erase("--match", PERSON).status == ExitCode.PARTIAL
    assert count_jobs() == 2
    assert erase("--match", "args=424242").status == 0
    assert count_jobs() == 1


def inject(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return function("client", *args, **kwargs)

    return wrapper


@pytest.mark.parametrize("options", [{}, {"autoretry_for": [OSError]}])
@pytest.mark.parametrize("is_bound", [False, True])
def test_a_decorator_that_may_add_an_argument_hides_the_names(app, options, is_bound):
    def add_task(name, function):
        function.__name__ = name.rpartition(".")[2]
        return app.task(name=name, typing=False, bind=is_bound, **options)(function)

    if is_bound:
        shifted, plain = (lambda client, self, user_id, order_id=0: 1), (lambda self, user_id: 1)
    else:
        shifted, plain = (lambda client, user_id, order_id=0: 1), (lambda user_id: 1)
    add_task("shop.plain", transaction.atomic(plain)).delay(424242)
    assert (erase("--match", PERSON).status, count_jobs()) == (0, 0)

    task = add_task("shop.shifted", inject(shifted))
    task.delay(424242)
    task.delay(7, 424242)
    result = erase("--match", PERSON)

    assert (result.status, result.json["problem_count"], count_jobs()) == (ExitCode.PARTIAL, 2, 2)


def test_a_recorded_task_is_erased(app, tasks, settings):
    settings.PGBROKER = {"CELERY_BROKERS": {"fast": "redis://127.0.0.1:1"}, "CELERY_RECORD": True}
    recorder = Recorder(app, "w@test", [], None)
    writer = recorder.writers["default"] = Writer("default", "w@test", lambda: None)
    for user_id in (7, 424242):
        headers = {"task": "shop.welcome", "id": f"task-{user_id}"}
        message = TaskMessage("fast", f"[[{user_id}], {{}}, {{}}]", "application/json", "utf-8", headers, {})
        error = record_error(OSError("down"))
        recorder.add(Record("fast", "shop.welcome", Outcome.FAILED, JobState.DEAD, message=message, error=error))
    writer.write()

    assert erase("--match", PERSON).status == 0
    assert ArchivedJob.objects.get().arguments["task_id"] == "task-7"


def test_a_beat_schedule_is_found_by_the_arguments_of_its_entry(app, tasks, settings):
    registry.load_later(None)
    settings.PGBROKER = {"CELERY_BEAT": True}
    app.conf.beat_schedule = {
        name: {"task": "shop.welcome", "args": [int(name)], "schedule": 60} for name in ("7", "424242")
    }
    registry.forget(beat.JOB_TYPE)
    adapter.install()
    sync_schedules()

    assert erase("--match", PERSON).status == 0
    names = set(Schedule.objects.values_list("name", flat=True))
    assert names & {"celery:7", "celery:424242"} == {"celery:7"}


@pytest.mark.parametrize(
    "payload",
    [
        lambda user_id: {"user_id": user_id},
        lambda user_id: {"task": "shop.welcome", "args": [user_id]},
        lambda user_id: {"task": "other.task", "kwargs": {"user_id": user_id}},
    ],
)
def test_an_outbox_message_is_found_by_its_payload(tasks, settings, payload):
    settings.PGBROKER = {"OUTBOX": {"events": {"url": "dummy://"}}}
    other = outbox.publish("events", payload(7))
    outbox.publish("events", payload(424242))

    assert erase("--match", PERSON).status == 0
    assert (Job.objects.get().id, count_jobs()) == (other.id, 1)
