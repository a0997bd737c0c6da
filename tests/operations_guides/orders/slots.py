"""Jobs and a Celery task that run a query of 0.1 seconds, and record the thread that ran it."""

import os
import threading
import time

from asgiref.sync import sync_to_async
from celery import Celery
from django.db import connections

from django_pgbroker import job

app = Celery("shop", broker="pgbroker://")

#: The lock lets a test keep one kind of slot in its query.
BEAT = """
    insert into beats select %(kind)s, %(slot)s, clock_timestamp()
    from pg_sleep(0.1), pg_advisory_xact_lock_shared(hashtext(%(kind)s))
"""


def beat(kind, alias="default"):
    with connections[alias].cursor() as cursor:
        slot = f"{os.getpid()}:{threading.get_native_id()}"
        cursor.execute(BEAT, {"kind": kind, "slot": slot})


@job("slots.thread")
def in_thread(kind, alias):
    beat(kind, alias)


@job("slots.idle")
def after_pause(kind, alias):
    """Its connection is usually idle when the server vanishes, and then has data that is never acknowledged."""
    time.sleep(1)
    beat(kind, alias)


@job("slots.atomic", atomic=True)
def in_transaction(kind, alias):
    beat(kind, alias)


@job("slots.async")
async def in_event_loop(kind, alias):
    await sync_to_async(beat)(kind, alias)


@job("slots.process", executor="process")
def in_child(kind, alias):
    beat(kind, alias)


task = app.task(name="slots.task")(beat)


def fill(kinds, count):
    """Fill a queue for each kind of slot."""
    for kind, (name, alias) in kinds.items():
        for _ in range(count):
            if name == "task":
                task.apply_async((kind, alias), queue=kind)
            else:
                globals()[name].using(queue=kind).enqueue(kind=kind, alias=alias)
