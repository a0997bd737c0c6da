"""Fork the sidecar or the recorder from a Celery worker."""

import gc
import os
import signal
import socket
import sys
from collections.abc import Callable
from typing import Any

import billiard
from kombu.utils.compat import detect_environment

from django_pgbroker.contrib import celery as adapter
from django_pgbroker.contrib.celery.app import use_app
from django_pgbroker.contrib.celery.consumer.link import Link
from django_pgbroker.contrib.celery.job_types import register_imported_tasks
from django_pgbroker.management.startup.processes import set_title
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.forks import keep_pools_empty
from django_pgbroker.runtime.lifecycle import worker_event

#: A busy thread passes the GIL on this soon. Celery's slots are idle while the pool's thread waits for it.
_SWITCH_SECONDS = 0.0005


def fork(worker: Any, label: str, links: list[Link], make: Callable[..., Any]) -> Any:
    """Start a process that calls ``make(*links).run()``, and return it. This closes the links here."""

    def main() -> None:
        # These often reach the whole process group. The leases must be renewed until Celery's worker has stopped.
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGQUIT, signal.SIGHUP):
            signal.signal(number, lambda _number, _frame: None)
        if detect_environment() == "gevent":  # Greenlets continue in a fork, unless it gets a new hub and new sockets.
            sys.modules["gevent"].get_hub().destroy(destroy_loop=True)
        sys.setswitchinterval(_SWITCH_SECONDS)
        set_title(f"pgbroker {label}: {worker.hostname}")
        keep_pools_empty()
        use_app(worker.app)
        registry.load_later(None)
        worker_event.disconnect(adapter._on_worker_event)
        register_imported_tasks(worker.app)
        make(*(Link(socket.socket(fileno=os.dup(each.fileno()))) for each in links)).run()

    gc.freeze()  # A collection, here or in any fork, would copy the memory of the objects that they share.
    process = billiard.get_context("fork").Process(target=main, name="pgbroker")
    process.start()
    for link in links:
        link.close()
    return process
