"""Start the worker with a web server, and stop it before the server's process exits.

WSGI has no such events, and Django doesn't implement those of ASGI. So each known server is recognized while it loads
the project. Under any other server, the first request starts the worker. No other module knows about servers.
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
from importlib import import_module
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
from django_pgbroker.runtime.django_internals import are_tests_running
from django_pgbroker.runtime.stopping import Stopping, exit_after
from django_pgbroker.worker.platforms import find_green_threads, refuse_windows

# Commands need none of these modules, and only the elected process needs the worker.
_elected = lazy_function("django_pgbroker.in_process.election.elected")
_make_workers = lazy_function("django_pgbroker.in_process.runner.InProcessWorkers")
_make_connection_wait = lazy_function("django_pgbroker.in_process.connections.ConnectionWait")
_protect_forks = lazy_function("django_pgbroker.runtime.db.forks.protect_forks")
_add_network_timeouts = lazy_function("django_pgbroker.runtime.db.network_timeouts.add_network_timeouts")
_share_connections = lazy_function("django_pgbroker.runtime.db.notifier.share_connections")

#: How long the reloader's parent process waits for the server to exit.
_EXIT_SECONDS = 10.0

#: After the jobs are released, a handler that is still running can delay the exit by this long.
_HANDLER_SECONDS = 2.0

_UVICORN = "uvicorn.server"

#: The packages whose SIGTERM handlers are known to let the worker stop. Hypercorn's belongs to asyncio.
_GRACEFUL_PACKAGES = {"asyncio", "django_pgbroker", "granian", "gunicorn", "uvicorn"}

#: Without this, SIGTERM makes uWSGI skip the exit hook of a process that is serving a request.
_UWSGI_HOOK = "unix_signal:15 gracefully_kill_them_all"

#: The exit status that makes runserver's reloader restart the server.
_RELOAD_STATUS = 3


class _Lifecycle:
    """Starts and stops the workers of one process, each at most once."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._is_started = False
        self._stopped = threading.Event()
        self._workers: Any = None
        self.connection_wait: Any = None

    def start(self, is_ready: Callable[[], bool] = apps.ready_event.is_set, *, is_known_server: bool = True) -> None:
        """Start once ``is_ready``. Not ``apps.ready``, which runserver also sets if the project failed to load."""
        with self._lock:
            if self._is_started or are_tests_running():
                return
            self._is_started = True
        _follow_uvicorn()
        _follow_sigterm()
        remedy = _advise_on_sigterm(is_known_server=is_known_server)
        with suppress(RuntimeError):  # The process is already exiting.
            # Not atexit, whose functions can't start threads, and which runs after Python has waited for handlers.
            threading._register_atexit(_stop_at_exit)  # type: ignore[attr-defined]
            threading.Thread(target=self._run, args=(is_ready, remedy), name="pgbroker-in-process", daemon=True).start()

    def _run(self, is_ready: Callable[[], bool], remedy: str | None) -> None:
        while not is_ready():
            time.sleep(0.05)
        try:
            _refuse_in_web_server()
        except ConfigurationError as error:
            telemetry.error("worker.start_failed", str(error))
            return
        _add_network_timeouts()  # Requests share the settings and pools with jobs, so all processes get them alike.
        _share_connections()
        self.connection_wait = _make_connection_wait()
        self.connection_wait.read_limit()
        with _elected(self._stopped):
            if not self._stopped.is_set():
                self._workers = _make_workers()
            if not self._stopped.is_set():  # Importing the worker takes a while.
                if remedy:
                    message = f"On SIGTERM, this server may exit without requeuing the running jobs. {remedy}"
                    telemetry.warning("worker.no_graceful_stop", message)
                self._workers.run()

    def stop(self, is_aborted: Callable[[], bool] = bool) -> bool:
        """Return whether handlers are still running."""
        self._stopped.set()
        return self._workers is not None and bool(self._workers.stop(is_aborted))


_lifecycle = _Lifecycle()


def install() -> None:
    """Call this during ``django.setup()``. Raises ``ConfigurationError`` if the server can't run a worker."""
    request_started.connect(_on_request)
    if hasattr(os, "register_at_fork"):
        _protect_forks()  # With --preload, the workers would otherwise share a pool that an import has opened.
        os.register_at_fork(after_in_child=_after_fork)
    callers = {frame.f_globals.get("__name__") for frame, _ in walk_stack(sys._getframe())}
    is_runserver = "django.core.management" in callers and sys.argv[1:2] == ["runserver"]
    is_reloader = is_runserver and "--noreload" not in sys.argv and autoreload.DJANGO_AUTORELOAD_ENV not in os.environ
    if is_reloader:
        autoreload.subprocess = SimpleNamespace(**{**vars(subprocess), "run": _run_server})  # type: ignore[attr-defined]
    elif is_runserver or callers & {"gunicorn.workers.base", "daphne.cli"}:
        _refuse_in_web_server()
        _lifecycle.start()
    elif uwsgi := _find_uwsgi():
        _refuse_in_web_server()
        _follow_uwsgi(uwsgi)
    else:
        _follow_uvicorn()
        if sys.modules.keys() & {"hypercorn", "waitress"}:
            _follow_sigterm()  # Their requests run in other threads, which can't set a signal handler.


def _refuse_in_web_server() -> None:
    """Raise ``ConfigurationError`` if this web server can't run the threads of a worker."""
    refuse_windows()
    uwsgi = _find_uwsgi()
    if library := find_green_threads() or (uwsgi and "gevent" in uwsgi.opt and "gevent"):
        raise ConfigurationError(
            f"PGBROKER['WORKER_IN_PROCESS'] doesn't work with {library}, because a busy job would block requests and "
            "heartbeats. Use a server with threads, or remove the setting and run `manage.py pgbroker_worker`."
        )
    if not getattr(uwsgi, "has_threads", True):
        raise ConfigurationError("PGBROKER['WORKER_IN_PROCESS'] needs threads. Start uWSGI with --enable-threads.")


def _advise_on_sigterm(*, is_known_server: bool) -> str | None:
    """Return what to do if SIGTERM might end this process before the worker has stopped."""
    if uwsgi := _find_uwsgi():
        if uwsgi.masterpid() and _UWSGI_HOOK in str(uwsgi.opt.values()) and "skip-atexit" not in uwsgi.opt:
            return None
        return f"Start uWSGI with --master --hook-master-start '{_UWSGI_HOOK}', and without --skip-atexit."
    package = getattr(signal.getsignal(signal.SIGTERM), "__module__", "").partition(".")[0]
    if is_known_server or package in _GRACEFUL_PACKAGES:
        return None
    return "Use gunicorn or uvicorn, or remove PGBROKER['WORKER_IN_PROCESS'] and run `manage.py pgbroker_worker`."


def _on_request(sender: object, **_: object) -> None:
    # The test client, which also works in a shell, has other handlers.
    if isinstance(sender, type) and issubclass(sender, WSGIHandler | ASGIHandler):
        _lifecycle.start(is_known_server=False)
        if _lifecycle.connection_wait:
            _lifecycle.connection_wait.wait()


def _after_fork() -> None:
    """Forget the parent's workers. With ``--preload``, start when gunicorn has set up the new process."""
    global _lifecycle  # noqa: PLW0603
    _lifecycle = _Lifecycle()
    caller = sys._getframe().f_back
    if caller and (caller.f_globals.get("__name__"), caller.f_code.co_name) == ("gunicorn.arbiter", "spawn_worker"):
        server = caller.f_locals.get("worker")
        _lifecycle.start(lambda: getattr(server, "booted", True))


def _stop_at_exit() -> None:
    """Only Ctrl-C aborts. gunicorn and runserver's reloader repeat their SIGTERM."""
    interrupts: list[int] = []
    with ExitStack() as stack:
        with suppress(ValueError):  # Not the main thread.
            stack.enter_context(Stopping().on_signals())  # The server's own handlers would raise in this function.
            signal.signal(signal.SIGINT, lambda number, _frame: interrupts.append(number))
        if _lifecycle.stop(lambda: bool(interrupts)):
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

    async def stop(server: Any, *args: Any, **kwargs: Any) -> None:
        stopping = asyncio.to_thread(_lifecycle.stop, lambda: server.force_exit)
        await asyncio.gather(shutdown(server, *args, **kwargs), stopping)

    server_class.startup, server_class.shutdown = start, stop


def _find_uwsgi() -> Any:
    module = sys.modules.get("uwsgi")
    return module if hasattr(module, "worker_id") else None


def _follow_uwsgi(uwsgi: Any) -> None:
    """Start in each of uWSGI's workers, but not in its master, spoolers or mules."""

    def add_hook(name: str, hook: Callable[[], object]) -> None:
        previous = getattr(uwsgi, name, lambda: None)
        setattr(uwsgi, name, lambda: (previous(), hook()))

    def start() -> None:
        if uwsgi.worker_id():
            _lifecycle.start()

    if uwsgi.masterpid() and "uwsgidecorators" not in sys.modules:  # It refuses to load without a master.
        # Its first import assigns these hooks, so a later one in wsgi.py would remove ours.
        own = {name: hook for name in ("post_fork_hook", "spooler", "mule_msg_hook") if (hook := vars(uwsgi).get(name))}
        with suppress(ImportError):
            import_module("uwsgidecorators")
            if own_post_fork := own.pop("post_fork_hook", None):
                add_hook("post_fork_hook", own_post_fork)
            vars(uwsgi).update(own)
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
            with suppress(subprocess.TimeoutExpired):
                process.wait(_EXIT_SECONDS)
            process.terminate()  # Django's handler raises SystemExit, which is lost during garbage collection.
            process.wait(_EXIT_SECONDS)
        finally:
            process.kill()
    return process
