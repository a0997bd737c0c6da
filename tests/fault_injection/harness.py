"""The harness that runs a drill's processes on one database and checks the history of all jobs at the end."""

import signal
from typing import Any

import psycopg

from tests.fault_injection import crash_points
from tests.fault_injection.history import find_faults, find_unlogged_rejections
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import SHORT_LEASE, ManageProcess

TABLES = """
create table if not exists effect (
    id bigint generated always as identity primary key, at timestamptz not null default clock_timestamp(),
    job_id bigint not null, lease_token bigint not null, process_id int not null, what text not null
);
create index if not exists effect_claim on effect (job_id, lease_token);
create table if not exists gate (name text primary key);
"""

_SETTINGS = {"DJANGO_SETTINGS_MODULE": "tests.fault_injection.settings"}

_UNFINISHED = "select count(*) from pgbroker.job"


class DrillHarness:
    """Workers, producers and reapers on one database.

    Args:
        database: The ``DATABASES`` entry of a migrated database.
        settings: Overrides for the ``PGBROKER`` setting in every process.
    """

    def __init__(self, database: dict[str, Any], settings: dict[str, Any] | None = None) -> None:
        self.database = database
        self.settings = settings or {}
        self.processes: list[ManageProcess] = []
        self.job_ids: list[int] = []
        self._reader = self.connect()
        self.run(TABLES)

    # Processes

    def start(self, *arguments: str, crash: str = "", database: dict[str, Any] | None = None) -> ManageProcess:
        """Start a ``manage.py`` command without waiting for it.

        Args:
            arguments: The command and its options.
            crash: A point from ``crash_points`` and the visit at which to crash, such as ``judged:3``.
            database: Another route to the same database, such as a proxy.
        """
        more = {**_SETTINGS, crash_points.VARIABLE: crash}
        process = ManageProcess(arguments, SHORT_LEASE | self.settings, database or self.database, more)
        self.processes.append(process)
        return process

    def start_worker(self, *arguments: str, crash: str = "", **options: Any) -> ManageProcess:
        return self.start("pgbroker_worker", *arguments, crash=crash, **options)

    def end(self) -> None:
        """Kill any remaining processes."""
        for process in self.processes:
            process.kill()
        self._reader.close()

    # Database

    def connect(self) -> psycopg.Connection[Any]:
        names = {"HOST": "host", "PORT": "port", "USER": "user", "PASSWORD": "password", "NAME": "dbname"}
        params = {names[key]: value for key, value in self.database.items() if key in names and value}
        return psycopg.connect(**params, autocommit=True)

    def run(self, text: str, *params: Any) -> None:
        with self.connect() as connection:
            connection.execute(text, params or None)

    def one(self, text: str, *params: Any) -> Any:
        """Return the first column of the first row, or None."""
        try:
            row = self._reader.execute(text, params or None).fetchone()
        except psycopg.OperationalError:
            # A drill stopped the server on purpose.
            self._reader = self.connect()
            row = self._reader.execute(text, params or None).fetchone()
        return row[0] if row else None

    def count(self, what: str) -> int:
        """Return how many times handlers recorded this effect."""
        return int(self.one("select count(*) from effect where what = %s", what))

    # Final checks

    def finish(self, seconds: float = 60) -> None:
        """Wait until no job is left, then stop the remaining workers with SIGTERM."""
        wait_until(lambda: not self.one(_UNFINISHED), "every job is finished", seconds)
        workers = [process for process in self.processes if process.is_alive]
        for worker in workers:
            worker.send(signal.SIGTERM)
        for worker in workers:
            assert worker.wait(30) == 0, worker.output

    def check(self) -> None:
        """Fail if the tables or the logs show a violated invariant."""
        survivors = [process for process in self.processes if process.process.poll() == 0]
        with self.connect() as connection:
            faults = find_faults(connection, self.job_ids) + find_unlogged_rejections(connection, survivors)
        assert not faults, "\n".join(faults)

    def show(self) -> None:
        """Print the output of all processes, which pytest shows if the test fails."""
        for process in self.processes:
            if process.output:
                print(f"--- {process.pid}: {process.process.poll()}\n{process.output[-6000:]}")  # noqa: T201
