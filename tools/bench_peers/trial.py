"""The measurements. Every system is timed by this code, in a fresh database. Only the fleet has several workers."""

import json
import statistics
import time
import timeit
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from tempfile import NamedTemporaryFile

import psycopg
from redis import Redis

from tools.bench_peers.process import BenchmarkError, Process
from tools.bench_peers.proxy import distant
from tools.bench_peers.report import FLEETS, summarize_last_quarter
from tools.bench_peers.servers import Database, wait_until
from tools.bench_peers.systems import HOME, System

# Awa documents at most one notification per 50 ms, so shorter gaps would add to its latency.
WORKLOAD = {"threads": 10, "concurrency": 100, "wait_seconds": 0.02, "gap_seconds": (0.05, 0.06), "shape": "plain"}
STEADY_LOAD = {"rate": 800, "tick_seconds": 0.01, "argument_bytes": 200, "handler_seconds": 0.001}
BATCH_SIZE = 1000
SINGLE_JOBS = 1000
PICKUP_JOBS = 100
# Drivers prepare a statement after five calls, and PostgreSQL caches its plan after five more.
PICKUP_WARMUP_JOBS = 12
# A distant worker needs this long to finish with the previous job.
DISTANT_GAP_SECONDS = (0.3, 0.32)
DISTANT_JOBS = 40
CHAINS = 20
FLEET = {"threads": 4, "concurrency": 4, "handler_seconds": 0.05}
FLEET_WARMUP_SECONDS = 10
FLEET_SECONDS = 15

type Sample = dict[str, float | list[float]]


@dataclass
class Trial:
    system: System
    database: Database
    redis_socket: str | None = None
    scale: float = 1
    overrides: dict[str, object] = field(default_factory=dict)

    def measure(self, kind: str) -> Sample:
        if kind == "single":
            return {"single": self.enqueue("single", "noop", self.scaled(SINGLE_JOBS))}
        if kind == "pickup":
            latencies = self.pickup(self.scaled(PICKUP_JOBS))
            return {"pickup": statistics.median(latencies), "pickup_samples": latencies}
        if kind in FLEETS:
            trial = replace(self, overrides={**FLEET, "rate": FLEETS[kind][1]})
            return trial.fleet(kind) if self.system.runs_fleet else {}
        if kind == "trips":
            return self.round_trips() if self.system.unfinished else {}
        return self.drain(kind, self.scaled(self.system.jobs[kind])) if kind in self.system.jobs else {}

    def scaled(self, count: int) -> int:
        return max(10, round(count * self.scale))

    def start(self, command: str, kind: str, count: int, **options: object) -> Process:
        config = {
            **WORKLOAD,
            **STEADY_LOAD,
            **options,
            "command": command,
            "kind": kind,
            "count": count,
            "batch_size": min(BATCH_SIZE, count // 2),
            "url": self.database.url,
            "redis_socket": self.redis_socket,
            "home": str(HOME),
            "settings": self.system.settings,
            "job_options": self.system.job_options,
            **self.overrides,
        }
        return Process(*self.system.command, BENCH_CONFIG=json.dumps(config))

    def install(self) -> None:
        self.database.connection.execute("CREATE TABLE bench_account (id bigint PRIMARY KEY, balance integer NOT NULL)")
        with self.start("install", "noop", 0) as process:
            if process.expect("exited"):
                raise process.exit_error()

    def enqueue(self, command: str, kind: str, count: int) -> float:
        with self.start(command, kind, count) as producer:
            rate = producer.expect("enqueued")
            producer.expect("exited")
        return rate

    def is_drained(self, count: int) -> bool:
        if self.system.unfinished is None:
            with Redis(unix_socket_path=self.redis_socket) as redis:
                return not redis.exists("celery", "unacked")
        return self.database.value(f"SELECT NOT EXISTS ({self.system.unfinished.format(count=count)})")

    def drain(self, kind: str, count: int) -> Sample:
        """Time a backlog from the start of the first handler until the last completion is stored."""
        database = self.database
        if kind == "orm":
            database.connection.execute("INSERT INTO bench_account SELECT generate_series(0, %s::int - 1), 0", [count])
        bulk_rate = self.enqueue("bulk", kind, count)
        database.connection.execute("ANALYZE")
        if self.is_drained(count):
            raise BenchmarkError("The enqueued jobs were not found.")
        database.connection.execute("CHECKPOINT")
        lsn = database.value("SELECT pg_current_wal_insert_lsn()")
        with self.start("work", kind, count) as worker:
            start = worker.expect("started")
            # Polling begins after the last handler has started, so that it doesn't slow down the drain.
            worker.expect("ran")
            last_handler = time.time()
            end = wait_until(lambda: self.is_drained(count), "The completions were not stored")
            wal_bytes = database.value("SELECT (pg_current_wal_insert_lsn() - %s)::bigint", lsn)
        if wrong := database.value("SELECT count(*) FROM bench_account WHERE balance <> 1"):
            raise BenchmarkError(f"{wrong} rows were not updated exactly once.")
        sample: Sample = {
            kind: count / (end - start),
            f"{kind}_jobs": count,
            f"{kind}_tail_seconds": end - last_handler,
        }
        if kind == "noop":
            sample["bulk"] = bulk_rate
            if not self.redis_socket:
                sample["wal"] = wal_bytes / count
        return sample

    @contextmanager
    def ready_worker(self, further_jobs: int = 0) -> Iterator[Process]:
        """Start a worker, and run one job to confirm that it has finished starting."""
        with self.start("work", "pickup", 1 + further_jobs) as worker:
            self.enqueue("single", "pickup", 1)
            worker.expect("started")
            yield worker

    def pickup(self, count: int) -> list[float]:
        """Return the milliseconds from each enqueue call to its handler."""
        with self.ready_worker(PICKUP_WARMUP_JOBS + count) as worker:
            self.enqueue("paced", "pickup", PICKUP_WARMUP_JOBS + count)
            return [microseconds / 1000 for microseconds in worker.expect("ran")[-count:]]

    def round_trips(self) -> Sample:
        """Time calls through a slow proxy, as multiples of an empty query through the same proxy."""
        with distant(self.database.connection.info) as url, psycopg.connect(url, autocommit=True) as connection:
            seconds = statistics.median(timeit.repeat(lambda: connection.execute("SELECT"), number=1, repeat=11))

            def trial(shape: str) -> Trial:
                return replace(self, overrides={"url": url, "gap_seconds": DISTANT_GAP_SECONDS, "shape": shape})

            def pickup(shape: str) -> float:
                return statistics.median(trial(shape).pickup(self.scaled(DISTANT_JOBS))) / 1000 / seconds

            sample: Sample = {"trips": pickup("plain")}
            if self.system.package == "django_pgbroker":
                sample["atomic_trips"] = pickup("atomic")
                sample["chain_trips"] = 1 / trial("chain").enqueue("single", "noop", CHAINS) / seconds
        return sample

    def fleet(self, kind: str) -> Sample:
        """Measure what workers and one producer cost the server under a light load. Handlers use no connection."""
        size, rate = FLEETS[kind]
        count = rate * (FLEET_SECONDS + FLEET_WARMUP_SECONDS + 1)
        with NamedTemporaryFile("r") as job_log, ExitStack() as stack:
            workers = []
            for _ in range(size):
                workers.append(stack.enter_context(self.start("work", "open", 0, job_log=job_log.name)))
                time.sleep(0.7)
            time.sleep(15)
            _, idle = self.watch_server()
            with self.start("steady", "open", count) as producer:
                start = producer.expect("started") + FLEET_WARMUP_SECONDS * 1_000_000
                time.sleep(FLEET_WARMUP_SECONDS)
                peak, busy = self.watch_server()
                producer.expect("enqueued")
            wait_until(lambda: self.is_drained(count), "The jobs did not finish")
            for worker in workers:
                worker.check_running()
            waits = [(started - sent) / 1000 for sent, started, _ in map(json.loads, job_log) if sent >= start]
        cpu = {f"{kind}_idle": idle, f"{kind}_busy": busy} if busy else {}
        return {kind: peak, f"{kind}_wait": statistics.median(waits), **cpu}

    def watch_server(self) -> tuple[int, float]:
        """Return the peak number of connections, and their percentage of a core if the server runs on this Linux."""
        query = (
            "SELECT array(SELECT pid FROM pg_stat_activity WHERE datname = current_database()"
            " AND backend_type = 'client backend' AND pid <> pg_backend_pid())"
        )
        nanoseconds: dict[int, int] = {}

        def sample() -> int:
            for pid in (pids := self.database.value(query)):
                with suppress(OSError):
                    if self.database.name.encode() in Path(f"/proc/{pid}/cmdline").read_bytes():
                        nanoseconds[pid] = int(Path(f"/proc/{pid}/schedstat").read_bytes().split()[0])
            return len(pids)

        peak, before, start = sample(), sum(nanoseconds.values()), time.monotonic()
        while time.monotonic() < start + FLEET_SECONDS - 0.5:
            time.sleep(1)
            peak = max(peak, sample())
        return peak, (sum(nanoseconds.values()) - before) / 1e7 / (time.monotonic() - start)

    def open_transaction(self, seconds: int) -> dict[str, float]:
        """Run a steady load while another transaction keeps PostgreSQL from removing dead rows."""
        count = int(STEADY_LOAD["rate"] * seconds)
        with (
            NamedTemporaryFile("r") as job_log,
            self.start("work", "open", 0, job_log=job_log.name) as worker,
            psycopg.connect(self.database.url) as holder,
        ):
            self.enqueue("steady", "open", 1)
            worker.expect("started")
            holder.execute("SELECT txid_current()")
            with self.start("steady", "open", count) as producer:
                start = producer.expect("started")
                time.sleep(seconds)
                producer.expect("enqueued")
            worker.check_running()
            # This fails if the server has ended the transaction.
            holder.execute("SELECT")
            jobs = [json.loads(line) for line in job_log if line.endswith("\n")]
        return summarize_last_quarter(jobs, start, seconds)
