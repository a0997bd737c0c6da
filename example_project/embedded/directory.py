"""The directory of a clone's server: its location, permissions and locks."""

from __future__ import annotations

import fcntl
import hashlib
import os
import pwd
import shutil
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, NamedTuple

CLONE = Path(__file__).resolve().parents[2]
ROOT_SERVER_DIRECTORIES = Path("/var/lib/django_pgbroker")
UNPRIVILEGED_USER = "nobody"
MAX_SOCKET_PATH_BYTES = 85
IS_ROOT = os.geteuid() == 0


class EmbeddedServerError(Exception):
    """The embedded server cannot be started or stopped. The message explains why and what to do."""


class ServerDirectory(NamedTuple):
    """The directory that holds a clone's server. Everything in it can be deleted safely."""

    home: Path

    @property
    def data(self) -> Path:
        return self.home / "data"

    @property
    def run(self) -> Path:
        """The server's private directory, for its log and its socket."""
        return self.home / "run"

    @property
    def log(self) -> Path:
        return self.run / "server.log"

    @property
    def sockets(self) -> Path:
        """The socket directory. It is in /tmp if the usual path would exceed the limit of about 100 bytes."""
        if len(os.fsencode(self.run)) <= MAX_SOCKET_PATH_BYTES:
            return self.run
        return Path("/tmp") / f"pgbroker-{os.geteuid()}-{short_hash(self.home)}"  # noqa: S108 - made 0700, owner checked

    @property
    def wheel(self) -> Path:
        """A copy of the binaries for running as root, which the unprivileged server can read wherever the clone is."""
        return self.home / "wheel"

    def open_lock(self, name: str) -> IO[str]:
        return (self.home / f"{name}.lock").open("a")


def server_directory(clone: Path) -> ServerDirectory:
    """Return the server directory of ``clone``.

    It is inside the clone, except for root: PostgreSQL won't run as root, so another user needs access to it.
    """
    if IS_ROOT:
        return ServerDirectory(ROOT_SERVER_DIRECTORIES / short_hash(clone))
    return ServerDirectory(clone / ".postgres")


def short_hash(path: Path) -> str:
    return hashlib.sha256(os.fsencode(path)).hexdigest()[:16]


def make_home(directory: ServerDirectory) -> None:
    """Create the server directory. As root, also delete the directories of clones that no longer exist."""
    if not IS_ROOT:
        directory.home.mkdir(mode=0o700, exist_ok=True)
        return
    ROOT_SERVER_DIRECTORIES.mkdir(mode=0o755, parents=True, exist_ok=True)
    with (ROOT_SERVER_DIRECTORIES / "places.lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        directory.home.mkdir(mode=0o755, exist_ok=True)
        (directory.home / "clone").write_text(str(CLONE))
        for home in ROOT_SERVER_DIRECTORIES.iterdir():
            remove_if_orphaned(ServerDirectory(home))


def remove_if_orphaned(directory: ServerDirectory) -> None:
    """Delete the directory if its clone is gone. Root's directories are outside the clones and would pile up."""
    note = directory.home / "clone"
    if not note.is_file() or Path(note.read_text()).exists():
        return
    with directory.open_lock("users") as users:
        try:
            fcntl.flock(users, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return
        delete(directory)


def delete(directory: ServerDirectory) -> None:
    """Delete all of the server's files. The server must be stopped."""
    for folder in {directory.sockets, directory.home}:
        shutil.rmtree(folder, ignore_errors=True)


@contextmanager
def server_lock(directory: ServerDirectory) -> Iterator[None]:
    """Hold the server lock, which lets only one process at a time start, stop or delete the server."""
    with directory.open_lock("gate") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def make_private_folder(folder: Path) -> None:
    """Create ``folder`` so that only the server's user can access it.

    Raises:
        EmbeddedServerError: The path exists, and is not a directory that belongs to that user.
    """
    owner, group = server_ids()
    folder.mkdir(mode=0o700, exist_ok=True)
    if IS_ROOT:
        os.chown(folder, owner, group, follow_symlinks=False)
    found = folder.lstat()
    if not stat.S_ISDIR(found.st_mode) or found.st_uid != owner:
        raise EmbeddedServerError(f"{folder} belongs to another user (uid {found.st_uid}). Remove it.")
    folder.chmod(0o700)


def server_ids() -> tuple[int, int]:
    """Return the user ID and group ID that the server runs as."""
    if not IS_ROOT:
        return os.geteuid(), os.getegid()
    try:
        user = pwd.getpwnam(UNPRIVILEGED_USER)
    except KeyError:
        raise EmbeddedServerError(
            f"PostgreSQL cannot run as root, and this system has no user {UNPRIVILEGED_USER!r}.\n"
            "Run as a normal user, or set DATABASE_URL to use your own server."
        ) from None
    return user.pw_uid, user.pw_gid
