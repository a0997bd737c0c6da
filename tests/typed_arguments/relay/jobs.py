"""The scenario's jobs and its producer. Tests don't import this module."""

import os
import signal
from contextlib import nullcontext
from decimal import Decimal
from hashlib import sha256
from random import Random

from django.conf import settings
from django.db import transaction

import django_pgbroker as broker
from django_pgbroker.runtime.db.savepoints import CALLS_WITH_SAVEPOINTS
from tests.large_values.values import make_random
from tests.typed_arguments.random_values import Box, Known, describe, make_time, make_value

ALMOST_16_MIB = 2**24 - 300
TENANT = "acme" if settings.PGBROKER.get("TENANCY") else None
DATABASE = settings.PGBROKER.get("QUEUE_DATABASES", {}).get("reports", "default")

VALUES = {
    "small": lambda: [make_value(Random(seed)) for seed in range(30)],
    "3 MB": lambda: {"small": VALUES["small"](), 7: Random(0).randbytes(2_250_000)},
    "text": lambda: {"surname": make_random(ALMOST_16_MIB), "id": Decimal("1.10")},
    # PostgreSQL adds a space after each comma, so it returns more than 16 MiB.
    "words": lambda: ["é" * 30 + "a"] * (ALMOST_16_MIB // 64),
    "rows": lambda: [Box({"surname": "a", n: {Decimal(n)}}, make_time(Random(n))) for n in range(10_000)],
}

OPTIONS = {"queue": "reports", "concurrency": broker.Concurrency(1), "retry": broker.Constant(0)}


def check(name, **received):
    def digest(value):
        return sha256(describe(value).encode()).digest()

    expected = digest(VALUES[name]())
    if changed := [place for place, value in received.items() if digest(value) != expected]:
        raise ValueError(f"The value {name!r} has changed in {changed}.")


@broker.job("relay.resume", **OPTIONS)
def resume(ctx, name, value: Known, is_killed) -> Known:
    if ctx.cursor is None:
        ctx.run_step("work", VALUES[name])
        ctx.save_cursor(value)
        if is_killed:
            os.kill(os.getpid(), signal.SIGKILL)
        raise ValueError("Once more")
    check(name, argument=value, step=ctx.run_step("work", lambda: "repeated"), cursor=ctx.cursor)
    return value


@broker.job("relay.echo", **OPTIONS)
def echo(value: Known) -> Known:
    return value


@broker.job("relay.receive", **OPTIONS)
def receive(ctx, name) -> Known:
    check(name, dependency=ctx.results[0], signal=ctx.signals[name])
    return ctx.signals[name]


def produce(names, is_killed):
    """Enqueue the jobs, wait for them and check their results. Only the first value's job kills its worker."""
    handles = []
    with broker.tenant(TENANT) if TENANT else nullcontext():
        for name in names:
            value = VALUES[name]()
            with transaction.atomic():  # With a second database, these jobs are forwarded.
                for n in range(CALLS_WITH_SAVEPOINTS):
                    echo.enqueue(n)
                handles.append((name, resume.enqueue(name, value, is_killed and not handles)))
            with transaction.atomic(DATABASE):
                after = [echo.enqueue(value), {"kind": "signal", "name": name, "deadline": 3600}]
                handles.append((name, receive.using(depends_on=after).enqueue(name)))
                broker.send_signal(name, value, using=DATABASE)
        print("enqueued", flush=True)  # noqa: T201
        for name, handle in handles:
            check(name, result=handle.wait(300))
