"""Run the trials in interleaved rounds and collect the results."""

import os
import platform
import re
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from importlib import metadata
from pathlib import Path

from tools.bench_peers import servers
from tools.bench_peers.report import FLEETS, Results, Row
from tools.bench_peers.systems import SYSTEMS
from tools.bench_peers.trial import Trial

# An idle backend can take 10 seconds to flush its statistics, which would count start-up as idle work.
IDLE_SETTLE_SECONDS = 12
IDLE_SECONDS = 30
SERVER_SETTINGS = ("fsync", "synchronous_commit", "autovacuum", "shared_buffers")


class Runner:
    def __init__(
        self, server: servers.Database, names: list[str], rounds: int, scale: float, open_seconds: int
    ) -> None:
        self.server = server
        self.rounds = rounds
        self.scale = scale
        self.open_seconds = open_seconds
        self.rows = {
            name: Row(label=SYSTEMS[name].label, rounds=[{} for _ in range(rounds)], errors=[], skipped="")
            for name in names
        }
        self.templates: dict[str, str] = {}
        self.versions = {
            "PostgreSQL": server.value("SHOW server_version"),
            "Python": platform.python_version(),
            "Django": metadata.version("django"),
        }

    def run(self, kinds: list[str]) -> Results:
        machine = f"{processor()}, {os.cpu_count()} cores, {platform.system()}, initial load {os.getloadavg()[0]:.1f}"
        with ExitStack() as stack:
            for name in self.rows:
                with self.recording_errors(name, "setup"):
                    self.install(name, stack)
            for index in range(self.rounds):
                self.run_round(index, [kind for kind in kinds if kind not in {"idle", "open", "fleet"}])
            if "fleet" in kinds:
                self.run_round(0, list(FLEETS))
            if "idle" in kinds:
                self.measure_idle()
            if "open" in kinds:
                self.measure_open_transaction()
        settings = {name: self.server.value(f"SHOW {name}") for name in SERVER_SETTINGS}
        settings |= {"rounds": self.rounds, "scale": self.scale, "open_seconds": self.open_seconds}
        return Results(machine=machine, versions=self.versions, settings=settings, rows=self.rows)

    @contextmanager
    def recording_errors(self, name: str, step: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            message = f"{type(error).__name__}: {error}".strip()
            log(f"{name} failed ({step}). {message}")
            self.rows[name]["errors"].append(f"{step}: {message.splitlines()[-1]}")

    def install(self, name: str, stack: ExitStack) -> None:
        """Create the template database that each of the system's trials copies."""
        system = SYSTEMS[name]
        if missing := system.missing_programs():
            self.rows[name]["skipped"] = f"Install {' and '.join(missing)} to include it."
            return
        log(f"Setting up {name}")
        self.versions[system.package] = system.prepare()
        template = stack.enter_context(self.server.temporary())
        Trial(system, template).install()
        # Otherwise autovacuum would process the template during another system's trial.
        catalogs = "SELECT string_agg(relname, ', ') FROM pg_stat_sys_tables WHERE schemaname = 'pg_catalog'"
        template.connection.execute(f"VACUUM ANALYZE {template.value(catalogs)}")
        template.close()
        self.templates[name] = template.name

    @contextmanager
    def trial(self, name: str) -> Iterator[Trial]:
        system = SYSTEMS[name]
        with (
            self.server.temporary(self.templates[name]) as database,
            nullcontext() if system.unfinished else servers.redis() as socket,
        ):
            yield Trial(system, database, socket, self.scale)

    def run_round(self, index: int, kinds: list[str]) -> None:
        names = list(self.templates)
        first = index % max(1, len(names))
        for kind in kinds:
            for name in names[first:] + names[:first]:
                with self.recording_errors(name, kind), self.trial(name) as trial:
                    if sample := trial.measure(kind):
                        self.rows[name]["rounds"][index].update(sample)
                        log(f"Round {index + 1} of {self.rounds}, {kind}, {name}: {sample[kind]:,.1f}")

    def measure_idle(self) -> None:
        """Count the transactions of all idle workers at the same time, each in its own database."""
        log("Measuring idle workers")
        with ExitStack() as stack:
            workers = {}
            for name in self.templates:
                if SYSTEMS[name].unfinished:
                    with self.recording_errors(name, "idle"):
                        trial = stack.enter_context(self.trial(name))
                        workers[name] = trial.database.name, stack.enter_context(trial.ready_worker())
            time.sleep(IDLE_SETTLE_SECONDS)
            before = self.transactions()
            time.sleep(IDLE_SECONDS)
            after = self.transactions()
            for name, (database, worker) in workers.items():
                with self.recording_errors(name, "idle"):
                    worker.check_running()
                    self.rows[name]["rounds"][0]["idle"] = (after[database] - before[database]) / IDLE_SECONDS

    def measure_open_transaction(self) -> None:
        for name in self.templates:
            if SYSTEMS[name].unfinished:
                with self.recording_errors(name, "open"), self.trial(name) as trial:
                    sample = trial.open_transaction(self.open_seconds)
                    self.rows[name]["rounds"][0].update(sample)
                    log(f"Open transaction, {name}: {sample['open']:,.1f}")

    def transactions(self) -> dict[str, int]:
        query = "SELECT datname, xact_commit + xact_rollback FROM pg_stat_database"
        return dict(self.server.connection.execute(query).fetchall())


def processor() -> str:
    path = Path("/proc/cpuinfo")
    model = re.search(r"model name\s*: (.+)", path.read_text()) if path.exists() else None
    return model[1] if model else platform.machine()


def log(message: str) -> None:
    print(message, file=sys.stderr)
