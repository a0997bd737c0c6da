"""Temporary servers and databases."""

import os
import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from urllib.parse import quote, urlsplit

import psycopg

from example_project.embedded import server, users
from example_project.embedded.directory import server_directory
from tools.bench_peers.process import BenchmarkError, Process
from tools.bench_peers.systems import HOME


class Database:
    def __init__(self, url: str) -> None:
        self.url = url
        self.connection = psycopg.connect(url, autocommit=True)
        self.name = self.connection.info.dbname
        self.connection.execute("SET jit = off")

    def value(self, query: str, *params: object) -> Any:
        return self.connection.execute(query, params).fetchall()[0][0]

    def close(self) -> None:
        self.connection.close()

    @contextmanager
    def temporary(self, template: str = "template0") -> Iterator["Database"]:
        """Create another database on the same server, and drop it on exit."""
        name = f"bench_peers_{secrets.token_hex(6)}"
        parts = urlsplit(self.url)
        self.connection.execute(f"CREATE DATABASE {name} TEMPLATE {template}")
        try:
            database = Database(f"postgresql://{parts.netloc}/{name}?{parts.query}".rstrip("?"))
            with database.connection:
                if database.name != name:
                    raise BenchmarkError("Put the database name in the path of DATABASE_URL, not in its query string.")
                yield database
        finally:
            self.connection.execute(f"DROP DATABASE {name} WITH (FORCE)")


@contextmanager
def postgres() -> Iterator[str]:
    """Yield DATABASE_URL if it is set, or else the URL of a new bundled server."""
    if url := os.environ.get("DATABASE_URL"):
        yield url
        return
    # The system's temporary directory may be in memory, where fsync is free.
    with TemporaryDirectory(dir=HOME) as directory:
        place = server_directory(Path(directory))
        users.hold(place)
        try:
            server.start(place)
            server.stop(place)
            # Fifty workers of Procrastinate need about 250 connections.
            (place.data / "postgresql.auto.conf").write_text("max_connections = 300\n")
            server.start(place)
            yield f"postgresql://{server.SUPERUSER}@{quote(str(place.sockets), safe='')}:{server.PORT}/postgres"
        finally:
            users.remove(place)


@contextmanager
def redis() -> Iterator[str]:
    """Yield the Unix socket of a new Redis server without persistence."""
    with TemporaryDirectory() as directory:
        socket = Path(directory, "redis.sock")
        with Process("redis-server", "--port", "0", "--unixsocket", str(socket), "--save", "", "--dir", directory):
            wait_until(socket.exists, "Redis did not start")
            yield str(socket)


def wait_until(condition: Callable[[], bool], failure: str) -> float:
    """Return the time when the first successful check began, which excludes the cost of that check."""
    deadline = time.time() + 30
    while (now := time.time()) < deadline:
        if condition():
            return now
        time.sleep(0.005)
    raise BenchmarkError(f"{failure} within 30 seconds.")
