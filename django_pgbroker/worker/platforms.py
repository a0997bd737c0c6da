"""Refuse to run a worker on Windows, or in a process without real threads."""

import os
import sys

from django_pgbroker.domain.errors import ConfigurationError


def refuse_green_threads() -> None:
    """Raise ``ConfigurationError`` if gevent or eventlet has patched the standard library.

    A busy handler would block heartbeats and timeouts, and Django would take every handler for async code while an
    async job runs. If threads are left unpatched, the worker hangs on the other patched modules.
    """
    if library := find_green_threads():
        call = "patch_all()" if library == "gevent" else "monkey_patch()"
        raise ConfigurationError(
            f"Workers can't run after {library} has monkey-patched the standard library. Call {call} only in your web "
            "server's entry point, such as wsgi.py, and not in manage.py or your settings."
        )


def find_green_threads() -> str | None:
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    if gevent and gevent.is_anything_patched():
        return "gevent"
    return "eventlet" if eventlet and eventlet.already_patched else None


def refuse_windows() -> None:
    """Raise ``ConfigurationError`` if the system lacks the signals and process functions that workers use."""
    if not hasattr(os, "register_at_fork"):
        raise ConfigurationError(
            "Workers don't run on Windows. Use Linux, macOS, WSL or a container. On Windows, you can "
            "enqueue and manage jobs, and run a single job with `manage.py pgbroker_run`."
        )
