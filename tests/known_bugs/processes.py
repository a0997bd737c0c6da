"""Start a worker process that connects to the database through a proxy."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.known_bugs.proxy import Proxy
from tests.worker_processes.processes import ManageProcess


@contextmanager
def start_through(proxy: Proxy, *arguments: str, **settings: Any) -> Iterator[ManageProcess]:
    """Run a worker with one slot whose connections go through the proxy, and kill it after the block.

    Args:
        proxy: The proxy in front of the test database.
        arguments: Additional command-line arguments.
        settings: Overrides for the ``PGBROKER`` setting.
    """
    worker = ManageProcess(
        ("pgbroker_worker", "--concurrency", "1", "--no-maintenance", *arguments), settings, proxy.database
    )
    try:
        yield worker.wait_until_ready()
    finally:
        worker.kill()
        print(f"--- worker {worker.pid}\n{worker.output}")  # noqa: T201 - shown by pytest where a test fails
