"""Refuse to run a worker in a process whose threads are greenlets."""

import sys

from django_pgbroker.domain.errors import ConfigurationError


def refuse_green_threads() -> None:
    """Raise ``ConfigurationError`` if gevent or eventlet has patched threads.

    A busy handler would block heartbeats and timeouts, and Django would take every handler for async code while an
    async job runs.
    """
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    if gevent and gevent.is_module_patched("threading"):
        library, call = "gevent", "patch_all()"
    elif eventlet and eventlet.is_monkey_patched("thread"):
        library, call = "eventlet", "monkey_patch()"
    else:
        return
    raise ConfigurationError(
        f"Workers need real threads, but {library} has monkey-patched the threading module. Call {call} only in your "
        "web server's entry point, such as wsgi.py, and not in manage.py or your settings."
    )
