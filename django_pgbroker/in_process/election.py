"""Choose the one process of a web server that runs the worker. More would only use up connections and memory."""

import os
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from hashlib import blake2b
from pathlib import Path

from django.conf import settings
from django.db import connections

from django_pgbroker.conf import get_settings

with suppress(ImportError):  # Windows has no such module, and runs no worker.
    import fcntl

_RETRY_SECONDS = 0.25


@contextmanager
def elected(stopped: threading.Event) -> Iterator[None]:
    """Wait until no other process of this server is in the block, or until ``stopped`` is set.

    Each server locks its own byte of a shared file. The lock needs no connection, ends with the process, and is not
    inherited by forks. If the file is unusable, every process runs a worker, which is safe.
    """
    with ExitStack() as stack:
        try:
            path = Path(tempfile.gettempdir(), f"pgbroker-{os.geteuid()}.lock")
            descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
            stack.callback(os.close, descriptor)
            # Another user's file could stay locked forever.
            is_own = os.fstat(descriptor).st_uid == os.geteuid()
            while is_own and not (_try_lock(descriptor) or stopped.wait(_RETRY_SECONDS)):
                pass
        except OSError:
            pass
        yield


def _try_lock(descriptor: int) -> bool:
    database = connections.settings[get_settings().database]
    server = (os.getpgrp(), sys.prefix, settings.SETTINGS_MODULE, [database[key] for key in ("HOST", "PORT", "NAME")])
    offset = int.from_bytes(blake2b(repr(server).encode(), digest_size=5).digest())
    try:
        fcntl.lockf(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, offset)
    except (BlockingIOError, PermissionError):
        return False
    return True
