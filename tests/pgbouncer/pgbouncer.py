"""Run a real PgBouncer in front of the test database."""

import os
import shutil
import socket
import subprocess
from pathlib import Path
from typing import Any

import psycopg
import pytest
from django.db import connections

from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import database_of_this_run

#: When this environment variable is set, as it is in CI, a missing PgBouncer fails the test instead of skipping it.
REQUIRED = "PGBROKER_REQUIRE_POOLER"

_CONFIGURATION = """
[databases]
* = {server}

[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = any
admin_users = admin
pool_mode = {mode}
server_round_robin = {rotates:d}
default_pool_size = {pool_size}
max_client_conn = 200
server_login_retry = 1
{account}
"""


class PgBouncer:
    """A PgBouncer process on the loopback interface. It can be killed and restarted on the same port.

    Args:
        folder: The directory for its configuration and log.
        port: A port from ``reserved_port()``.
        pool_size: The number of server connections that all clients share.
        rotates: Whether it uses its servers in turn, instead of reusing the latest.

    Attributes:
        direct: Django settings for connecting to the test database directly.
    """

    def __init__(
        self, folder: Path, port: int, pool_size: int, mode: str = "transaction", rotates: bool = False
    ) -> None:
        self._mode, self._rotates = mode, rotates
        self._folder = folder
        self._program = find_program()
        self._process: subprocess.Popen[bytes] | None = None
        self.pool_size = pool_size
        self.direct = database_of_this_run()
        self.port = port
        self.configuration = folder / "pgbouncer.ini"
        self.configuration.write_text(self._configure())

    def _configure(self) -> str:
        params = connections["default"].get_connection_params()
        host = str(params.get("host") or "localhost")
        server = {"host": host, "port": params.get("port"), "user": params.get("user")}
        server["password"] = params.get("password")
        return _CONFIGURATION.format(
            server=" ".join(f"{key}='{value}'" for key, value in server.items() if value),
            port=self.port,
            mode=self._mode,
            rotates=self._rotates,
            pool_size=self.pool_size,
            account=f"user = {_account_for(host)}" if os.geteuid() == 0 else "",
        )

    def start(self) -> "PgBouncer":
        with (self._folder / "log").open("ab") as log:
            self._process = subprocess.Popen(
                [self._program, str(self.configuration)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        wait_until(lambda: self._is_listening() or not self._is_running, "PgBouncer answers")
        assert self._is_running, self.log
        return self

    def kill(self) -> None:
        """Kill the process without waiting for its clients."""
        if self._process is not None:
            self._process.kill()
            self._process.wait(60)

    @property
    def log(self) -> str:
        return (self._folder / "log").read_text()

    @property
    def database(self) -> dict[str, Any]:
        """Django settings for connecting to the test database through PgBouncer."""
        return {
            **self.direct,
            "HOST": "127.0.0.1",
            "PORT": str(self.port),
            "DISABLE_SERVER_SIDE_CURSORS": True,
            "OPTIONS": {"sslmode": "disable"},
        }

    def connect(self) -> psycopg.Connection[tuple[Any, ...]]:
        """Open another client connection to the same pool."""
        return self._connect(self.database["NAME"], self.database["USER"] or "postgres")

    def count_waiting(self) -> int:
        """Return the number of clients waiting for a server connection."""
        with self._connect("pgbouncer", "admin") as console:
            cursor = console.execute("show pools")
            assert cursor.description
            columns = [column.name for column in cursor.description]
            return sum(dict(zip(columns, row, strict=True))["cl_waiting"] for row in cursor.fetchall())

    def _connect(self, database: str, user: str) -> psycopg.Connection[tuple[Any, ...]]:
        return psycopg.connect(
            host="127.0.0.1", port=self.port, dbname=database, user=user, sslmode="disable", connect_timeout=60,
            autocommit=True, prepare_threshold=None,
        )  # fmt: skip

    @property
    def _is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def _is_listening(self) -> bool:
        try:
            socket.create_connection(("127.0.0.1", self.port), 1).close()
        except OSError:
            return False
        return True


def find_program() -> str:
    """Return the path of pgbouncer. If it isn't installed, skip the test, or fail it if PgBouncer is required."""
    found = shutil.which("pgbouncer", path=f"{os.environ.get('PATH', '')}:/usr/sbin")
    if found is None:
        missing = "no pgbouncer on this machine; install it (apt-get install pgbouncer) to run this test"
        if os.environ.get(REQUIRED):
            pytest.fail(missing)
        pytest.skip(missing)
    return found


def _account_for(host: str) -> str:
    """Pick a user for PgBouncer, which won't run as root. Prefer the owner of the server's socket, who can connect."""
    owner = Path(host).owner() if host.startswith("/") else "root"
    return "nobody" if owner == "root" else owner
