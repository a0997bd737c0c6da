"""Every option accepts a subclass of ``str`` or ``int`` and stores its plain value."""

import enum
from datetime import UTC, datetime, timedelta

import pytest
from django.db import connection, models
from django.utils.safestring import SafeString

import django_pgbroker as broker
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.validation import plain
from django_pgbroker.models import AuditEntry, Job, Schedule
from django_pgbroker.registry import registry
from django_pgbroker.testing import run_jobs
from tests import factories
from tests.operations.jobs import add

REQUESTER = {"actor": "ada", "reason": "testing", "source": "script", "using": "default"}


class Labelled:
    """Like a member of ``class Queue(str, Enum)``, it doesn't print as its value."""

    def __repr__(self, *_):
        return "LABEL"

    __str__ = __format__ = __repr__


class Text(Labelled, str): ...


class Number(Labelled, int): ...


def wrap(value):
    if type(value) is dict:
        return {Text(key): each if key == "arguments" else wrap(each) for key, each in value.items()}
    if type(value) in (list, tuple):
        return type(value)(map(wrap, value))
    return {str: Text, int: Number}.get(type(value), lambda same: same)(value)


class WrappingApi:
    """The public API, with every string and integer argument replaced by a subclass."""

    def __getattr__(self, name):
        return lambda *args, **kwargs: getattr(broker, name)(
            *wrap(args), **{key: wrap(value) for key, value in kwargs.items()}
        )


api = WrappingApi()


@pytest.fixture
def only_values_are_stored(broker_database):
    yield
    with connection.cursor() as cursor:
        cursor.execute("select tablename from pg_tables where schemaname = 'pgbroker'")
        for (table,) in cursor.fetchall():
            cursor.execute(f"select t::text from pgbroker.{table} t where t::text ~ 'LABEL'")
            assert cursor.fetchall() == [], table


@pytest.mark.parametrize(
    ("text", "number"),
    [
        (models.TextChoices("Q", {"A": "mail"}).A, models.IntegerChoices("P", {"A": 7}).A),
        (enum.StrEnum("Q", {"A": "mail"}).A, enum.IntEnum("P", {"A": 7}).A),
        (enum.Enum("Q", {"A": "mail"}, type=str).A, enum.Enum("P", {"A": 7}, type=int).A),
        (SafeString("mail"), Number(7)),
        (Text("mail"), Number(7)),
    ],
    ids=["choices", "enums", "mixins", "safe", "own"],
)
def test_enqueue_options(only_values_are_stored, text, number):
    texts = dict.fromkeys(("queue", "tenant", "correlation_id", "created_by", "idempotency_key"), text)
    numbers = dict.fromkeys(("priority", "max_attempts", "timeout", "expires", "deadline"), number)
    handle = add.using(**texts, **numbers, retry=broker.Delays([number]), using=Text("default")).enqueue(1)

    job = Job.objects.get()
    assert (job.queue.name, job.tenant.name, job.priority, job.max_attempts) == ("mail", "mail", 7, 7)
    assert add.using(tenant="mail", idempotency_key="mail").enqueue(1).id == handle.id
    assert (type(plain(text)), type(plain(number))) == (str, int)


@pytest.mark.parametrize("option", ["priority", "max_attempts", "timeout", "delay", "depends_on", "idempotency_key"])
def test_a_boolean_is_not_an_integer(option):
    with pytest.raises(broker.InvalidOption, match="True"):
        add.using(**{option: True}).enqueue(1)


@pytest.mark.parametrize(
    "create",
    [
        lambda api: api.Concurrency(2, "{left}", name="shared"),
        lambda api: api.RateLimit(5, 60, key="{left}", name="shared", burst=2, cost="{right}"),
        lambda api: api.CircuitBreaker(3, 30, 30, 1, 2, "gateway"),
        lambda api: api.ByError({"builtins.OSError": api.Exponential(2, 3, 60)}, api.Decorrelated(1, 9)),
        lambda api: (api.Constant(5, 0), api.Linear(5, 50, 1), api.Delays([1, 2])),
        lambda api: api.preview_delays(api.Constant(5), 3),
        lambda api: (api.at_least(2), api.share(1)),
        lambda api: (api.Cancel("why"), api.Discard("why"), api.Retry(5, "why"), api.Snooze(5, "why")),
        lambda api: api.JobFilter(["dead"], "mail", "tests.add", "acme", error_class="OSError", fingerprint=7),
        lambda api: api.ErrorFilter("mail", "tests.add", "acme", text="refused"),
        lambda api: api.cron("0 7 * * *", tz="UTC", name="n", tenant="t", queue="q", day_rule="both").declare("a"),
        lambda api: api.every(60, misfire="catch_up", catch_up_count=3, priority=5, overlap="skip").declare("a"),
        lambda api: api.once("2040-01-01T00:00Z", max_attempts=2, timeout=5, jitter=1).declare("a"),
    ],
)
def test_option_objects(create):
    assert repr(create(api)) == repr(create(broker))


def test_dependencies_run_groups_and_signals(only_values_are_stored):
    first = api.enqueue("tests.forget", key="first", tenant="acme")
    group = api.open_group("g", completion="any", seal_by=600, at_deadline="seal", tenant="acme", created_by="ada")
    api.enqueue("tests.forget", group=group, name="member")
    targets = [first.id, "first", {"kind": "job", "id": first.id}, {"kind": "job", "group": "g", "name": "member"}]
    for target in [*targets, {"kind": "group", "name": "g"}, {"kind": "signal", "name": "go"}]:
        last = api.enqueue("tests.forget", tenant="acme", depends_on=api.Dependency(target, "hold", 600))
        assert last.status() is broker.JobState.BLOCKED

    assert api.send_signal("go", tenant="acme", **REQUESTER)
    assert api.JobHandle(last.id, "default").status() is broker.JobState.PENDING
    assert api.find_group("g", tenant="acme", using="default") == group
    assert api.seal_group("g", tenant="acme", **REQUESTER)
    assert api.cancel_group(group.id, **REQUESTER).changed == 1
    api.chord([api.chain(add.s(1), on_failure="hold")], add.s(2), name="c", on_failure="release").enqueue()
    assert broker.find_group("c").progress().members == 1


def test_actions_on_jobs(only_values_are_stored):
    job_id = add.using(queue="mail").enqueue(1).id
    add.enqueue(2)

    assert api.move_jobs([job_id], "default", **REQUESTER).changed == 1
    assert api.set_job_priorities(job_id, 9, **REQUESTER).changed == 1
    assert api.postpone_jobs(api.JobFilter(queue="default"), delay=600, **REQUESTER).changed == 2
    assert api.run_jobs_now(job_id, **REQUESTER).changed == 1
    assert Job.objects.get(pk=api.clone_job(job_id, queue="mail", priority=3, **REQUESTER).id).priority == 3
    assert api.purge_queue("mail", **REQUESTER).changed == 1
    assert api.cancel_job(job_id, **REQUESTER) is broker.CancelResult.CANCELLED
    dead = factories.ArchivedJobFactory(dead=True)
    assert api.redrive_jobs(dead.pk, per_second=5, **REQUESTER).changed == 1


def test_actions_on_queues_workers_limits_and_errors(only_values_are_stored):
    add.enqueue(1)
    worker = factories.WorkerFactory(queues={"default": 1}).pk
    breaker, error = factories.BreakerFactory().name, factories.ErrorGroupFactory().fingerprint

    changes = [
        api.pause_queue("default", until=600, **REQUESTER),
        api.resume_queue("default", **REQUESTER),
        api.set_queue("default", ageing_seconds=7, **REQUESTER).is_changed,
        api.resize_worker(worker, 3, **REQUESTER),
        api.pause_queue_on_worker(worker, "default", **REQUESTER),
        api.resume_queue_on_worker(worker, "default", **REQUESTER),
        api.drain_worker(worker, **REQUESTER),
        api.stop_worker(worker, **REQUESTER),
        api.set_limit("tests.add", concurrency=2, rate=5, per=60, burst=2, **REQUESTER),
        api.set_limit("tenant:default", weight=2, **REQUESTER),
        api.reset_limit("tests.add", kind="rate", **REQUESTER),
        api.open_breaker(breaker, **REQUESTER),
        api.close_breaker(breaker, **REQUESTER),
        api.quarantine_job_type("tests.add", **REQUESTER),
        api.release_job_type("tests.add", **REQUESTER),
        api.mute_error(error, **REQUESTER),
        api.unmute_error(f"{error:016x}", **REQUESTER),
        api.note_error(error, "known", **REQUESTER),
        api.quarantine_error(error, **REQUESTER),
        api.release_error(error, **REQUESTER),
    ]

    assert all(changes)
    assert AuditEntry.objects.count() >= len(changes)
    assert api.find_error(error).group.note == "known"
    assert len(api.list_errors(limit=5).rows) == 1


def test_actions_on_schedules(only_values_are_stored):
    jobs = {"a": {"job": "tests.forget", "queue": "mail"}, "b": {"job": "tests.forget", "depends_on": ["a"]}}
    definition = {"run_group": {"jobs": jobs, "completion": {"at_least": 1}}, "cron": "0 * * * *", "tz": "UTC"}
    schedule_id = api.create_schedule("wrapped", definition, tenant="acme", **REQUESTER)
    broker.create_schedule("plain", definition, **REQUESTER)
    now = datetime.now(UTC)

    assert Schedule.objects.get(name="wrapped").definition == Schedule.objects.get(name="plain").definition
    assert len(api.preview_schedule("wrapped", count=3, tenant="acme").upcoming) == 3
    assert api.run_schedule_now(schedule_id, **REQUESTER)
    assert api.backfill_schedule(
        "wrapped", now - timedelta(hours=3), now - timedelta(hours=1), limit=5, **REQUESTER
    ).created
    assert api.edit_schedule("wrapped", {"job": "tests.forget", "every": 60}, **REQUESTER)
    assert api.disable_schedule("wrapped", **REQUESTER)
    assert api.enable_schedule("wrapped", **REQUESTER)
    api.delete_schedule("wrapped", tenant="acme", **REQUESTER)
    assert not Schedule.objects.filter(name="wrapped").exists()


@pytest.mark.parametrize(
    "options",
    [
        lambda: {"unique": api.Unique("{left}", period=5, on_conflict="replace"), "sequence_key": "s:{left}"},
        lambda: {"debounce": api.Debounce(0, max_wait=5, key="{left}"), "retry_on": ["builtins.OSError"]},
        lambda: {"concurrency": [2], "breaker": {"failures": 2, "resource": "bank"}, "aliases": ["tests.old"]},
        lambda: {"queue": "mail", "priority": 3, "version": 2, "executor": "thread", "statement_timeout": 30},
    ],
)
def test_job_options_and_the_job_context(only_values_are_stored, options):
    @api.job("tests.wrapped", max_attempts=2, timeout=60, **options())
    def handler(ctx, left):
        ctx.progress(Number(1), Number(2), Text("half"))
        return ctx.run_step(Text("step"), lambda: left)

    try:
        handle = handler.enqueue(4)
        run_jobs()
        assert handle.wait(Number(30)) == 4
    finally:
        registry.forget("tests.wrapped")
        registry.forget("tests.old")


def test_settings(settings):
    settings.PGBROKER = {
        "QUEUES": {"mail": {"ageing_seconds": 5, "concurrency": 2, "executor": "thread", "max_pending": 9}},
        "TENANTS": {"acme": {"queue": "mail", "weight": 2}},
        "ROUTES": {"tests.*": "mail"},
        "PRIORITY_LEVELS": {"high": 9},
        "SCHEDULES": {"s": {"job": "tests.forget", "every": 60, "tenant": "acme"}},
        "DEFAULT_QUEUE": "mail",
        "DEFAULT_MAX_ATTEMPTS": 2,
    }
    expected = repr(get_settings())
    settings.PGBROKER = wrap(settings.PGBROKER)
    assert repr(get_settings()) == expected
