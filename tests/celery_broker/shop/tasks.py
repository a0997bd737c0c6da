"""Tasks and signal receivers that append what they see to the file ``CELERY_EVENTS``."""

import os
import signal
import time
from pathlib import Path

from celery import signals
from celery.exceptions import SoftTimeLimitExceeded
from django.conf import settings
from django.db import connection

from tests.celery_broker.shop.app import app


def record(event):
    with Path(settings.CELERY_EVENTS).open("a") as file:
        file.write(f"{event}\n")


def crash_once(name, process_id):
    has_run = name in Path(settings.CELERY_EVENTS).read_text().splitlines()
    record(name)
    if not has_run:
        os.kill(process_id, signal.SIGKILL)
        time.sleep(60)
    return "survived"


@app.task(name="add")
def add(x, y):
    return x + y


@app.task(name="kill_worker")
def kill_worker(name):
    return crash_once(name, os.getppid())


@app.task(name="kill_worker_late", acks_late=True)
def kill_worker_late(name):
    return crash_once(name, os.getppid())


@app.task(name="kill_child")
def kill_child(name):
    return crash_once(name, os.getpid())


@app.task(name="kill_child_late", acks_late=True)
def kill_child_late(name):
    return crash_once(name, os.getpid())


@app.task(name="out_of_memory")
def out_of_memory(is_killed):
    return os.kill(os.getpid(), signal.SIGKILL) if is_killed else "healthy"


app.task(name="out_of_memory_late", acks_late=True)(out_of_memory.run)


@app.task(name="sleep")
def sleep(name):
    record(name)
    time.sleep(60)


@app.task(name="limited", time_limit=1, acks_late=True)
def limited(name):
    sleep(name)


@app.task(name="slow_query", soft_time_limit=0.5)
def slow_query():
    try:
        connection.cursor().execute("select pg_sleep(60)")
    except SoftTimeLimitExceeded:
        connection.cursor().execute("select 1")
        return "cleaned up"
    return "not interrupted"


@signals.celeryd_init.connect
@signals.worker_init.connect
@signals.worker_ready.connect
@signals.heartbeat_sent.connect
@signals.worker_process_init.connect
@signals.worker_process_shutdown.connect
@signals.worker_shutting_down.connect
@signals.worker_shutdown.connect
@signals.task_revoked.connect
def record_signal(signal, **kwargs):
    record(signal.name)
