"""Keep the server running while any process uses it. Called by the database backend and by __main__.py.

Each client holds a shared lock until it exits, when the kernel releases it. A keeper process waits for the exclusive
lock. Once it has that, no client is left, so it stops the server.
"""

from __future__ import annotations

import fcntl
import os
import subprocess
import sys
from pathlib import Path
from typing import IO, NamedTuple

from example_project.embedded import server
from example_project.embedded.directory import (
    CLONE,
    EmbeddedServerError,
    ServerDirectory,
    delete,
    make_home,
    server_directory,
    server_lock,
)

_held_locks: dict[Path, IO[str]] = {}


class Address(NamedTuple):
    """The server's address. ``host`` is a Unix socket directory and ``port`` is part of the socket's name."""

    host: str
    port: int
    user: str
    database: str


def attach() -> Address:
    """Return the address of this clone's server, starting the server if necessary.

    Raises:
        EmbeddedServerError: The binaries are missing, or the server did not start.
    """
    directory = server_directory(CLONE)
    try:
        hold(directory)
        with server_lock(directory):
            keep(directory)
            if server.postmaster(directory) is None:
                server.start(directory)
    except PermissionError as error:
        raise EmbeddedServerError(
            f"{error}\nAnother user created it. Switch to that user, then repeat the command or run `make clean`."
        ) from error
    return Address(str(directory.sockets), server.PORT, server.SUPERUSER, server.DATABASE)


def hold(directory: ServerDirectory) -> None:
    """Register this process as a client until it exits. Block while the keeper is stopping the server."""
    if directory.home in _held_locks:
        return
    make_home(directory)
    lock = directory.open_lock("users")
    fcntl.flock(lock, fcntl.LOCK_SH)
    _held_locks[directory.home] = lock


def keep(directory: ServerDirectory) -> None:
    """Start a keeper process unless one is running. The caller must hold the server lock."""
    with directory.open_lock("keeper") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return
        environment = {key: value for key, value in os.environ.items() if not key.startswith("PYTHON")}
        # The keeper inherits the lock with the open file, so the lock is never released in between.
        subprocess.Popen(
            [sys.executable, "-S", "-m", "example_project.embedded", "keep", str(directory.home), str(lock.fileno())],
            cwd="/",
            env={**environment, "PYTHONPATH": str(CLONE)},
            pass_fds=[lock.fileno()],
            start_new_session=True,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )


def stop_after_the_last_user(directory: ServerDirectory, keeper_lock: int) -> None:
    """Block until no process uses the server, then stop it. This is the keeper's main function."""
    with directory.open_lock("users") as users:
        fcntl.flock(users, fcntl.LOCK_EX)
        if is_current_lock(users, directory):
            server.stop(directory)
        # Release this lock before the users' lock, so that a process waiting for that one starts a new keeper.
        os.close(keeper_lock)


def is_current_lock(lock: IO[str], directory: ServerDirectory) -> bool:
    """Return whether ``lock`` is still the current lock file. `make clean` may have deleted the directory since."""
    try:
        return os.path.samestat(os.fstat(lock.fileno()), (directory.home / "users.lock").stat())
    except FileNotFoundError:
        return False


def stop(directory: ServerDirectory) -> bool:
    """Stop the server, even if it has clients. Return whether it was running."""
    if not directory.home.exists():
        return False
    with server_lock(directory):
        return server.stop(directory)


def remove(directory: ServerDirectory) -> bool:
    """Stop the server and delete all its data. Return whether there was anything to delete."""
    if not directory.home.exists():
        return False
    with server_lock(directory):
        server.stop(directory)
        delete(directory)
    if lock := _held_locks.pop(directory.home, None):
        lock.close()
    return True
