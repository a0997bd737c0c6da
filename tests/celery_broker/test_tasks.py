"""Celery tasks as jobs: sending, running, retrying and failing."""

import asyncio
import json
import pickle
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import pytest
from asgiref.sync import async_to_sync
from celery import Celery, Task, chain, chord, group, signals
from celery.backends.cache import CacheBackend
from celery.contrib.abortable import AbortableAsyncResult
from celery.exceptions import Ignore, MaxRetriesExceededError, Reject, TaskRevokedError
from celery.result import AsyncResult, GroupResult
from django.contrib.auth.models import Group
from django.db import OperationalError as DatabaseUnavailable
from django.db import connection, connections, transaction
from django.utils import timezone
from kombu import Exchange, Queue
from kombu.common import Broadcast
from kombu.exceptions import ContentDisallowed, OperationalError

import django_pgbroker as broker
from django_pgbroker import JobState
from django_pgbroker.contrib import celery as adapter
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.uncommitted import guard_results
from django_pgbroker.models import ArchivedJob, Execution, Job
from django_pgbroker.registry import registry
from django_pgbroker.testing import run_jobs
from tests.celery_broker.helpers import declare, job_of


def run_all():
    """Run every job, including delayed retries."""
    while Job.objects.exists():
        broker.run_jobs_now([job.pk for job in Job.objects.all()], actor="test")
        assert run_jobs(raise_errors=False)


def test_a_task_is_a_job_with_its_own_name(echo):
    result = echo.delay(1, price=Decimal("9.90"))

    job = Job.objects.get()
    assert (job.job_type.name, job.queue.name, job.pk) == ("shop.echo", "default", job_of(result).id)
    assert result.state == "PENDING"
    run_jobs()
    assert result.get(timeout=5) == [[1], {"price": Decimal("9.90")}]
    assert job_of(result).status() is JobState.COMPLETED


def test_a_rollback_discards_the_task(echo):
    with transaction.atomic():
        kept = echo.delay("kept")
        with pytest.raises(ZeroDivisionError), transaction.atomic():
            _ = echo.delay("lost"), 1 / 0

    assert Job.objects.get().pk == job_of(kept).id


def test_delay_on_commit(echo):
    with transaction.atomic():
        echo.delay_on_commit(1)
    assert Job.objects.count() == 1


@pytest.mark.parametrize(
    "send",
    [
        lambda t: t.delay(),
        lambda t: (t.s() | t.s()).delay(),
        lambda t: t.chunks([()], 1)(),
        lambda t: group(t.s(), t.s()).delay(),
        lambda t: chord([t.s(), t.s()], t.s()).delay(),
        lambda t: t.app.send_task(t.name),
        lambda t: t.app.AsyncResult(t.delay().id),
        lambda t: t.app.ResultSet([t.delay()]),
        lambda t: AsyncResult(t.delay().id),
        lambda t: AbortableAsyncResult(t.delay().id),
        lambda t: GroupResult("id", [AsyncResult(t.delay().id)]),
    ],
    ids=[
        "delay",
        "chain",
        "chunks",
        "group",
        "chord",
        "send_task",
        "by ID",
        "set",
        "own class",
        "abortable",
        "own group",
    ],
)
def test_waiting_inside_the_transaction_raises_instead_of_hanging(echo, send):
    with transaction.atomic():
        result = send(echo)
        with pytest.raises(RuntimeError, match="transaction"):
            result.get(timeout=5)
    run_jobs()
    with transaction.atomic():
        echo.delay()
        assert result.get(timeout=5)


def test_an_app_that_is_created_after_django_starts_refuses_to_wait_too(app):
    app.conf.broker_url = "memory://"
    with Celery("late", broker="pgbroker://", backend="cache+memory://") as late, transaction.atomic():
        result = late.send_task("shop.echo")
        with pytest.raises(RuntimeError, match="transaction"):
            result.wait(timeout=5)


@pytest.mark.parametrize("name", ["GroupResult", "ResultSet"])
def test_a_native_join_inside_the_transaction_raises(app, echo, name):
    with transaction.atomic():
        results = [echo.delay()]
        with pytest.raises(RuntimeError, match="transaction"):
            getattr(app, name)(results=results).join_native(timeout=5)


def test_an_app_on_another_broker_keeps_its_result_classes(app):
    with Celery("other", broker="memory://", set_as_current=False) as other:
        adapter.install()
        assert (other.conf.broker_url, other.AsyncResult.get) == ("memory://", AsyncResult.get)


def test_the_backend_keeps_its_name_and_survives_pickling(app):
    assert type(app.backend).__name__ == "CacheBackend"
    assert type(pickle.loads(pickle.dumps(app.backend))) is CacheBackend
    with pickle.loads(pickle.dumps(app)) as spawned:
        spawned.conf.broker_url = "memory://"  # Later tests must not find it.
        assert isinstance(spawned.backend, CacheBackend)


def test_threads_that_guard_an_app_at_once_leave_a_working_backend(app):
    guard_results(app)
    guard_results.__wrapped__(app)  # As a thread does that missed the cache.

    assert isinstance(app.backend, CacheBackend)


def test_results_can_be_pickled(echo):
    result = group(echo.s(), echo.s()).delay()
    assert pickle.loads(pickle.dumps(result)) == result


def test_arguments_arrive_unchanged(echo):
    values = [{"z": 1, "a": 2}, "nul \0 and \ud800", "x" * 2 * 1024 * 1024, 1e100, {"pgbroker.file": "x"}]
    result = echo.apply_async(values, argsrepr="\0")
    run_jobs()
    assert json.dumps(result.get(timeout=5)[0]) == json.dumps(values)


def test_a_message_over_the_limit_is_refused(echo):
    with pytest.raises(broker.PayloadTooLarge):
        echo.delay("x" * 17 * 1024 * 1024)


def test_compression(echo):
    result = echo.apply_async(["é"], compression="zlib")
    run_jobs()
    assert result.get(timeout=5) == [["é"], {}]


def test_pickle_needs_accept_content(app, echo):
    with pytest.raises(ContentDisallowed, match="accept_content"):
        echo.apply_async([1], serializer="pickle")

    app.conf.accept_content = ["json", "pickle"]
    allowed = echo.apply_async([1], serializer="pickle")
    run_jobs()
    assert allowed.get(timeout=5) == [[1], {}]


def test_a_worker_never_unpickles_a_stored_message_that_is_not_accepted(app, echo, monkeypatch):
    app.conf.accept_content = ["json", "pickle"]
    result = echo.apply_async([1], serializer="pickle")
    app.conf.accept_content = ["json"]
    monkeypatch.setattr(pickle, "load", lambda *_: pytest.fail("unpickled"))

    with pytest.raises(ContentDisallowed):
        run_jobs()
    assert (result.state, job_of(result).status()) == ("FAILURE", JobState.DEAD)


def test_any_name_works(app):
    names = ["send mail/now", "send mail now", "任务", "-" * 300]
    results = [
        declare(app, name=name)(lambda name: name).apply_async([name], queue=f"{name}:a", task_id=f"{name} 1")
        for name in names
    ]

    assert len({(job.job_type_id, "type") for job in Job.objects.all()}) == 4
    assert len({job.queue_id for job in Job.objects.all()}) == 4
    run_jobs()
    assert [each.get(timeout=5) for each in results] == names


def test_a_name_that_a_job_has_is_refused(app):
    broker.job("shop.taken")(lambda: None)
    with pytest.raises(broker.ConfigurationError, match=r"shop\.taken"):
        app.send_task("shop.taken")


def test_an_unknown_task_waits_for_a_worker_that_has_it(app):
    result = app.send_task("later.add", [1, 2])
    assert not registry.knows("later.add")
    assert Job.objects.get().state == JobState.PENDING

    declare(app, name="later.add")(lambda x, y: x + y).delay(0, 0)
    run_jobs()
    assert result.get(timeout=5) == 3


def test_options_become_those_of_the_job(app, echo):
    app.conf.task_routes = {"shop.*": {"queue": "mail"}}
    eta = timezone.now() + timedelta(days=1)
    echo.apply_async(eta=eta.astimezone(UTC).replace(tzinfo=None), priority=255, time_limit=2.5, unknown=object())

    job = Job.objects.get()
    assert (job.queue.name, job.available_at, job.priority, job.timeout_seconds) == ("mail", eta, 100, 3)


def test_exchanges_route_by_their_bindings(app):
    events = Exchange("events", "topic")
    app.conf.task_queues = [
        Queue("celery"), Queue("orders", events, "order.*"), Queue("all", events, "#.paid"), Broadcast("everyone"),
    ]  # fmt: skip

    app.send_task("a", exchange="events", routing_key="order.paid")
    assert {job.queue.name for job in Job.objects.all()} == {"orders", "all"}
    with pytest.raises(LookupError, match=r"user\.new"):
        app.send_task("a", exchange="events", routing_key="user.new")
    with pytest.raises(NotImplementedError, match="broadcast"):
        app.send_task("a", queue="everyone")
    assert Job.objects.count() == 2


def test_protocol_1_is_refused(app):
    app.conf.task_protocol = 1
    with pytest.raises(NotImplementedError, match="task_protocol"):
        app.send_task("a")


@pytest.mark.parametrize(("rate", "per_second"), [("6/m", 0.1), ("1000/s", 1000), (2, 2)])
def test_rate_limit(app, rate, per_second):
    declare(app, name="limited", rate_limit=rate)(lambda: None)
    limit = registry.get("limited").rate_limit
    assert limit.limit / limit.per_seconds == pytest.approx(per_second)


def test_hooks_and_signals_run_as_in_celery(app):
    seen = []

    class Audited(Task):
        def __call__(self, *args):
            seen.append(("call", self.request.headers["user"]))
            return super().__call__(*args)

        def on_success(self, value, *args):
            seen.append(("on_success", value))

    def receive(signal, **kwargs):
        seen.append(signal.name)

    for name in ("before_task_publish", "task_received", "task_prerun", "task_success", "task_postrun"):
        getattr(signals, name).connect(receive)

    result = declare(app, base=Audited, bind=True)(lambda self: self.request.id).apply_async(headers={"user": 7})
    run_jobs()

    assert seen == [
        "before_task_publish", "task_received", "task_prerun", ("call", 7), ("on_success", result.id), "task_success",
        "task_postrun",
    ]  # fmt: skip


def test_canvas(app):
    add, total = declare(app, name="add")(lambda x, y: x + y), declare(app, name="total")(lambda values: sum(values, 0))
    result = chain(add.s(1, 1), chord([add.s(1), add.s(2)], total.s())).delay()
    run_jobs()
    assert result.get(timeout=5) == 7


def test_a_failure_is_a_dead_letter_and_a_redrive_continues_the_chain(app, echo, settings):
    settings.PGBROKER = {"RETRY_ON": [KeyError]}  # Only Celery decides about retries.
    failures = [KeyError("sku")]

    @app.task(acks_late=True)
    def flaky():
        if failures:
            raise failures.pop()
        return "fixed"

    result = chain(flaky.s(), echo.s()).delay()
    run_all()
    dead = ArchivedJob.objects.get()
    assert (dead.state, dead.error_class, dead.attempt, result.parent.state) == (
        JobState.DEAD,
        "builtins.KeyError",
        1,
        "FAILURE",
    )

    broker.redrive_jobs(dead.pk, actor="test")
    run_jobs()
    assert app.AsyncResult(result.id).get(timeout=5) == [["fixed"], {}]


def test_retries_are_attempts_of_one_job_and_a_redrive_starts_over(app):
    seen = []

    @app.task(bind=True, max_retries=2)
    def count(self, number):
        seen.append((number, self.request.retries, self.request.delivery_info["redelivered"]))
        raise self.retry(args=[number + 10], countdown=60)

    result = count.delay(0)
    run_jobs(raise_errors=False)
    assert result.state == "RETRY"
    assert Job.objects.get().available_at > timezone.now() + timedelta(seconds=30)
    run_all()
    assert isinstance(result.result, MaxRetriesExceededError)
    assert Execution.objects.filter(job_id=job_of(result).id).count() == 3

    broker.redrive_jobs(job_of(result).id, actor="test")
    run_all()
    assert seen == [(0, 0, False), (10, 1, False), (20, 2, False)] * 2


@pytest.mark.parametrize(
    ("options", "jobs"),
    [({}, 1), ({"queue": "slow"}, 2), ({"args": ["x" * 100_000]}, 2)],
    ids=["same", "moved", "large"],
)
def test_a_retry_survives_the_rollback_that_it_causes(app, echo, settings, options, jobs):
    if "args" in options:
        settings.PGBROKER = {**getattr(settings, "PGBROKER", {}), "RESULT_LIMIT_BYTES": 65_536}

    @app.task(bind=True)
    def charge(self, padding=None):
        with transaction.atomic():
            Group.objects.create(name=f"try {self.request.retries}")
            echo.delay()
            if not self.request.retries:
                raise self.retry(exc=OSError("down"), countdown=0, **options)
        return "paid"

    result = charge.delay()
    run_all()

    assert result.get(timeout=5) == "paid"
    assert Group.objects.get().name == "try 1"
    assert len(broker.jobs_for(f"celery:{result.id}")) == jobs
    assert ArchivedJob.objects.filter(job_type__name="shop.echo").count() == 1


def test_the_state_is_stored_before_a_retry_can_start(app):
    seen = []

    def on_retry(self, error, task_id, *_):
        seen.append((self.AsyncResult(task_id).state, Job.objects.count()))

    @app.task(bind=True, on_retry=on_retry)
    def move(self):
        if not self.request.retries:
            raise self.retry(countdown=0, queue="slow")

    result = move.delay()
    run_all()

    assert seen == [("RETRY", 1)]
    assert (result.state, ArchivedJob.objects.count()) == ("SUCCESS", 2)


@pytest.mark.parametrize("shape", ["task", "chain", "group"])
def test_a_replacement_survives_the_rollback_that_it_causes(app, shape):
    add = declare(app, name="add")(lambda x, y: x + y)
    replacement, expected = {
        "task": (add.s(1, 1), 2),
        "chain": (add.s(1, 1) | add.s(1), 3),
        "group": (add.chunks([(1, 1), (2, 2)], 1).group(), [[2], [4]]),
    }[shape]

    @app.task(bind=True)
    def replaced(self):
        with transaction.atomic():
            return self.replace(replacement)

    result = replaced.delay()
    run_all()
    assert result.get(timeout=5) == expected


@pytest.mark.parametrize("action", ["retry", "replace"])
def test_a_task_fails_if_its_successor_is_refused(app, echo, settings, action):
    settings.PGBROKER = {"QUEUES": ["default", "bulk"]}

    @app.task(name="moves", bind=True)
    def moves(self):
        raise self.retry(queue="typo") if action == "retry" else self.replace(echo.s().set(queue="typo"))

    errors = []
    errback = declare(app, name="errback")(lambda request, error, traceback: errors.append(error))
    result = moves.apply_async(link_error=errback.s())
    run_jobs(raise_errors=False)

    assert (result.state, job_of(result).status()) == ("FAILURE", JobState.DEAD)
    assert "typo" in str(result.result)
    assert len(errors) == 1


@pytest.mark.parametrize("failed_connects", [0, 2])
def test_a_retry_survives_the_loss_of_the_connection(app, monkeypatch, failed_connects):
    monkeypatch.setattr("django_pgbroker.contrib.celery.connections._RECONNECT_SECONDS", 0)
    errors, connect = [DatabaseUnavailable("connection refused")] * failed_connects, connection.get_new_connection

    def connect_later(params):
        if errors:
            raise errors.pop()
        return connect(params)

    @app.task(name="disconnects", bind=True, autoretry_for=(DatabaseUnavailable,))
    def disconnects(self):
        if not self.request.retries:
            monkeypatch.setattr(connections["default"], "get_new_connection", connect_later)
            connection.cursor().execute("select pg_terminate_backend(pg_backend_pid())")
        return self.request.retries

    result = disconnects.delay()
    run_all()
    assert (result.result, job_of(result).status()) == (1, JobState.COMPLETED)


def test_a_crash_after_a_redrive_does_not_resume_an_old_retry(app):
    seen = []

    @app.task(bind=True, max_retries=1, acks_late=True)
    def task(self):
        seen.append(self.request.retries)
        raise self.retry(countdown=0)

    result = task.delay()
    run_all()
    broker.redrive_jobs(job_of(result).id, actor="test")
    connection.cursor().execute("update pgbroker.job set attempt = 1, deaths = 1")
    run_all()
    assert seen == [0, 1, 0, 1]


def test_autoretry(app):
    failures = [OSError("down"), OSError("down")]

    @app.task(autoretry_for=[OSError], retry_backoff=True)
    def fetch():
        if failures:
            raise failures.pop()
        return "ok"

    result = fetch.delay()
    run_all()
    assert (result.get(timeout=5), ArchivedJob.objects.get().attempt) == ("ok", 3)
    assert Execution.objects.filter(reason="OSError: down").count() == 2


@pytest.mark.parametrize(
    ("error", "acks_late", "state"),
    [
        (Ignore(), False, JobState.COMPLETED),
        (Reject("no"), True, JobState.DEAD),
        (Reject("later", requeue=True), True, JobState.SCHEDULED),
        (Reject("later", requeue=True), False, JobState.DEAD),
        (SystemExit(3), True, JobState.DEAD),
    ],
)
def test_exceptions_with_a_meaning(app, error, acks_late, state):
    @app.task(acks_late=acks_late)
    def task():
        raise error

    result = task.delay()
    run_jobs(raise_errors=False)
    assert job_of(result).status() is state
    if isinstance(error, SystemExit):
        assert type(result.result).__name__ == "WorkerLostError"


def test_an_expired_task_is_revoked(echo):
    result = echo.apply_async(expires=datetime.now(UTC) - timedelta(seconds=1))
    run_jobs()
    assert job_of(result).status() is JobState.CANCELLED
    with pytest.raises(TaskRevokedError):
        result.get(timeout=5)


def test_delay_in_async_code(echo):
    async def view():
        with broker.tenant("acme"):
            return echo.delay()

    asyncio.run(view())
    assert Job.objects.get().tenant.name == "acme"


def test_delay_in_async_code_joins_the_transaction_of_its_sync_caller(echo):
    async def view():
        echo.delay()

    with transaction.atomic():
        async_to_sync(view)()
        assert Job.objects.exists()
        transaction.set_rollback(True)
    assert not Job.objects.exists()


def test_a_process_without_requests_reconnects(echo):
    echo.delay()
    other = connections.create_connection("default")
    with other.cursor() as cursor:
        cursor.execute("select pg_terminate_backend(%s, 30000)", [connection.connection.info.backend_pid])
    other.close()

    echo.delay()
    assert Job.objects.count() == 2


def test_an_outage_raises_the_error_that_celery_code_catches(echo, monkeypatch):
    connection.close()
    with monkeypatch.context() as patch:
        patch.setitem(connection.settings_dict, "NAME", "missing")
        with pytest.raises(OperationalError) as raised:
            echo.delay()
    assert isinstance(raised.value, broker.BrokerDatabaseError)


def test_a_task_inherits_the_tenant_of_its_sender(app, settings):
    settings.PGBROKER = {"TENANCY": True}
    whose = declare(app, name="whose")(lambda *_: broker.current_tenant())
    with broker.tenant("acme"):
        result = (whose.s() | whose.s()).delay()
    run_jobs()
    assert (result.parent.get(timeout=5), result.get(timeout=5)) == ("acme", "acme")


def test_inline_mode(app, echo, settings):
    settings.PGBROKER = {"INLINE": True}
    with transaction.atomic():
        result = (echo.s(1) | echo.si(2)).delay()
        assert not result.ready()
    assert result.get(timeout=5) == [[2], {}]


def test_the_stored_format_stays_readable():
    envelope = '{"queue":"mail","headers":{"argsrepr":"(1,)","task":"add"},"properties":{"reply_to":"a"}}'
    arguments = {"task_id": "7", "body": "[[1], {}, {}]", "envelope": envelope}
    message = TaskMessage.from_arguments(arguments)

    assert (message.task_name, message.task_id, message.headers["root_id"]) == ("add", "7", "7")
    assert (message.content_type, message.properties["delivery_info"]["routing_key"]) == ("application/json", "mail")
    assert message.to_arguments() == arguments | {"envelope": envelope[:-1] + ',"reprs_ok":1}'}


def test_custom_headers_keep_their_types(app):
    headers = {"price": Decimal("1.50"), "sent": datetime(2027, 1, 1, tzinfo=UTC)}
    result = declare(app, bind=True)(lambda self: self.request.headers).apply_async(headers=headers)
    run_jobs()
    assert headers.items() <= result.get(timeout=5).items()
