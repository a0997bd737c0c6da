"""django_pgbroker from this checkout. The benchmark's thread and concurrency limits are the worker's defaults."""

from django.core.management import call_command, execute_from_command_line

from django_pgbroker import job
from tools.bench_peers.adapters.handlers import async_handler, sync_handler
from tools.bench_peers.adapters.protocol import Batches, Values, config, main

bench = job("bench", **config.job_options)(async_handler if config.kind == "wait" else sync_handler)


def install() -> None:
    call_command("migrate", verbosity=0)


def enqueue(values: Values) -> None:
    for value in values:
        bench.enqueue(value=value)


def enqueue_many(batches: Batches) -> None:
    for batch in batches:
        bench.enqueue_many([{"value": value} for value in batch])


def work() -> None:
    limits = [f"--concurrency={config.threads}", f"--async-concurrency={config.concurrency}"]
    execute_from_command_line(["manage.py", "pgbroker_worker", *limits])


main(install, enqueue, enqueue_many, work)
