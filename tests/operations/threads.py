"""Run an operation concurrently with the test, in a thread with its own connection."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from django.db import connection


@contextmanager
def in_thread(operation: Callable[[], Any]) -> Iterator[tuple[threading.Thread, list[Any]]]:
    """Yield a thread for the block to start, and a list that holds the operation's result after the block."""
    results: list[Any] = []

    def run() -> None:
        try:
            results.append(operation())
        finally:
            connection.close()

    thread = threading.Thread(target=run, daemon=True)
    yield thread, results
    thread.join(60)
    assert not thread.is_alive(), "the operation did not end"
