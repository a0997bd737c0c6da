"""Compare tasks, atomic jobs, tags, unique keys, typed arguments and jobs that log with plain jobs.

Usage: python -m tools.bench_features

It uses a temporary database, on the bundled server or on the one in DATABASE_URL. Pass parts of the measurements' names
to run only those.
"""

import logging
import os
import sys
import time
from collections.abc import Callable, Sequence
from decimal import Decimal
from functools import partial
from itertools import count
from statistics import median
from typing import Any
from uuid import UUID, uuid4

import django

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "example_project.settings")
django.setup()

from django.tasks import task  # noqa: E402
from django.test import override_settings  # noqa: E402

from django_pgbroker import JobContext, JobLogHandler, job  # noqa: E402
from django_pgbroker.backend.results import write_header  # noqa: E402
from django_pgbroker.domain.job_spec import NewJob  # noqa: E402
from django_pgbroker.domain.options import NO_OPTIONS  # noqa: E402
from django_pgbroker.operations.enqueue.api import enqueue_jobs  # noqa: E402
from django_pgbroker.operations.enqueue.prepare import prepare_job  # noqa: E402
from django_pgbroker.registry import registry  # noqa: E402
from django_pgbroker.store.gateway import Gateway  # noqa: E402
from example_project.bench.baselines import seconds_of_drain  # noqa: E402
from example_project.bench.drain import drain_with_workers  # noqa: E402
from example_project.bench.handlers import ARGUMENTS, do_nothing, make_arguments, make_rows  # noqa: E402
from example_project.bench.scratch import QUEUE, empty_tables, scratch_database  # noqa: E402
from example_project.bench.worker_process import WorkerConfig  # noqa: E402
from example_project.bench.workers import start_workers, wait_until_completed  # noqa: E402

DRAIN_PAIRS, DRAINED_JOBS, ORM_JOBS = 5, 20_000, 3_000
ENQUEUE_PAIRS, SINGLE_JOBS, BULK_JOBS = 41, 100, 1_000

#: Runs one side of a pair, and returns its jobs per second.
type Measure = Callable[[], float]

# The worker process imports this module too, so it knows these job types.
override_settings(TASKS={"default": {"BACKEND": "django_pgbroker.backend.PgBrokerBackend", "QUEUES": []}}).enable()
plain_task = task(queue_name=QUEUE)(do_nothing)
plain_job = job("features.plain", queue=QUEUE)(do_nothing)
unique_job = job("features.unique", queue=QUEUE, unique=True)(do_nothing)


@job("features.typed", queue=QUEUE)
def typed_job(order_id: UUID, amount: Decimal) -> None:
    """Do nothing with two typed arguments."""


quiet_logger, verbose_logger = logging.getLogger("features.quiet"), logging.getLogger("features.verbose")
verbose_logger.setLevel(logging.INFO)
verbose_logger.addHandler(JobLogHandler())


def log_five_lines(logger: logging.Logger | logging.LoggerAdapter[logging.Logger], recipient: str) -> None:
    for step in range(5):
        logger.info("Step %d for %s", step, recipient)


@job("features.ctx_logger", queue=QUEUE)
def log_with_context(ctx: JobContext, recipient: str, note: str) -> None:
    log_five_lines(ctx.logger, recipient)


@job("features.logger_at_info", queue=QUEUE)
def log_at_info(recipient: str, note: str) -> None:
    log_five_lines(verbose_logger, recipient)


@job("features.logger_off", queue=QUEUE)
def log_turned_off(recipient: str, note: str) -> None:
    log_five_lines(quiet_logger, recipient)


def read_context(context: object, recipient: str, note: str) -> None:
    """Do nothing with a task's context."""


# Its module is __mp_main__ in the worker process.
read_context.__module__ = "tools.bench_features"
context_task = task(queue_name=QUEUE, takes_context=True)(read_context)


_numbers = count()


def make_plain_arguments() -> dict[str, Any]:
    return make_arguments(next(_numbers))


def make_typed_arguments() -> dict[str, Any]:
    return {"order_id": uuid4(), "amount": Decimal(next(_numbers)) / 100}


def prepare_task(declared: Any) -> NewJob:
    header = write_header(declared, "default", [])
    return prepare_job(registry.get(declared.module_path), ARGUMENTS, NO_OPTIONS, None, own_headers=header)


def drain(gateway: Gateway, new_job: NewJob) -> float:
    empty_tables(gateway)
    with start_workers(gateway, WorkerConfig("default", gateway.connection.info.dbname)) as workers:
        enqueue_jobs([new_job] * DRAINED_JOBS)
        wait_until_completed(gateway, DRAINED_JOBS, workers)
    return DRAINED_JOBS / seconds_of_drain(gateway, DRAINED_JOBS)


def drain_orm(gateway: Gateway, handler: str) -> float:
    make_rows(gateway)
    config = WorkerConfig("default", gateway.connection.info.dbname, handler)
    return drain_with_workers(gateway, config, 1, ORM_JOBS, lambda _: None)["jobs_per_second"]


def enqueue_singly(enqueue: Callable[..., object]) -> float:
    started = time.perf_counter()
    for _ in range(SINGLE_JOBS):
        enqueue(**make_plain_arguments())
    return SINGLE_JOBS / (time.perf_counter() - started)


def enqueue_with_tag(**arguments: str) -> None:
    plain_job.using(tags=[arguments["recipient"]]).enqueue(**arguments)


def enqueue_in_bulk(enqueue_many: Callable[..., object], make: Callable[[], dict[str, Any]]) -> float:
    arguments = [make() for _ in range(BULK_JOBS)]
    started = time.perf_counter()
    enqueue_many(arguments)
    return BULK_JOBS / (time.perf_counter() - started)


def compare(name: str, runs: int, measure_plain: Measure, measure: Measure) -> None:
    pairs = [(measure_plain(), measure()) for _ in range(runs)]
    ratios = [measured / plain for plain, measured in pairs]
    plain, measured = map(median, zip(*pairs, strict=True))
    sys.stdout.write(
        f"{name}: {measured:,.0f} jobs/s, plain {plain:,.0f} jobs/s, "
        f"ratio {median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f} in {runs} pairs)\n"
    )
    sys.stdout.flush()


def main(wanted: Sequence[str]) -> None:
    with scratch_database("default") as gateway:
        drains = DRAIN_PAIRS, partial(drain, gateway, prepare_job(plain_job, ARGUMENTS, NO_OPTIONS, None))
        single = ENQUEUE_PAIRS, partial(enqueue_singly, plain_job.enqueue)
        bulk = ENQUEUE_PAIRS, partial(enqueue_in_bulk, plain_job.enqueue_many, make_plain_arguments)
        comparisons: dict[str, tuple[int, Measure, Measure]] = {
            "drain, task": (*drains, partial(drain, gateway, prepare_task(plain_task))),
            "drain, task with context": (*drains, partial(drain, gateway, prepare_task(context_task))),
            **{
                f"drain, {each.name}": (
                    *drains,
                    partial(drain, gateway, prepare_job(each, ARGUMENTS, NO_OPTIONS, None)),
                )
                for each in (log_with_context, log_at_info, log_turned_off)
            },
            "drain, atomic": (DRAIN_PAIRS, partial(drain_orm, gateway, "orm"), partial(drain_orm, gateway, "atomic")),
            "single enqueue, task": (*single, partial(enqueue_singly, plain_task.enqueue)),
            "single enqueue, one tag": (*single, partial(enqueue_singly, enqueue_with_tag)),
            "bulk enqueue, unique": (*bulk, partial(enqueue_in_bulk, unique_job.enqueue_many, make_plain_arguments)),
            "bulk enqueue, typed": (*bulk, partial(enqueue_in_bulk, typed_job.enqueue_many, make_typed_arguments)),
        }
        for name, comparison in comparisons.items():
            if not wanted or any(part in name for part in wanted):
                empty_tables(gateway)
                compare(name, *comparison)


if __name__ == "__main__":
    main(sys.argv[1:])
