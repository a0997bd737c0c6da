"""The benchmarks' job handlers. This module is imported before ``django.setup()``, so its model is created lazily."""

import random
import time
from collections.abc import Callable
from functools import cache
from itertools import count
from multiprocessing.connection import Connection
from typing import Any

from django.apps.registry import Apps
from django.db import models, transaction

from django_pgbroker.store.gateway import Gateway

#: About 150 bytes, like a job with an address and a few IDs.
ARGUMENTS = {"recipient": "somebody@example.org", "note": "x" * 100}

ROWS = 1_000

#: The failing handler fails one call in this many.
FAILS_EVERY = 10
LAST_FAILURE = 20_000

#: The duration of a job in the isolation benchmark.
WORK_SECONDS = 0.005

_ROW_TABLE = "pgbroker_bench_row"

type Handler = Callable[[str, str], None]


def make_arguments(number: int) -> dict[str, str]:
    """Return arguments of the usual size, with a different recipient for each number."""
    return {**ARGUMENTS, "recipient": f"{number:08}@example.org"}


def make_timed_arguments(number: int) -> dict[str, str]:
    """Return about 200 bytes of arguments, whose note is the current time on the shared monotonic clock."""
    return {**make_arguments(number), "note": f"{time.monotonic():0150f}"}


def work_briefly(recipient: str, note: str) -> None:
    time.sleep(WORK_SECONDS)


def do_nothing(recipient: str, note: str) -> None:
    """Do nothing, so that only the queue's overhead is measured."""


async def do_nothing_async(recipient: str, note: str) -> None:
    """Do nothing in a coroutine."""


def make_failing_handler() -> Handler:
    """Return a handler that fails one in ten of its first ``LAST_FAILURE`` calls. The retries run after those."""
    number = count()

    def fail_now_and_then(recipient: str, note: str) -> None:
        call = next(number)
        if call % FAILS_EVERY == 0 and call < LAST_FAILURE:
            raise ValueError("The benchmark fails one job in ten on purpose.")

    return fail_now_and_then


def make_orm_handler(alias: str) -> Handler:
    """Return a handler that reads and saves one of the rows from ``make_rows()`` with the ORM, in autocommit mode."""
    rows = _row_model()._base_manager.using(alias)

    def read_and_write(recipient: str, note: str) -> None:
        row = rows.get(pk=random.randrange(ROWS))  # noqa: S311 - not used for security
        row.visits += 1
        row.save(using=alias, update_fields=["visits"])

    return read_and_write


def make_atomic_handler(alias: str) -> Handler:
    """Return the ORM handler in its own transaction, as the baseline for atomic jobs."""
    read_and_write = make_orm_handler(alias)

    def read_and_write_at_once(recipient: str, note: str) -> None:
        with transaction.atomic(using=alias):
            read_and_write(recipient, note)

    return read_and_write_at_once


def make_clock_handler(pipe: Connection) -> Handler:
    """Return a handler that sends its start time through ``pipe``, in nanoseconds of the shared monotonic clock."""

    def report_start(recipient: str, note: str) -> None:
        pipe.send(time.monotonic_ns())

    return report_start


def make_probe_handler(pipe: Connection) -> Handler:
    """Return a handler that sends its recipient and its start time through ``pipe``, and then works briefly."""

    def probe(recipient: str, note: str) -> None:
        pipe.send((recipient, time.monotonic()))
        work_briefly(recipient, note)

    return probe


def make_steady_handler(pipe: Connection, *, fails: bool) -> Handler:
    """Return a handler that works for 1 ms, and sends the wait of a job from ``make_timed_arguments()``.

    If it ``fails``, one call in ten raises. The wait of such a job lasts until its last attempt.
    """
    number = count(1)

    def report_wait(recipient: str, note: str) -> None:
        wait = time.monotonic() - float(note)
        time.sleep(0.001)
        if fails and next(number) % FAILS_EVERY == 0:
            raise ValueError("The benchmark fails one job in ten on purpose.")
        pipe.send(wait)

    return report_wait


def make_rows(gateway: Gateway) -> None:
    """Create and fill the ORM handler's table, unless it exists."""
    gateway.connection.execute(
        f"create table if not exists {_ROW_TABLE} (id bigint primary key, visits bigint not null, note text not null)",
        prepare=False,
    )
    gateway.connection.execute(
        f"insert into {_ROW_TABLE} select id, 0, repeat('x', 100) from generate_series(0, %s - 1) as id "  # noqa: S608
        "on conflict do nothing",
        [ROWS],
        prepare=False,
    )
    gateway.connection.execute(f"vacuum (analyze) {_ROW_TABLE}", prepare=False)


@cache
def _row_model() -> Any:
    """Define the model in an isolated app registry, so that it belongs to no app and gets no migration."""

    class Row(models.Model):
        id = models.BigIntegerField(primary_key=True)
        visits = models.BigIntegerField()
        note = models.TextField()

        class Meta:
            apps = Apps()
            app_label = "pgbroker_bench"
            db_table = _ROW_TABLE
            managed = False

        def __str__(self) -> str:
            return f"row {self.pk}"

    return Row
