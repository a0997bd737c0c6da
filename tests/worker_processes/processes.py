"""Run ``manage.py`` processes for a scenario, on the test database or on a separate server."""

import json
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

from django.db import connections

from tests.fixtures.worker_logs import watch
from tests.maintenance.waiting import wait_until

PROJECT = Path(__file__).parent.parent.parent

#: For tests in which no lease may expire.
LONG_LEASE = {"LEASE_SECONDS": 120}

#: Frequent maintenance, and no quarantine, because tests kill these processes on purpose.
QUICK = {
    **LONG_LEASE, "HEARTBEAT_SECONDS": 0.5, "RECLAIM_INTERVAL_SECONDS": 0.2, "POLL_MAX_SECONDS": 0.5,
    "DRAIN_SECONDS": 40, "QUARANTINE_AFTER_DEATHS": None, "QUARANTINE_TYPE_AFTER_DEATHS": None,
}  # fmt: skip

#: For tests that wait for a lease to expire. A live worker keeps it through a stall of a few seconds.
SHORT_LEASE = {"LEASE_SECONDS": 6}


def database_of_this_run() -> dict[str, Any]:
    """Return the test database as a ``DATABASES`` entry for another process."""
    params = connections["default"].get_connection_params()
    return {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": params["dbname"],
        "USER": params.get("user", ""),
        "PASSWORD": params.get("password", ""),
        "HOST": params.get("host", ""),
        "PORT": str(params.get("port", "")),
    }


def _state_of(process_id: int) -> str:
    """Return the process's state letter from /proc. It follows the name, which can contain any character."""
    return Path(f"/proc/{process_id}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()[0]


class ManageProcess:
    """A running ``manage.py`` process whose output is collected line by line.

    Args:
        arguments: The arguments of ``manage.py``.
        settings: Overrides for the ``PGBROKER`` setting.
        database: The ``DATABASES`` entry to use.
        extra_environment: Additional environment variables, such as another settings module.
        program: The interpreter's arguments before ``arguments``.
        stdin: Use ``subprocess.PIPE`` to type into the process.
    """

    def __init__(
        self,
        arguments: tuple[str, ...],
        settings: dict[str, Any],
        database: dict[str, Any],
        extra_environment: dict[str, str] | None = None,
        *,
        program: tuple[str, ...] = ("manage.py",),
        stdin: int = subprocess.DEVNULL,
    ) -> None:
        environment = {key: value for key, value in os.environ.items() if key != "DATABASE_URL"}
        self.process = subprocess.Popen(
            [sys.executable, *program, *arguments],
            cwd=PROJECT,
            env={
                **environment,
                "DJANGO_SETTINGS_MODULE": "tests.worker_processes.settings",
                "SCENARIO_DATABASE": json.dumps(database),
                "SCENARIO_PGBROKER": json.dumps({**QUICK, **settings}),
                **(extra_environment or {}),
            },
            stdin=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        self.lines: list[str] = []
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()
        watch(lambda: self.output, lambda: self.is_alive)

    def _read(self) -> None:
        assert self.process.stdout is not None
        self.lines += []
        for line in self.process.stdout:
            self.lines.append(line.rstrip("\n"))

    @property
    def pid(self) -> int:
        return self.process.pid

    @property
    def output(self) -> str:
        return "\n".join(self.lines)

    @property
    def is_alive(self) -> bool:
        return self.process.poll() is None

    def has_logged(self, text: str) -> bool:
        return text in self.output

    def wait_until_ready(self, workers: int = 1) -> "ManageProcess":
        """Wait until the worker, or this many workers under a supervisor, have registered."""
        wait_until(
            lambda: self.output.count("worker.started") >= workers or not self.is_alive, "the workers start", seconds=60
        )
        assert self.is_alive, self.output
        return self

    def send(self, number: signal.Signals) -> None:
        self.process.send_signal(number)

    def send_again(self, number: signal.Signals) -> None:
        """Repeat a signal until the process exits, because an early repeat counts as the same signal."""
        wait_until(lambda: self.send(number) or self.process.poll() is not None, "it exits")

    def freeze(self) -> None:
        """Stop the process between two poll cycles, so that no statement is in flight and it claims nothing more."""
        wait_until(self._is_frozen_at_rest, "it stops between poll cycles")

    def _is_frozen_at_rest(self) -> bool:
        self.send(signal.SIGSTOP)
        wait_until(lambda: _state_of(self.pid) == "T", "it is stopped")
        with connections["default"].cursor() as cursor:
            cursor.execute(
                # Also stay clear of a heartbeat: a worker frozen during one counts it as failed, and exits.
                "select count(*) from pg_stat_activity where application_name like %s and (state <> 'idle'"
                " or now() - (select max(heartbeat_at) from pgbroker.worker where process_id = %s)"
                " not between '0.15 s' and '0.3 s')",
                [f"pgbroker %:{self.pid}", self.pid],
            )
            is_at_rest = cursor.fetchone() == (0,)
        if not is_at_rest:
            self.send(signal.SIGCONT)
        return is_at_rest

    @property
    def has_closed_output(self) -> bool:
        """Whether the process and all of its descendants have exited."""
        return not self._reader.is_alive()

    def wait(self, seconds: float = 60) -> int:
        """Wait for the process to exit, and return its exit status."""
        status = self.process.wait(seconds)
        self._reader.join(5)
        return status

    def kill(self) -> None:
        if self.is_alive:
            self.process.kill()
        self.process.wait(60)
        self._reader.join(5)
