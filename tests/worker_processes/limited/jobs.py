"""Handlers with limits. They record their runs in a file, which survives a rollback and a kill."""

import asyncio
import time
from contextlib import contextmanager
from pathlib import Path

from django_pgbroker import Concurrency, Constant, RateLimit, current_job, job
from tests.worker_processes.jobs import gated, record_effect

PER_ACCOUNT = Concurrency(2, key="{account}")
SHARED = Concurrency(3, name="warehouse")
RATE = RateLimit(10, per=0.5, burst=3)

_RETRIES = {"retry": Constant(0.05), "max_attempts": 100}


def _record(log, what):
    with Path(log).open("a") as file:
        file.write(f"{current_job().id} {current_job().lease_token} {what} {time.time()}\n")


@contextmanager
def _recorded(log, failures):
    _record(log, "began")
    yield
    _record(log, "ended")
    if current_job().attempt <= failures:
        raise ValueError("This attempt fails on purpose.")


@job("limited.export", concurrency=[PER_ACCOUNT, SHARED], **_RETRIES)
def export(log, account, seconds, failures):
    with _recorded(log, failures):
        time.sleep(seconds)


@job("limited.render", executor="process", concurrency=SHARED, **_RETRIES)
def render(log, account, seconds, failures):
    with _recorded(log, failures):
        time.sleep(seconds)


@job("limited.fetch", rate_limit=RATE, **_RETRIES)
async def fetch(log, account, seconds, failures):
    with _recorded(log, failures):
        await asyncio.sleep(seconds)


@job("limited.book", atomic=True, sequence_key="{account}", concurrency=SHARED, **_RETRIES)
def book(log, account, seconds, failures):
    with _recorded(log, failures):
        record_effect("booked")
        time.sleep(seconds)


@job("limited.notify", sequence_key="{account}", **_RETRIES)
async def notify(log, account, seconds, failures):
    with _recorded(log, failures):
        await asyncio.sleep(seconds)


@job("limited.one_of_type", concurrency=1, retry=Constant(0))
def one_of_type(gate):
    gated(gate)


@job("limited.one_per_key", concurrency=Concurrency(1, key="{gate}"), retry=Constant(0))
def one_per_key(gate):
    gated(gate)
