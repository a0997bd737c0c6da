"""Compare the outbox with a kombu loop that waits for each confirm. Usage: python -m tools.bench_outbox

Both send the same persistent messages to a private RabbitMQ, in alternating runs. One worker runs with default options
on a temporary database. Set DATABASE_URL to use your own PostgreSQL server.
"""

import argparse
import os
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from uuid import uuid4

import django
import kombu

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "example_project.settings")
django.setup()

from django.db import connection, transaction  # noqa: E402
from django.test import override_settings  # noqa: E402

from django_pgbroker import outbox  # noqa: E402
from django_pgbroker.models import Job  # noqa: E402
from example_project.bench.scratch import scratch_database  # noqa: E402
from tests.maintenance.waiting import wait_until  # noqa: E402
from tests.outbox.brokers import RabbitMQ, Server  # noqa: E402
from tests.worker_processes.processes import PROJECT, database_of_this_run  # noqa: E402

QUEUE = "orders"


def make_payload(number: int) -> dict[str, object]:
    return {"type": "order.created", "order_id": number, "note": "x" * 150}


def time_kombu(url: str, messages: int) -> float:
    with kombu.Connection(url, transport_options={"confirm_publish": True}) as client:
        producer = kombu.Producer(client.default_channel, routing_key=QUEUE)
        started = time.perf_counter()
        for number in range(messages):
            producer.publish(make_payload(number), delivery_mode=2, mandatory=True, message_id=str(uuid4()))
        return time.perf_counter() - started


def publish(messages: int, keys: int = 0) -> None:
    for number in range(messages):
        outbox.publish(QUEUE, make_payload(number), key=number % keys if keys else None)


def wait_for_delivery() -> None:
    wait_until(lambda: not Job.objects.exists(), "the worker delivers all messages", 900)


def time_backlog(keys: int, messages: int) -> float:
    """Measure from the commit of all messages to the last acknowledgement."""
    with transaction.atomic():
        publish(messages, keys)
        started = time.perf_counter()
    wait_for_delivery()
    return time.perf_counter() - started


def time_end_to_end(messages: int) -> float:
    """Include publish(), with one commit for each message."""
    started = time.perf_counter()
    publish(messages)
    wait_for_delivery()
    return time.perf_counter() - started


def start_worker(server: Server, settings: dict[str, object]) -> None:
    (server.folder / "bench_settings.py").write_text(
        "SECRET_KEY = 'bench'\n"
        "INSTALLED_APPS = ['django.contrib.auth', 'django.contrib.contenttypes', 'django_pgbroker']\n"
        f"DATABASES = {{'default': {database_of_this_run()!r}}}\nPGBROKER = {settings!r}\n"
    )
    server.environment = {**os.environ, "PYTHONPATH": str(PROJECT), "DJANGO_SETTINGS_MODULE": "bench_settings"}
    server.spawn(sys.executable, "-m", "django", "pgbroker_worker")


def compare(url: str, messages: int, rounds: int) -> None:
    cases: dict[str, Callable[[int], float]] = {
        "kombu loop": partial(time_kombu, url),
        "no key": partial(time_backlog, 0),
        "1,000 keys": partial(time_backlog, 1000),
        "100 keys": partial(time_backlog, 100),
        "10 keys": partial(time_backlog, 10),
        "one key": partial(time_backlog, 1),
        "end to end": time_end_to_end,
    }
    rates: dict[str, list[float]] = {name: [] for name in cases}
    time_backlog(0, 1000)  # Wait for the worker, and let it create the queue.
    with kombu.Connection(url) as client:
        client.default_channel.queue_purge(QUEUE)
        for index in range(rounds):
            for name in reversed(cases) if index % 2 else cases:
                connection.cursor().execute("vacuum pgbroker.job, pgbroker.job_payload")
                rates[name].append(messages / cases[name](messages))
                assert client.default_channel.queue_purge(QUEUE) == messages
                print(f"round {index + 1}, {name}: {rates[name][-1]:,.0f}/s", file=sys.stderr)
    print("| Case | Messages per second | Range | Ratio to kombu |\n| --- | --- | --- | --- |")
    for name, values in rates.items():
        ratio = median(own / plain for own, plain in zip(values, rates["kombu loop"], strict=True))
        print(f"| {name} | {median(values):,.0f} | {min(values):,.0f} to {max(values):,.0f} | {ratio:.2f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--messages", type=int, default=5000, help="Messages per run (default: 5000).")
    parser.add_argument("--rounds", type=int, default=5, help="Runs per case (default: 5).")
    options = parser.parse_args()
    with TemporaryDirectory() as folder, RabbitMQ(Path(folder)) as broker, scratch_database("default"):
        settings = {"OUTBOX": {QUEUE: {"url": broker.start().url, "queue": QUEUE}}}
        with override_settings(PGBROKER=settings), Server(Path(folder)) as worker:
            start_worker(worker, settings)
            compare(broker.url, options.messages, options.rounds)


if __name__ == "__main__":
    main()
