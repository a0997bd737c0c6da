"""django_pgbroker from this checkout. The benchmark's thread and concurrency limits are the worker's defaults."""

from django.core.management import call_command, execute_from_command_line
from django.db import connection, transaction

from django_pgbroker import chain, job
from tools.bench_peers.adapters.handlers import async_handler, sync_handler
from tools.bench_peers.adapters.protocol import Batches, Values, config, main, microseconds

options = config.job_options | ({"sequence_key": "one"} if config.kind == "sequence" else {})
bench = job("bench", **options)(async_handler if config.kind == "wait" else sync_handler)


def install() -> None:
    call_command("migrate", verbosity=0)


def enqueue(values: Values) -> None:
    for value in values:
        if config.shape == "atomic":
            with transaction.atomic():
                connection.cursor().execute("SELECT")  # A request's own first query sends the BEGIN.
                bench.enqueue(value=microseconds())
        elif config.shape == "chain":
            chain([bench.s(value=value)] * 3).enqueue()
        else:
            bench.enqueue(value=value)


def enqueue_many(batches: Batches) -> None:
    for batch in batches:
        bench.enqueue_many([{"value": value} for value in batch])


def work() -> None:
    limits = [f"--concurrency={config.threads}", f"--async-concurrency={config.concurrency}"]
    execute_from_command_line(["manage.py", "pgbroker_worker", *limits])


main(install, enqueue, enqueue_many, work)
