"""A transaction's first calls get savepoints. Later calls take no subtransaction ID, and fail like ``save()``."""

import warnings
from contextlib import contextmanager, suppress

import pytest
from django.contrib.auth.models import Group
from django.core.files.storage import InMemoryStorage
from django.db import connection, transaction
from django.db.transaction import TransactionManagementError

from django_pgbroker import (
    BrokerDatabaseError,
    ConfigurationError,
    Debounce,
    DuplicateJob,
    EnqueueConflict,
    GroupSealed,
    IdempotencyKeyReused,
    InvalidArguments,
    InvalidPayload,
    JobState,
    MissingDependency,
    NameTaken,
    QueueFull,
    QuotaExceeded,
    RateLimit,
    Unique,
    chain,
    chord,
    enqueue_many,
    group,
    job,
    open_group,
    outbox,
    run_group,
    send_signal,
)
from django_pgbroker.conf import get_settings
from django_pgbroker.models import Job, RunGroup
from django_pgbroker.operations.enqueue import insert, pipeline
from django_pgbroker.operations.enqueue.api import enqueue_jobs
from django_pgbroker.operations.enqueue.prepare import prepare_job
from django_pgbroker.runtime.db.savepoints import CALLS_WITH_SAVEPOINTS
from django_pgbroker.runtime.names import declare_names
from django_pgbroker.signals import job_enqueued
from tests.celery_broker.conftest import app, echo
from tests.django_tasks_backend import functions
from tests.django_tasks_backend.api import BROKER, task
from tests.enqueue_options.subtransactions import (
    LOOP,
    atomic_without_autocommit,
    autocommit_off,
    count_subtransactions,
    raw_begin,
    use_up_savepoints,
)
from tests.messages import mentions
from tests.tenant_context.test_database_setting import start_bouncer, wrapper

__all__ = ["app", "echo", "start_bouncer", "wrapper"]

pytestmark = pytest.mark.oldest

each_transaction = pytest.mark.parametrize(
    "begin", [transaction.atomic, autocommit_off, atomic_without_autocommit, raw_begin]
)


@job("tests.savepoints.add")
def add(left): ...


@job("tests.savepoints.unique", unique=Unique(on_conflict="raise"))
def unique(n): ...


@job("tests.savepoints.debounced", debounce=Debounce(60))
def debounced(n): ...


LARGE = "x" * 70_000

CALLS = {
    "enqueue": add.enqueue,
    "tags": lambda n: add.using(tags=["a"]).enqueue(n),
    "many": lambda n: add.enqueue_many([{"left": n}] * 2),
    "unique": unique.enqueue,
    "many unique": lambda n: unique.enqueue_many([{"n": f"a{n}"}, {"n": f"b{n}"}]),
    "debounce": lambda n: debounced.using(tags=["a"]).enqueue(0),
    "idempotency": lambda n: add.using(idempotency_key=str(n), tags=["a"]).enqueue(n),
    "key": lambda n: add.using(key=f"job {n}", tags=["a"]).enqueue(n),
    "dependency": lambda n: add.using(depends_on=Job.objects.earliest("id").id).enqueue(n),
    "waits for a signal": lambda n: add.using(depends_on={"kind": "signal", "name": str(n), "deadline": 60}).enqueue(n),
    "chain": lambda n: chain(add.s(n), add.s(n)).enqueue(),
    "chord": lambda n: chord([add.s(n) | add.s(n), add.s(n)], add.s(n), name=str(n), on_failed=add.s(n)).enqueue(),
    "open group": lambda n: open_group(str(n), on_ended=add.s(n)).seal(),
    "signal": lambda n: send_signal(str(n)),
    "delay": None,
    "send_task": None,
    "task": None,
    "publish": lambda n: outbox.publish("orders", {}, key=n),
    "storage": lambda n: add.enqueue(LARGE),
    "quotas": add.enqueue,
}

SETTINGS = {
    "publish": {"OUTBOX": {"orders": {"url": "dummy://"}}},
    "storage": {"PAYLOAD_STORAGE": "arguments"},
    "quotas": {
        "QUEUES": {"default": {"max_pending": 1000}},
        "TENANCY": True,
        "TENANTS": {"*": {"enqueue_rate": RateLimit(1000, per=3600)}},
    },
}


@pytest.fixture
def storage(settings):
    settings.STORAGES = {**settings.STORAGES, "arguments": {"BACKEND": "django.core.files.storage.InMemoryStorage"}}


@pytest.fixture(params=CALLS)
def send(request, broker_database, settings, storage):
    """Return a function that makes one call for a number. It has been called once, so all names exist."""
    call = CALLS[request.param]
    if request.param in SETTINGS:
        settings.PGBROKER = SETTINGS[request.param]
    if request.param == "delay":
        call = request.getfixturevalue("echo").delay
    if request.param == "send_task":
        celery = request.getfixturevalue("app")
        call = lambda n: celery.send_task("billing.charge", [n])  # noqa: E731
    if request.param == "task":
        settings.TASKS = {"default": {"BACKEND": BROKER}}
        declared = task(functions.add)
        call = lambda n: declared.enqueue(n, 2)  # noqa: E731
    add.enqueue(0)
    call(-1)
    return call


@pytest.fixture
def names(broker_database):
    declare_names("default")


@pytest.fixture
def failing_inserts(gateway):
    """Return a context manager in which the server refuses new jobs, also those of a transaction that has some."""

    @contextmanager
    def failing_inserts():
        gateway.connection.execute("select pg_advisory_lock(1)")
        connection.cursor().execute("set local lock_timeout = '1ms'")
        try:
            yield
        finally:
            gateway.connection.execute("select pg_advisory_unlock(1)")

    gateway.connection.execute(
        "create function public.wait_for_test() returns trigger language plpgsql as "
        "'begin perform pg_advisory_lock_shared(1), pg_advisory_unlock_shared(1); return null; end';"
        "create trigger wait_for_test before insert or update on pgbroker.job execute function public.wait_for_test();"
        "create trigger wait_for_test before insert on pgbroker.run_group execute function public.wait_for_test();"
        "create trigger wait_for_test before insert on pgbroker.signal execute function public.wait_for_test()",
        prepare=False,
    )
    yield failing_inserts
    gateway.connection.execute("drop function public.wait_for_test cascade")


def test_a_loop_takes_few_subtransaction_ids(send, gateway):
    with transaction.atomic():
        for n in range(LOOP):
            send(n)
        assert 0 < count_subtransactions(gateway.connection) <= 2 * CALLS_WITH_SAVEPOINTS


@each_transaction
def test_each_transaction_starts_with_savepoints(names, gateway, begin):
    for calls in (LOOP, 3, 9, LOOP, LOOP):
        with begin():
            Group.objects.update(name="no rows")
            for n in range(calls):
                add.enqueue(n)
            assert min(calls, CALLS_WITH_SAVEPOINTS) <= count_subtransactions(gateway.connection) <= 21

    assert Job.objects.count() == 3 * LOOP + 12


@pytest.mark.parametrize("begin", [transaction.atomic, autocommit_off])
def test_pools_and_server_side_binding(names, gateway, wrapper, begin):
    for _ in range(2):
        with begin():
            for n in range(LOOP):
                add.enqueue(n)
            assert CALLS_WITH_SAVEPOINTS <= count_subtransactions(gateway.connection) <= 21
        wrapper.close()


@pytest.mark.parametrize("listens", [True, False])
def test_the_count_outlasts_inner_rollbacks_but_not_a_reused_block(names, gateway, settings, listens):
    @transaction.atomic
    def import_rows():
        for n in range(LOOP):
            add.enqueue(n)
            with transaction.atomic():
                transaction.set_rollback(True)
        return count_subtransactions(gateway.connection)

    settings.PGBROKER = {"LISTEN": listens}
    assert [import_rows(), import_rows()] == [CALLS_WITH_SAVEPOINTS] * 2


def test_one_large_workflow_or_run_group_takes_few(names, gateway):
    with transaction.atomic():
        chord([add.s(n) | add.s(n) for n in range(LOOP)], add.s(0)).enqueue()
        assert count_subtransactions(gateway.connection) == 1
    with run_group("pages") as pages:
        for n in range(LOOP):
            add.using(group=pages, name=str(n)).enqueue(n)
        assert count_subtransactions(gateway.connection) == CALLS_WITH_SAVEPOINTS


def test_steps_and_cursors_take_few(declare, run_until_empty):
    @declare("tests.import")
    @transaction.atomic
    def import_rows(ctx):
        for n in range(LOOP):
            ctx.run_step(str(n), int)
            ctx.save_cursor(n)
        with connection.cursor() as cursor:  # The worker writes too, so count the IDs in the rows.
            cursor.execute("select count(distinct xmin::text) from pgbroker.job_step")
            return cursor.fetchone()[0]

    handle = import_rows.enqueue()
    run_until_empty()

    assert 1 < handle.result() <= CALLS_WITH_SAVEPOINTS


def test_an_early_database_error_leaves_the_transaction_usable(send, failing_inserts):
    with transaction.atomic():
        for n in range(CALLS_WITH_SAVEPOINTS - 1):
            add.enqueue(n)
        before = Job.objects.count()
        with failing_inserts(), pytest.raises(EnqueueConflict):
            send(1)

    assert Job.objects.count() == before


def test_a_late_database_error_rolls_the_block_back_as_for_save(send, failing_inserts):
    before, callbacks = Job.objects.count(), []
    with transaction.atomic():
        transaction.on_commit(lambda: callbacks.append(1))
        use_up_savepoints(add)
        with failing_inserts(), pytest.raises(EnqueueConflict):
            send(1)
        with pytest.raises(TransactionManagementError):
            Job.objects.count()

    assert (Job.objects.count(), callbacks) == (before, [])


def test_an_inner_block_contains_a_late_database_error(names, failing_inserts):
    with transaction.atomic():
        use_up_savepoints(add)
        with failing_inserts(), pytest.raises(EnqueueConflict), transaction.atomic():
            add.enqueue(1)
        add.enqueue(2)

    assert Job.objects.count() == CALLS_WITH_SAVEPOINTS + 1


def store_unstorable(**options):
    new = prepare_job(add, {"left": 1}, add.using().options, None)
    enqueue_jobs([new._replace(arguments='{"left": 1e400000}')], **options)


def test_our_own_callers_can_continue_after_a_database_error(names):
    with transaction.atomic():
        use_up_savepoints(add)
        with pytest.raises(BrokerDatabaseError):
            store_unstorable()

    assert Job.objects.count() == CALLS_WITH_SAVEPOINTS


def test_a_receiver_has_savepoints_in_the_middle_of_a_workflow(names):
    def receive(**_):
        with suppress(KeyError), run_group("abandoned"):
            raise KeyError

    job_enqueued.connect(receive)
    try:
        group(add.s(1), add.s(2)).enqueue()
    finally:
        job_enqueued.disconnect(receive)

    assert (Job.objects.count(), RunGroup.objects.count()) == (2, 1)


def test_the_transaction_of_a_test_case_keeps_its_savepoints(db):
    use_up_savepoints(add)
    with pytest.raises(BrokerDatabaseError):
        store_unstorable(is_project_call=True)

    assert Job.objects.count() == CALLS_WITH_SAVEPOINTS


def test_an_atomic_job_that_ignores_a_late_error_does_not_complete(names, declare, run_until_empty):
    @declare("tests.import", atomic=True, max_attempts=1)
    def import_rows():
        use_up_savepoints(add)
        with suppress(BrokerDatabaseError):
            store_unstorable(is_project_call=True)

    handle = import_rows.enqueue()
    run_until_empty()

    assert handle.status() is JobState.DEAD
    assert not Job.objects.filter(job_type__name=add.name).exists()


@pytest.mark.parametrize("begin", [transaction.atomic, autocommit_off])
@pytest.mark.parametrize("tags", [None, ["a"]])
def test_a_late_refusal_stores_nothing_and_leaves_the_transaction_usable(names, begin, tags):
    plain, single = add.using(tags=tags), unique.using(tags=tags)
    with begin():
        for n in range(LOOP):
            single.enqueue(n)
        first = plain.using(idempotency_key="a", key="taken").enqueue(1)
        sealed, pages = group(add.s(1), name="sealed").enqueue(), open_group("pages")
        add.using(group=pages, name="cover").enqueue(1)
        before = Job.objects.count(), RunGroup.objects.count()
        assert plain.using(idempotency_key="a", key="taken").enqueue(1).is_duplicate
        for error, call in [
            (InvalidArguments, lambda: plain.enqueue(unknown=1)),
            (DuplicateJob, lambda: single.enqueue(1)),
            (DuplicateJob, lambda: single.enqueue_many([{"n": -1}, {"n": 1}])),
            (IdempotencyKeyReused, lambda: plain.using(idempotency_key="a").enqueue(2)),
            (MissingDependency, lambda: plain.using(depends_on=10**9).enqueue(1)),
            (NameTaken, lambda: plain.using(key="taken").enqueue(1)),
            (NameTaken, lambda: plain.using(key="twice").enqueue_many([{"left": 1}] * 2)),
            (NameTaken, lambda: plain.using(group=pages, name="cover").enqueue(1)),
            (NameTaken, lambda: open_group("pages")),
            (GroupSealed, lambda: sealed.add(plain.s(1))),
            (GroupSealed, lambda: enqueue_many([plain.using(depends_on=first).s(1), plain.using(group=sealed).s(1)])),
            (InvalidPayload, lambda: chord([plain.s(1)], plain.s(object())).enqueue()),
            (InvalidPayload, lambda: open_group("new", on_ended=plain.s(object()))),
            (NameTaken, lambda: chain(plain.s(1), group(plain.s(2), name="sealed")).enqueue()),
            (NameTaken, lambda: chain(group(name="twice"), group(name="twice")).enqueue()),
            (GroupSealed, lambda: chain(plain.s(1), group(plain.s(2), parent=sealed)).enqueue()),
            (MissingDependency, lambda: chord([plain.s(1)], plain.using(depends_on=10**9).s(1)).enqueue()),
        ]:
            with pytest.raises(error):
                call()
        assert not single.enqueue(-1).is_duplicate

    assert (Job.objects.count() - 1, RunGroup.objects.count()) == before


def test_a_late_warning_that_is_an_error_leaves_the_transaction_usable(names, declare):
    once = declare("tests.once", unique=True)(lambda: None)
    with transaction.atomic(), warnings.catch_warnings(action="error"):
        use_up_savepoints(add)
        once.enqueue()
        with pytest.raises(Warning):
            once.using(priority=5).enqueue()

    assert Job.objects.count() == CALLS_WITH_SAVEPOINTS + 1


@pytest.mark.parametrize(
    "quota",
    [
        {"QUEUES": {"default": {"max_pending": CALLS_WITH_SAVEPOINTS + 1}}},
        {"TENANTS": {"*": {"enqueue_rate": RateLimit(CALLS_WITH_SAVEPOINTS + 1, per=3600)}}},
    ],
)
def test_a_late_quota_stores_nothing_and_leaves_the_transaction_usable(names, settings, quota):
    settings.PGBROKER = quota
    with transaction.atomic():
        use_up_savepoints(add)
        for call in [
            lambda: add.using(tags=["a"]).enqueue_many([{"left": 1}] * 2),
            lambda: unique.enqueue_many([{"n": 1}, {"n": 2}]),
            chain(add.s(1), add.s(2)).enqueue,
            chord([add.s(1)], add.s(2)).enqueue,
        ]:
            with pytest.raises((QueueFull, QuotaExceeded)):
                call()
        assert not unique.enqueue(1).is_duplicate

    assert (Job.objects.count(), RunGroup.objects.count()) == (CALLS_WITH_SAVEPOINTS + 1, 0)


def test_a_key_that_is_taken_after_its_check_rolls_the_block_back(names, monkeypatch):
    add.using(key="taken").enqueue(1)
    monkeypatch.setattr(insert, "check_names", lambda *_: None)
    with transaction.atomic():
        use_up_savepoints(add)
        with pytest.raises(NameTaken):
            add.using(key="taken").enqueue(1)
        assert transaction.get_rollback()


@each_transaction
def test_a_late_storage_failure_cannot_commit_half_a_job(names, settings, storage, monkeypatch, begin):
    settings.PGBROKER = SETTINGS["storage"]
    monkeypatch.setattr(InMemoryStorage, "save", lambda *_: 1 / 0)
    with begin():
        for n in range(LOOP):
            add.enqueue(n)
        with suppress(Exception):
            add.enqueue(LARGE)

    assert not Job.objects.exists()


def test_a_late_interruption_cannot_commit_half_a_job(names, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr(pipeline, "insert_tags", interrupt)
    with transaction.atomic(), suppress(KeyboardInterrupt):
        use_up_savepoints(add)
        add.using(tags=["a"]).enqueue_many([{"left": 1}] * 2)

    assert not Job.objects.exists()


def test_without_a_transaction_jobs_and_their_tags_commit_together(names, monkeypatch):
    use_up_savepoints(add)
    monkeypatch.setattr(pipeline, "insert_tags", lambda *_: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        add.using(tags=["a"]).enqueue_many([{"left": 1}] * 2)

    assert Job.objects.count() == CALLS_WITH_SAVEPOINTS


def test_the_removed_setting_is_unknown(settings):
    with pytest.raises(ConfigurationError) as caught:  # noqa: PT012
        settings.PGBROKER = {"ENQUEUE_SAVEPOINTS": False}
        get_settings()

    assert mentions(str(caught.value), "ENQUEUE_SAVEPOINTS", "Remove")
