"""Start the worker with a web server, and stop it before the server's process exits.

WSGI has no such events, and Django doesn't implement those of ASGI. So each known server is recognized while it loads
the project. Under any other server, the first request starts the worker.
"""

import asyncio
import concurrent.futures.thread  # noqa: F401 - its exit hook must be registered before ours, so that it runs later
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import cache
from traceback import walk_stack
from types import FrameType, SimpleNamespace
from typing import Any

from django.apps import apps
from django.core.handlers.asgi import ASGIHandler
from django.core.handlers.wsgi import WSGIHandler
from django.core.signals import request_started
from django.utils import autoreload

from django_pgbroker import telemetry
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.lazy import lazy_function
from django_pgbroker.runtime.stopping import Stopping, exit_after

# Commands need none of these modules, and only the elected process needs the worker.
_elected = lazy_function("django_pgbroker.in_process.election.elected")
_make_workers = lazy_function("django_pgbroker.in_process.runner.InProcessWorkers")
_adapt_connections = lazy_function("django_pgbroker.in_process.connections.adapt_connections")
_refuse_in_web_server = lazy_function("django_pgbroker.worker.platforms.refuse_in_web_server")

#: How long the reloader's parent process waits for the server to exit.
_EXIT_SECONDS = 10.0

#: After the jobs are released, a handler that is still running can delay the exit by this long.
_HANDLER_SECONDS = 2.0

_UVICORN = "uvicorn.server"

#: The exit status that makes runserver's reloader restart the server.
_RELOAD_STATUS = 3


class _Lifecycle:
    """Starts and stops the workers of one process, each at most once."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._is_started = False
        self._stopped = threading.Event()
        self._workers: Any = None

    def start(self, is_ready: Callable[[], bool] = apps.ready_event.is_set) -> None:
        """Start once ``is_ready``. Not ``apps.ready``, which runserver also sets if the project failed to load."""
        with self._lock:
            if self._is_started or _is_testing():
                return
            self._is_started = True
        _follow_uvicorn()
        _follow_sigterm()
        with suppress(RuntimeError):  # The process is already exiting.
            # Not atexit, whose functions can't start threads, and which runs after Python has waited for handlers.
            threading._register_atexit(_stop_at_exit)  # type: ignore[attr-defined]
            threading.Thread(target=self._run, args=(is_ready,), name="pgbroker-in-process", daemon=True).start()

    def _run(self, is_ready: Callable[[], bool]) -> None:
        while not is_ready():
            time.sleep(0.05)
        try:
            _refuse_in_web_server()
        except ConfigurationError as error:
            telemetry.error("worker.start_failed", str(error))
            return
        _adapt_connections()
        with _elected(self._stopped):
            if not self._stopped.is_set():
                self._workers = _make_workers()
            if not self._stopped.is_set():  # Importing the worker takes a while.
                self._workers.run()

    def stop(self) -> bool:
        """Return whether handlers are still running."""
        self._stopped.set()
        return self._workers is not None and bool(self._workers.stop())


_lifecycle = _Lifecycle()


def install() -> None:
    """Call this during ``django.setup()``. Raises ``ConfigurationError`` if the server can't run a worker."""
    request_started.connect(_on_request)
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=_after_fork)
    callers = {frame.f_globals.get("__name__") for frame, _ in walk_stack(sys._getframe())}
    is_runserver = "django.core.management" in callers and sys.argv[1:2] == ["runserver"]
    is_reloader = is_runserver and "--noreload" not in sys.argv and autoreload.DJANGO_AUTORELOAD_ENV not in os.environ
    if is_reloader:
        autoreload.subprocess = SimpleNamespace(**{**vars(subprocess), "run": _run_server})  # type: ignore[attr-defined]
    elif is_runserver or callers & {"gunicorn.workers.base", "daphne.cli"}:
        _refuse_in_web_server()
        _lifecycle.start()
    elif hasattr(sys.modules.get("uwsgi"), "worker_id"):
        _refuse_in_web_server()
        _follow_uwsgi(sys.modules["uwsgi"])
    else:
        _follow_uvicorn()


def _is_testing() -> bool:
    """Return whether a test runner has set up Django's test environment. ``LiveServerTestCase`` is a real server."""
    return hasattr(getattr(sys.modules.get("django.test.utils"), "_TestState", None), "saved_data")


def _on_request(sender: object, **_: object) -> None:
    # The test client, which also works in a shell, has other handlers.
    if isinstance(sender, type) and issubclass(sender, WSGIHandler | ASGIHandler):
        _lifecycle.start()


def _after_fork() -> None:
    """Forget the parent's workers. With ``--preload``, start when gunicorn has set up the new process."""
    global _lifecycle  # noqa: PLW0603
    _lifecycle = _Lifecycle()
    caller = sys._getframe().f_back
    if caller and (caller.f_globals.get("__name__"), caller.f_code.co_name) == ("gunicorn.arbiter", "spawn_worker"):
        server = caller.f_locals.get("worker")
        _lifecycle.start(lambda: getattr(server, "booted", True))


def _stop_at_exit() -> None:
    with ExitStack() as stack:
        with suppress(ValueError):  # Not the main thread.
            stack.enter_context(Stopping().on_signals())  # The server's own handlers would raise in this function.
        if _lifecycle.stop():
            exit_after(_HANDLER_SECONDS, _RELOAD_STATUS if autoreload.DJANGO_AUTORELOAD_ENV in os.environ else 0)


def _follow_sigterm() -> None:
    """Stop first if SIGTERM would end the process without running its exit hooks."""

    def on_signal(number: int, _frame: FrameType | None) -> None:
        _stop_at_exit()
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)

    if threading.current_thread() is threading.main_thread() and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
        signal.signal(signal.SIGTERM, on_signal)


def _follow_uvicorn() -> None:
    """After a graceful stop, uvicorn ends the process with the signal that it received, so no exit hook runs."""
    if module := sys.modules.get(_UVICORN):
        _wrap_uvicorn(module.Server)


@cache
def _wrap_uvicorn(server_class: Any) -> None:
    startup, shutdown = server_class.startup, server_class.shutdown

    async def start(*args: Any, **kwargs: Any) -> None:
        await startup(*args, **kwargs)
        _lifecycle.start()

    async def stop(*args: Any, **kwargs: Any) -> None:
        await asyncio.gather(shutdown(*args, **kwargs), asyncio.to_thread(_lifecycle.stop))

    server_class.startup, server_class.shutdown = start, stop


def _follow_uwsgi(uwsgi: Any) -> None:
    """Start in each of uWSGI's workers, but not in its master, spoolers or mules."""

    def add_hook(name: str, hook: Callable[[], object]) -> None:
        previous = getattr(uwsgi, name, lambda: None)
        setattr(uwsgi, name, lambda: (previous(), hook()))

    def start() -> None:
        if uwsgi.worker_id():
            _lifecycle.start()

    add_hook("atexit", _stop_at_exit)
    add_hook("post_fork_hook", start)
    if uwsgi.opt.keys() & {"lazy", "lazy-apps"}:
        start()


def _run_server(command: list[str], **options: Any) -> subprocess.Popen[bytes]:
    """Replaces ``subprocess.run()`` in runserver's reloader, which would kill the server on Ctrl-C or SIGTERM."""
    process = subprocess.Popen(command, **options)  # noqa: S603 - the command line of this process
    try:
        process.wait()
    finally:
        try:
            process.terminate()
            process.wait(_EXIT_SECONDS)
        finally:
            process.kill()
    return process
