"""Run Pgpool-II in front of the test server and a streaming standby, which gets every read that Pgpool can move."""

import os
import shutil
import signal
import subprocess
from contextlib import suppress

import psycopg
import pytest

from example_project.embedded import server
from tests.maintenance.waiting import wait_until
from tests.operations_guides.deployment import Server
from tests.ports import reserved_port
from tests.row_level_security.roles import run_sql
from tests.worker_processes.processes import database_of_this_run

_CONFIGURATION = """
backend_clustering_mode = 'streaming_replication'
listen_addresses = '127.0.0.1'
port = {port}
pcp_listen_addresses = ''
socket_dir = '{sockets}'
unix_socket_directories = '{sockets}'
pcp_socket_dir = '{sockets}'
wd_ipc_socket_dir = '{sockets}'
pid_file_name = '{folder}/pgpool.pid'
logdir = '{folder}'
pool_passwd = ''
sr_check_user = '{user}'
max_pool = 2
backend_hostname0 = '{primary}'
backend_port0 = {server_port}
backend_weight0 = 0
backend_hostname1 = '{sockets}'
backend_port1 = {server_port}
backend_weight1 = 1
{options}
"""


class Pgpool:
    """``address`` has the settings that lead through it. Everything stops when ``cleanup`` closes."""

    def __init__(self, folder, binaries, cleanup, options=""):
        program = shutil.which("pgpool", path=f"{os.environ.get('PATH', '')}:/usr/sbin")
        if program is None:
            pytest.skip("no pgpool on this machine; install it (apt-get install pgpool2) to run this test")
        self._direct = database_of_this_run()
        self._standby = standby = Server(binaries, cleanup)
        standby.prepare_empty()
        standby.shell(f'pg_basebackup -h {self._direct["HOST"]} -D "$PGDATA" -R -c fast --no-sync')
        standby.start()

        port = cleanup.enter_context(reserved_port())
        # Pgpool-II 4.3 ends the connection when psycopg describes a server-side cursor.
        self.address = {"HOST": "127.0.0.1", "PORT": str(port), "DISABLE_SERVER_SIDE_CURSORS": True}
        self.database = self._direct | self.address
        (configuration := folder / "pgpool.conf").write_text(
            _CONFIGURATION.format(
                options=options,
                port=port, folder=folder, sockets=standby.host, primary=self._direct["HOST"], server_port=server.PORT,
                user=server.SUPERUSER,
            )
        )  # fmt: skip
        self._log = folder / "pgpool.log"
        with self._log.open("wb") as log:
            self._process = subprocess.Popen(
                [program, "-n", "-f", configuration], stdout=log, stderr=log, start_new_session=True
            )
        cleanup.callback(self._stop)
        wait_until(self._answers, "Pgpool-II answers")

    def on_standby(self, query):
        return self._run(self._standby.host, server.PORT, query)

    def wait_for_standby(self):
        [(position,)] = run_sql("select pg_current_wal_flush_lsn()::text")
        wait_until(lambda: self.on_standby(f"select pg_last_wal_replay_lsn() >= '{position}'"), "it has caught up")

    def _run(self, host, port, query):
        with psycopg.connect(host=host, port=port, user=server.SUPERUSER, dbname=self._direct["NAME"]) as client:
            return client.execute(query).fetchone()[0]

    def _answers(self):
        assert self._process.poll() is None, self._log.read_text()
        with suppress(psycopg.OperationalError):
            return self._run(self.address["HOST"], self.address["PORT"], "select 1")

    def _stop(self):
        self._process.send_signal(signal.SIGINT)  # A kill would leave its shared memory behind.
        self._process.wait(60)
        print(f"--- Pgpool-II\n{self._log.read_text()}")  # noqa: T201 - shown by pytest where a test fails
