"""Fixtures for declaring temporary job types and pausing their handlers."""

import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from django_pgbroker.domain.failures.backoff import Constant
from django_pgbroker.operations.job_types import DeclaredJob, job
from django_pgbroker.registry import registry

#: The maximum time that a handler and its test wait for each other.
TIMEOUT_SECONDS = 60


class Gate:
    """Blocks handlers until the test opens it. The test can also wait for handlers to arrive."""

    def __init__(self) -> None:
        self._opened = threading.Event()
        self.arrived = threading.Semaphore(0)

    def wait(self) -> None:
        """Block the calling handler until the gate opens."""
        self.arrived.release()
        assert self._opened.wait(TIMEOUT_SECONDS), "the test never opened the gate"

    def wait_until_arrived(self, count: int = 1) -> None:
        """Block until ``count`` handlers have reached the gate."""
        for _ in range(count):
            assert self.arrived.acquire(timeout=TIMEOUT_SECONDS), "no handler came to the gate"

    def open(self) -> None:
        """Release all current and future waiters."""
        self._opened.set()


@pytest.fixture
def gate() -> Iterator[Gate]:
    """A gate that opens at teardown, so that no handler stays blocked."""
    made = Gate()
    yield made
    made.open()


@pytest.fixture
def declare() -> Iterator[Callable[..., Callable[[Callable[..., Any]], DeclaredJob[..., Any]]]]:
    """A decorator that registers a handler as ``tests.<name>`` for one test, with three attempts and no delays."""
    names: list[str] = []

    def declare(name: str | None = None, **options: Any) -> Callable[[Callable[..., Any]], DeclaredJob[..., Any]]:
        def register(handler: Callable[..., Any]) -> DeclaredJob[..., Any]:
            names.append(name or f"tests.{handler.__name__}")
            return job(names[-1], **{"retry": Constant(0), "max_attempts": 3, **options})(handler)

        return register

    yield declare
    for name in names:
        registry._by_name.pop(name, None)
