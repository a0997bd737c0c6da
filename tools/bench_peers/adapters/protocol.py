"""The command line and output that all adapters share. graphile.mjs implements the same protocol.

An adapter reads a command and its options from the JSON in BENCH_CONFIG, and prints each event as a line of JSON.

    install   Create the schema.
    single    Enqueue ``count`` jobs one at a time, then emit "enqueued" with the rate.
    bulk      The same, in batches.
    paced     Enqueue ``count`` jobs with gaps. Each job's argument is the time of its enqueue call.
    steady    Emit "started", then enqueue ``count`` jobs at ``rate`` per second, in one batch per tick. Each job's
              argument is the time of its enqueue call, padded with zeros.
    work      Run a worker. Emit "started" at the first job, and "ran" after ``count`` different jobs. For the kind
              "open", append each job's enqueue, start and finish times to the file ``job_log``.
"""

import inspect
import json
import os
import random
import time
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from itertools import batched
from types import SimpleNamespace
from typing import Any

import uvloop

config = SimpleNamespace(**json.loads(os.environ["BENCH_CONFIG"]))
start_times: dict[int, int] = {}

type Values = Iterator[int]
type Batches = Iterator[Sequence[Any]]


def emit(event: str, value: object) -> None:
    # Celery replaces sys.stdout.
    os.write(1, json.dumps({"event": event, "value": value}).encode() + b"\n")


def microseconds() -> int:
    return time.monotonic_ns() // 1000


def record(value: int) -> None:
    """Record that a job has started. This is the first line of every handler."""
    is_first = not start_times
    start_times[value] = microseconds()
    if is_first:
        emit("started", time.time())
    if len(start_times) == config.count:
        emit("ran", [start - sent for sent, start in sorted(start_times.items())] if config.kind == "pickup" else [])


@cache
def open_job_log() -> int:
    return os.open(config.job_log, os.O_WRONLY | os.O_APPEND)


def record_finish(value: int) -> None:
    os.write(open_job_log(), b"[%d, %d, %d]\n" % (value, start_times[value], microseconds()))


def timed[T](calls: Sequence[T], jobs_per_call: int) -> Iterator[T]:
    """Yield the argument of each enqueue call. The first call connects, so it isn't timed."""
    yield calls[0]
    start = time.perf_counter()
    yield from calls[1:]
    emit("enqueued", (config.count - jobs_per_call) / (time.perf_counter() - start))


def paced() -> Values:
    for _ in range(config.count):
        yield microseconds()
        time.sleep(random.uniform(*config.gap_seconds))  # noqa: S311
    emit("enqueued", None)


def steady() -> Batches:
    """Yield the jobs that are due, so that a slow enqueue call makes the next batch larger and the rate holds."""
    start, sent = microseconds(), 0
    emit("started", start)
    while sent < config.count:
        time.sleep(config.tick_seconds - (microseconds() - start) / 1e6 % config.tick_seconds)
        now = microseconds()
        due = min(config.count, (now - start) * config.rate // 1_000_000)
        if due > sent:
            # The offset makes each value unique.
            yield [str(now + offset).zfill(config.argument_bytes) for offset in range(due - sent)]
        sent = due
    emit("enqueued", None)


def main(
    install: Callable[[], Any],
    enqueue: Callable[[Values], Any],
    enqueue_many: Callable[[Batches], Any],
    work: Callable[[], Any],
) -> None:
    """Run the requested command. Async functions run on uvloop."""
    values = range(config.count)
    result = {
        "install": install,
        "single": lambda: enqueue(timed(values, 1)),
        "bulk": lambda: enqueue_many(timed(list(batched(values, config.batch_size)), config.batch_size)),
        "paced": lambda: enqueue(paced()),
        "steady": lambda: enqueue_many(steady()),
        "work": work,
    }[config.command]()
    if inspect.iscoroutine(result):
        uvloop.run(result)
