"""django-ox with persistent connections. It has no LISTEN, and keeps its default poll interval of one second."""

from django.core.management import call_command
from django.tasks import task

from tools.bench_peers.adapters.handlers import sync_handler
from tools.bench_peers.adapters.protocol import Batches, Values, config, main

# isort: split
# This import needs the settings that the handlers module configures.
from django_ox import bulk


@task
def bench(value: int) -> None:
    sync_handler(value)


def install() -> None:
    call_command("migrate", verbosity=0)


def enqueue(values: Values) -> None:
    for value in values:
        bench.enqueue(value)


def enqueue_many(batches: Batches) -> None:
    for batch in batches:
        bulk.enqueue_many(bench, [((value,), {}) for value in batch])


def work() -> None:
    call_command("ox_worker", concurrency=config.concurrency if config.kind == "wait" else config.threads, verbosity=0)


main(install, enqueue, enqueue_many, work)
