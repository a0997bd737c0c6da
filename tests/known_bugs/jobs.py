"""Handlers for the bug cases. Only workers that use ``tests.known_bugs.settings`` register them."""

import asyncio
import threading

from django_pgbroker import Constant, job
from tests.worker_processes.jobs import record_effect


class CustomBaseException(BaseException):
    """A custom exception that does not derive from ``Exception``."""


EXITS = {
    "SystemExit(0)": SystemExit(0),
    "SystemExit('x')": SystemExit("x"),
    "GeneratorExit()": GeneratorExit(),
    "CancelledError()": asyncio.CancelledError(),
    "KeyboardInterrupt()": KeyboardInterrupt(),
    "CustomBaseException()": CustomBaseException("odd"),
}


@job("cases.leave", retry=Constant(0), max_attempts=2)
def leave(how: str):
    """Raise an exception that normally ends a process, thread or generator."""
    record_effect("begun")
    raise EXITS[how]


@job("cases.known_here", retry=Constant(0))
def known_here():
    record_effect("done")


@job("cases.hang_uniquely", unique=True, max_attempts=1)
def hang_uniquely():
    record_effect("begun")
    threading.Event().wait()
