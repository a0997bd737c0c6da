"""The private and undocumented names of Python's standard library that the package uses."""

import io
import logging
import pdb
import sys
import threading

from django_pgbroker import telemetry
from django_pgbroker.worker.handlers.debugger import is_paused
from django_pgbroker.worker.handlers.interruption import release_logging_locks


def test_the_locks_of_logging_and_its_handlers_are_released():
    handler, has_logged = logging.StreamHandler(io.StringIO()), threading.Event()

    def log():
        handler.handle(logging.getLogger("shop.after_interrupt").makeRecord("shop", 30, "", 0, "text", (), None))
        has_logged.set()

    for lock in [handler.lock, logging._lock] * 2:
        lock.acquire()
    release_logging_locks()
    threading.Thread(target=log, daemon=True).start()

    assert has_logged.wait(30)


def test_a_new_logger_appears_in_the_registry():
    loggers = telemetry.get_named_loggers()

    assert logging.getLogger("shop.registered") is loggers["shop.registered"]


def test_a_thread_at_the_prompt_of_pdb_is_paused(settings):
    settings.DEBUG, seen, tracer = True, [], sys.gettrace()

    class Terminal(io.StringIO):
        def readline(self):
            seen.append(is_paused())
            return "continue\n"

    pdb.Pdb(stdin=Terminal(), stdout=io.StringIO(), nosigint=True, readrc=False).runcall(lambda: None)
    sys.settrace(tracer)

    assert (seen, is_paused()) == ([True], False)
