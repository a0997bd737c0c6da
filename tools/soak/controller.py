"""Run the phases of a soak, inject the faults and take the samples."""

import json
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from multiprocessing.sharedctypes import RawValue
from pathlib import Path

from django.db import connection

from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.gateway import Gateway
from example_project.bench.interrupts import no_interrupts
from example_project.bench.report import BenchError
from example_project.bench.resource_usage import resident_mb
from example_project.bench.scratch import open_bench_gateway
from tools.soak import database, retention
from tools.soak.child import Child
from tools.soak.ledger import Ledger
from tools.soak.plan import PHASES, Plan
from tools.soak.producer import Counters, produce
from tools.soak.report import Results, claim_percentiles, describe_sample
from tools.soak.worker import run_worker

_WORKERS = ("steady", "killed")
_START_SECONDS = 120
_DRAIN_SECONDS = 300


class Controller:
    """Fills in ``results`` as it goes. Once the load has started, errors are recorded and the run continues."""

    def __init__(self, plan: Plan, folder: Path, results: Results) -> None:
        self._plan, self._folder, self._results = plan, folder, results
        self._counters = RawValue(Counters)
        self._ledger = Ledger()
        self._children: dict[str, Child] = {}
        self._open_gateway: Gateway | None = None
        self._claims_path = folder / "claims.txt"
        self._claims_path.touch()
        self._claims_offset = 0
        self._peak_rss = dict.fromkeys(_WORKERS, 0.0)
        self._started = time.monotonic()

    def run(self) -> None:
        with self._recording_errors():
            try:
                self._start()
                for phase, minute in PHASES.items():
                    self._run_phase(phase, self._plan.scale(minute * 60))
                self._drain()
            except KeyboardInterrupt:
                self._results.errors.append("Interrupted.")
        with no_interrupts(), self._recording_errors():
            self._stop()
            self._ledger.read_remainder(self._gateway)
            balance = self._ledger.balance(self._counters.enqueued)
            self._results.jobs = {**balance, "failed_enqueues": self._counters.failed}
            self._gateway.connection.close()

    @property
    def _gateway(self) -> Gateway:
        if self._open_gateway is None or self._open_gateway.connection.closed:
            self._open_gateway = open_gateway("default", "bench", statement_timeout="120s", lock_timeout="0")
        return self._open_gateway

    @property
    def _seconds(self) -> float:
        return time.monotonic() - self._started

    @contextmanager
    def _recording_errors(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            self._results.errors.append(f"At {self._seconds:.0f} s: {type(error).__name__}: {error}")
            _progress(traceback.format_exc())

    def _start(self) -> None:
        """Fill the backlog in one burst, then start the workers and the clock."""
        counters = self._counters
        counters.limit = self._plan.backlog
        self._spawn("producer", partial(produce, counters, self._plan.rate))
        self._wait_for("the burst", lambda: counters.enqueued >= counters.limit)
        self._results.burst_enqueues_per_second = round(counters.enqueued / counters.busy_seconds)
        _progress(f"Burst: {counters.enqueued:,} jobs at {self._results.burst_enqueues_per_second:,} enqueues/s")
        retention.create_short_partitions(self._gateway, self._plan)
        for name in _WORKERS:
            self._spawn(name, partial(run_worker, self._plan, self._claims_path))
        self._wait_for("the first claim", lambda: self._claims_path.stat().st_size > 0)
        self._started = time.monotonic()
        self._sample("start")

    def _spawn(self, name: str, target: Callable[[], None]) -> None:
        config = self._plan.settings({**connection.settings_dict, "ENGINE": "django.db.backends.postgresql"})
        self._children[name] = Child(target, config, self._folder / f"{name}.log")

    def _wait_for(self, event: str, has_happened: Callable[[], bool]) -> None:
        deadline = self._seconds + _START_SECONDS
        while not has_happened():
            if self._seconds > deadline or not all(each.process.is_alive() for each in self._children.values()):
                raise BenchError(f"Gave up waiting for {event}. See the logs in {self._folder}.")
            time.sleep(0.1)

    def _run_phase(self, phase: str, end: float) -> None:
        with self._recording_errors(), ExitStack() as stack:
            if phase == "during":
                reader = stack.enter_context(open_bench_gateway("default").connection)
                reader.execute("begin isolation level repeatable read")
                reader.execute("select count(*) from pgbroker.queue")
            start = self._seconds
            samples = max(round((end - start) / min(self._plan.scale(30, minimum=5), 30)), 1)
            for number in range(1, samples + 1):
                self._run_until(start + (end - start) * number / samples)
                with self._recording_errors():
                    self._sample(phase)

    def _run_until(self, end: float) -> None:
        while self._seconds < end:
            for step in (self._refill, self._supervise, self._kill_if_due, self._expire_history):
                with self._recording_errors():
                    step()
            time.sleep(min(max(end - self._seconds, 0), 1))

    def _refill(self) -> None:
        self._counters.limit = sum(database.count_finished(self._gateway)) + self._plan.backlog

    def _supervise(self) -> None:
        for name in _WORKERS:
            self._peak_rss[name] = max(self._peak_rss[name], resident_mb(self._children[name].process.pid or 0) or 0)
        for name, child in self._children.items():
            if (status := child.process.exitcode) is not None:
                child.restart()
                raise BenchError(f"Restarted the {name} process, which exited with status {status}. See {name}.log.")

    def _kill_if_due(self) -> None:
        if self._seconds >= (self._results.kills + 1) * self._plan.kill_seconds:
            self._results.kills += 1
            self._children["killed"].restart()

    def _expire_history(self) -> None:
        for partition in retention.find_due_partitions(self._gateway, self._plan):
            with no_interrupts():  # A partly counted partition would be counted again.
                self._ledger.read_partition(self._gateway, partition)
            retention.expire(self._gateway, partition)

    def _read_claims(self) -> list[float]:
        with self._claims_path.open("rb") as file:
            file.seek(self._claims_offset)
            whole_lines = file.read().rpartition(b"\n")[0]
        self._claims_offset += len(whole_lines)
        return [float(line) for line in whole_lines.split()]

    def _sample(self, phase: str) -> None:
        claims, samples = self._read_claims(), self._results.samples
        self._results.claims.setdefault(phase, []).extend(claims)
        sample = {
            "phase": phase,
            "seconds": self._seconds,
            "enqueued": self._counters.enqueued,
            "completed": database.count_finished(self._gateway)[0],
            "kills": self._results.kills,
            "dropped_partitions": self._ledger.count_dropped(self._gateway),
            **claim_percentiles(claims),
            **{f"{name}_worker_rss_mb": peak for name, peak in self._peak_rss.items()},
            **database.read_storage(self._gateway),
        }
        self._peak_rss = dict.fromkeys(_WORKERS, 0.0)
        if samples:
            _progress(describe_sample(samples[-1], sample))
        samples.append(sample)
        with (self._folder / "samples.jsonl").open("a") as file:
            print(json.dumps(sample), file=file)

    def _drain(self) -> None:
        self._stop_producer()
        start = report_at = self._seconds
        while (live := database.count_live(self._gateway)) and self._seconds < start + _DRAIN_SECONDS:
            if self._seconds >= report_at:
                _progress(f"Draining: {live:,} left")
                report_at += 30
            with self._recording_errors():
                self._supervise()
            time.sleep(1)
        self._results.drain_seconds = round(self._seconds - start)

    def _stop_producer(self) -> None:
        self._counters.should_stop = True
        if producer := self._children.get("producer"):
            producer.kill(after_seconds=60)
            del self._children["producer"]

    def _stop(self) -> None:
        self._stop_producer()
        for child in self._children.values():
            child.process.terminate()
        for child in self._children.values():
            child.kill(after_seconds=40)


def _progress(line: str) -> None:
    with suppress(OSError):  # A closed pipe must not end the run.
        print(line, flush=True)
