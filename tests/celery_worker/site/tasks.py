"""Tasks and signal receivers that append what they see to the file ``records`` in ``CELERY_FOLDER``."""

import asyncio
import logging
import logging.config
import os
import signal
import threading
import time
from contextlib import suppress
from functools import cache
from pathlib import Path

import billiard
from asgiref.sync import sync_to_async
from celery import Task, bootsteps, signals
from celery.exceptions import Ignore, Reject, SoftTimeLimitExceeded
from celery.worker import state as worker_state
from celery.worker.control import control_command
from celery.worker.request import Request
from django.conf import settings
from django.db import connection, transaction
from django.db.backends.signals import connection_created
from django.dispatch import receiver
from kombu.utils.limits import TokenBucket
from psycopg.rows import dict_row

from django_pgbroker import current_tenant
from tests.celery_worker.site.app import app
from tests.celery_worker.site.backend.base import DatabaseWrapper, customer

FOLDER = Path(settings.CELERY_FOLDER)

if getattr(settings, "CELERY_QUICK_CHECKS", False):
    from django_pgbroker.contrib.celery.consumer import pool as sidecar_pool

    sidecar_pool._COMPARE_SECONDS, sidecar_pool._MAX_UNANSWERED_CHECKS = 0.2, 20
set_up_by = []


def record(text):
    with (FOLDER / "records").open("a") as file:
        file.write(f"{text}\n")


def is_first(name):
    has_run = name in (FOLDER / "records").read_text().splitlines()
    record(name)
    return not has_run


@app.task(name="add")
def add(x, y):
    return x + y


@app.task(name="is_text", ignore_result=True)
def is_text(value):
    return isinstance(value, str)


@app.task(name="note", ignore_result=True)
def note(name):
    record(name)


@app.task(name="sign_in", bind=True, max_retries=1)
def sign_in(self, user, password):
    logging.getLogger("shop").warning("signing in with %s", password)
    raise self.retry(countdown=0, exc=ValueError(f"refused {password}"))


@app.task(name="fail")
def fail(order_id):
    try:
        raise KeyError(order_id)
    except KeyError as error:
        raise ValueError(f"No order {order_id}.") from error


@app.task(name="fail_once")
def fail_once(name, padding=""):
    if is_first(name):
        raise ValueError(name)
    return name


@app.task(name="exhaust", bind=True, max_retries=1)
def exhaust(self):
    record(f"exhaust {self.request.retries}")
    raise self.retry(exc=OSError("down"), countdown=0)


app.task(name="add_recorded", record_success=True)(add.run)


@app.task(name="retry", bind=True, max_retries=2)
def retry(self, seen, queue=None):
    if self.request.retries == 2:
        return seen
    with transaction.atomic():
        raise self.retry(args=[[*seen, self.request.retries]], exc=OSError("down"), countdown=0.1, queue=queue)


@app.task(name="quiet_retry", bind=True)
def quiet_retry(self):
    record(f"quiet {self.request.retries}")
    if not self.request.retries:
        self.retry(countdown=0, throw=False)


@app.task(name="reject", acks_late=True)
def reject(name, requeue):
    if is_first(name):
        raise Reject("not now", requeue=requeue)
    return reject.request.delivery_info["redelivered"]


@app.task(name="ignore")
def ignore():
    raise Ignore


@app.task(name="wait")
def wait(name):
    """Run until a file of this name exists."""
    record(name)
    try:
        while not (FOLDER / name).exists():
            time.sleep(0.01)
    except SoftTimeLimitExceeded:
        record(f"{name} cleaned up")
    return name


@app.task(name="wait_late", acks_late=True)
def wait_late(name):
    return wait(name)


@app.task(name="wait_and_retry", bind=True)
def wait_and_retry(self, name):
    if self.request.retries:
        return f"retry {self.request.retries}"
    wait(name)
    record(f"{name} retries")
    raise self.retry(countdown=0)


def work(self, name, seconds, retries=0):
    record(f"start {name}/{self.request.retries}")
    time.sleep(seconds)
    if self.request.retries < retries:
        raise self.retry(countdown=0.1)
    record(f"end {name}")


app.task(name="work", bind=True, ignore_result=True)(work)
app.task(name="work_late", bind=True, ignore_result=True, acks_late=True)(work)
app.task(name="work_requeued", bind=True, ignore_result=True, acks_late=True, reject_on_worker_lost=True)(work)


def die(name):
    if is_first(name):
        os.kill(os.getpid(), signal.SIGKILL)
    return "survived"


app.task(name="die")(die)
app.task(name="die_requeued", acks_late=True, reject_on_worker_lost=True)(die)


@app.task(name="alarm", soft_time_limit=0.3)
def alarm():
    signal.alarm(100)
    signal.alarm(0)
    return wait("alarm")


class RecordingRequest(Request):
    def on_timeout(self, soft, timeout):
        super().on_timeout(soft, timeout)
        record(f"{self.args[0]} on_timeout soft={soft} {timeout}")


class RecordingTask(Task):
    Request = RecordingRequest

    def on_failure(self, exc, task_id, args, kwargs, einfo):
        record(f"{args[0]} on_failure {type(exc).__name__}")


def overrun(name):
    while True:
        time.sleep(0.01)


app.task(name="overrun", base=RecordingTask)(overrun)
app.task(name="overrun_late", base=RecordingTask, acks_late=True)(overrun)


@app.task(name="session")
def session():
    """Return what an earlier call has left in the database session."""
    with connection.cursor() as cursor:
        cursor.execute("select current_setting('statement_timeout'), to_regclass('leftover')::text")
        found = cursor.fetchone()
        cursor.execute("set statement_timeout = '7s'; create temporary table if not exists leftover ()")
    return found


@app.task(name="describe", bind=True)
def describe(self):
    print("printed by a task")  # noqa: T201
    logging.getLogger("site").info("logged by a task")
    index = getattr(billiard.current_process(), "index", None)
    return {"set_up_by": set_up_by, "index": index, "eta": self.request.eta, "tenant": current_tenant()}


@app.task(name="spawn")
def spawn():
    return add.delay(1, 1).id


@app.task(name="limited", rate_limit="1/h")
def limited():
    return "ran"


@app.task(name="mark", bind=True, ignore_result=True)
def mark(self):
    record(f"mark {self.request.hostname}")


def limit_marks(consumer, value="1/h"):
    mark.rate_limit = value
    if consumer:
        consumer.reset_rate_limits()


class LimitWhenCreated(bootsteps.Step):
    def __init__(self, parent, **options):
        limit_marks(None)


class LimitWhenStarted(bootsteps.StartStopStep):
    def start(self, consumer):
        limit_marks(consumer)


class ReplaceBucket(bootsteps.StartStopStep):
    def start(self, consumer):
        consumer.task_buckets["mark"] = TokenBucket(1 / 3600)


match getattr(settings, "CELERY_LIMITS_ITSELF", None):
    case "worker_ready":
        signals.worker_ready.connect(lambda sender, **_: limit_marks(sender), weak=False)
    case "raised":
        signals.celeryd_after_setup.connect(lambda **_: setattr(limited, "rate_limit", "100/s"), weak=False)
    case "created":
        app.steps["worker"].add(LimitWhenCreated)
    case "started":
        app.steps["consumer"].add(LimitWhenStarted)
    case "bucket":
        app.steps["consumer"].add(ReplaceBucket)


@app.task(name="limit_marks")
def limit_marks_from_a_thread(value):
    limit_marks(None, value)


@app.task(name="give_up", bind=True, throws=(LookupError,), max_retries=1)
def give_up(self):
    record(f"give up {self.request.retries}")
    raise self.retry(exc=KeyError("hat"), countdown=0)


@app.task(name="auto_give_up", throws=(LookupError,), autoretry_for=(KeyError,), default_retry_delay=0, keep="failures")
def auto_give_up():
    raise KeyError("hat")


class Batches(Task):
    """Like celery-batches, collect messages with a strategy of its own, and acknowledge them together."""

    def Strategy(self, task, app, consumer):  # noqa: N802
        held = []

        def receive(message, body, ack, reject, callbacks, **options):
            held.append(message)
            if message.payload[0][0]:  # Some versions send this signal.
                signals.task_received.send(consumer, request=Request(message, app=app, task=task))
            if len(held) == 3:
                record(f"batch {sorted(each.payload[0][0] for each in held)}")
                while held:
                    held.pop().ack()

        return receive


@app.task(name="batch", base=Batches)
def batch(requests): ...


@control_command()
def repeat(state, text, times):
    return text * times


@control_command()
def quit_now(state):
    """Start a cold shutdown, and keep reading like an event loop that the signal has interrupted."""
    signal.raise_signal(signal.SIGQUIT)
    record("quitting")
    state.consumer.connection.transport.worker.poll(60)


@control_command()
def define_task(state):
    app.task(name="late_task")(add.run)
    state.consumer.update_strategies()


@signals.celeryd_init.connect
@signals.celeryd_after_setup.connect
def set_up(signal, **kwargs):
    set_up_by.append(signal.name)


@signals.worker_init.connect
@signals.worker_ready.connect
@signals.worker_shutdown.connect
@signals.task_revoked.connect
def record_signal(signal, **kwargs):
    record(signal.name)


@app.task(name="use_session")
def use_session():
    with connection.cursor() as cursor:
        cursor.execute("create temp table mine ()")
    return connection.connection.info.get_parameters().get("tcp_user_timeout")


@receiver(connection_created)
def name_customer(connection, **_):
    if customer.name and not isinstance(connection, DatabaseWrapper):
        connection.cursor().execute("select set_config('shop.customer', %s, false)", [customer.name])


@app.task(name="read_session")
def read_session(name, database=None):
    """Leave a changed session and driver behind, and a connection to ``database`` if there is one."""
    customer.name, own = name, connection.settings_dict["NAME"]
    connection.settings_dict["NAME"] = database or own
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("create temp table mine (); set lock_timeout = 7")
        cursor.execute("select current_database(), current_setting('shop.customer', true)")
        found = cursor.fetchone()
    connection.settings_dict["NAME"] = own
    connection.connection.read_only, connection.connection.row_factory = True, dict_row
    record(" ".join(map(str, ["read", *found])))


@app.task(name="query_in_forks")
def query_in_forks():
    def read_backend():
        with connection.cursor() as cursor:
            cursor.execute("select pg_backend_pid()")
            record(f"backend {cursor.fetchone()[0]}")

    for _ in range(2):
        (fork := billiard.Process(target=read_backend)).start()
        fork.join()
    read_backend()


@app.task(name="query")
def query(text, successor=None):
    with suppress(SoftTimeLimitExceeded):
        connection.cursor().execute(text)
    return successor and note.delay(successor).id


@app.task(name="sell", throws=(LookupError,))
def sell(item):
    raise KeyError(item)


@app.task(name="retry_and_wait", bind=True)
def retry_and_wait(self, name):
    if self.request.retries:
        return record(f"retry {self.request.retries}")
    with transaction.atomic():
        try:
            raise self.retry(countdown=0)
        finally:
            (FOLDER / "process").write_text(str(os.getpid()))
            wait(name)


@signals.worker_init.connect
def start_thread(**kwargs):
    def tick():
        while True:
            record(f"thread {os.getpid()}")
            time.sleep(0.01)

    if getattr(settings, "CELERY_STARTS_THREAD", False):
        threading.Thread(target=tick, daemon=True).start()


class DiesAfterSuccess(Task):
    def on_success(self, *args):
        os.kill(os.getpid(), signal.SIGKILL)


app.task(name="die_after_success", base=DiesAfterSuccess)(record)


@app.task(name="exit")
def exit_thread():
    raise SystemExit(3)


app.task(name="revoked_on_receipt")(record)


@signals.task_received.connect
def revoke_on_receipt(request, **kwargs):
    if request.name == "revoked_on_receipt":
        worker_state.revoked.add(request.id)


@signals.worker_process_init.connect
def start_slowly(**kwargs):
    time.sleep(getattr(settings, "CELERY_CHILD_START_SECONDS", 0))


@signals.task_received.connect
def stop_on_receipt(request, **kwargs):
    """Do what SIGTERM does, just before the pool gets the task."""
    if list(request.args) == ["stops the worker"]:
        worker_state.should_stop = 0


@control_command()
def restart_consumer(state, tasks=0, polls=0):
    """Raise a connection error in the event loop, this many polls after this many more tasks have been received."""
    consumer, left = state.consumer, {"tasks": tasks, "polls": polls}

    def count(**kwargs):
        left["tasks"] -= 1

    def fail():
        left["polls"] -= left["tasks"] <= 0
        # On any broker, Celery crashes if it restarts between a child's exit and its replacement.
        children = getattr(getattr(consumer.pool, "_pool", None), "_pool", ())
        if left["polls"] < 0 and all(getattr(each, "_sentinel_poll", 0) is not None for each in children):
            consumer.hub.on_tick.remove(fail)
            signals.task_received.disconnect(count)
            record("restart")
            raise consumer.connection_errors[0]("lost")

    signals.task_received.connect(count, weak=False)
    consumer.hub.on_tick.add(fail)


@control_command()
def forget_tasks(state):
    """Make the pool prefork drop its tasks' callbacks."""
    state.consumer.pool._pool._cache.clear()


class KeptBatches(Task):
    """Unlike ``Batches``, keep the messages when the consumer restarts."""

    def Strategy(self, task, app, consumer):  # noqa: N802
        if "receive" not in vars(self):
            self.receive = Batches.Strategy(self, task, app, consumer)
        return self.receive


@app.task(name="kept_batch", base=KeptBatches)
def kept_batch(requests): ...


if getattr(settings, "CELERY_DISABLES_LOGGERS", False):

    @signals.setup_logging.connect
    def configure_logging(**kwargs):
        handlers, root = {"console": {"class": "logging.StreamHandler"}}, {"level": "INFO", "handlers": ["console"]}
        logging.config.dictConfig({"version": 1, "handlers": handlers, "root": root, "loggers": {"celery": {}}})


@app.task(name="change_schema")
def change_schema(is_async):
    def change():
        with connection.cursor() as cursor:
            cursor.execute("select current_setting('search_path'), set_config('search_path', 'acme', false)")
            return cursor.fetchone()[0]

    return asyncio.run(sync_to_async(change)()) if is_async else change()


@app.task(name="await_in_transaction")
def await_in_transaction():
    @sync_to_async
    def read(statement):
        return connection.cursor().execute(statement).fetchone()[0]

    async def work():
        await read("select pg_advisory_lock(67)")
        block = transaction.atomic()
        await sync_to_async(block.__enter__)()
        ids = {await read("select txid_current()") for _ in range(2)}
        await sync_to_async(block.__exit__)(None, None, None)
        with suppress(RuntimeError):  # It can't work, but it must not hang.
            await sync_to_async(lambda: asyncio.run(read("select 1")))()
        return [len(ids), await read("select pg_advisory_unlock(67)")]

    return asyncio.run(work())


@app.task(name="connect")
def connect(config):
    value = config.pop(next(iter(config)))
    logging.getLogger("shop").warning("connecting with %s", value)
    raise ValueError(f"refused {value}")


@app.task(name="repeat_request", bind=True)
def repeat_request(self):
    raise ValueError(f"refused {self.request.get('authorization') or self.request.chain[0]['args'][1]}")


@cache
def background_loop():
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return loop


@app.task(name="leave_coroutine")
def leave_coroutine():
    @sync_to_async
    def change():
        query = "select current_setting('search_path'), set_config('search_path', 'acme', false), pg_backend_pid()"
        path, _, session = connection.cursor().execute(query).fetchone()
        record(f"session {session} {path}")
        record("late call")

    async def work():
        while not (FOLDER / "go").exists():
            await asyncio.sleep(0.02)
        await change()

    asyncio.run_coroutine_threadsafe(work(), background_loop())
