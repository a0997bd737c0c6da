"""``manage.py pgbroker_bench``: run a benchmark and compare it with a baseline from the same run."""

import json
import sys
from argparse import SUPPRESS, ArgumentParser, ArgumentTypeError
from collections.abc import Callable
from dataclasses import asdict, replace
from typing import Any, NamedTuple

import psycopg
from django.core.management.base import CommandError
from django.db import Error, connections

from django_pgbroker.conf import current_database
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.formatting import counted
from django_pgbroker.management.base import PrintableCommand
from django_pgbroker.management.errors import INTERRUPTED
from django_pgbroker.operations.schedules.tick_transaction import MAX_PLAIN_OCCURRENCES
from example_project.bench.backlog import BATCH, measure_backlog
from example_project.bench.baselines import baseline_statements
from example_project.bench.churn import measure_churn
from example_project.bench.drain import HANDLERS, measure_workers
from example_project.bench.enqueue import measure_enqueue
from example_project.bench.idle import measure_idle
from example_project.bench.interrupts import sigterm_interrupts
from example_project.bench.isolation import BACKLOGS, measure_isolation
from example_project.bench.latency import measure_latency
from example_project.bench.long_transaction import measure_long_transaction
from example_project.bench.report import Report, read_environment
from example_project.bench.schedules import measure_schedules
from example_project.bench.scratch import scratch_database
from example_project.bench.worker_process import STEADY_OPTIONS
from example_project.bench.workflow import SHAPES, measure_workflow

_DAY_SECONDS = 86_400


class Option(NamedTuple):
    """A numeric option and its allowed range."""

    default: float
    low: float
    high: float
    help: str


class Benchmark(NamedTuple):
    """A benchmark's help text, options and function."""

    help: str
    example: str
    options: dict[str, Option]
    run: Callable[..., Report]


_JOBS = Option(20_000, 100, 10_000_000, "Use this many jobs per run.")
_RUNS = Option(3, 1, 100, "Repeat the comparison this many times and report the medians.")


BENCHMARKS = {
    "enqueue": Benchmark(
        "Measure enqueueing against the equivalent raw SQL.",
        "--jobs 20000 --runs 5",
        {"jobs": _JOBS, "runs": _RUNS, "batch": Option(100, 1, 100_000, "Commit after this many jobs.")},
        measure_enqueue,
    ),
    "drain": Benchmark(
        "Measure how fast a worker empties a full queue, compared with raw SQL.",
        "--jobs 20000 --processes 4 --json",
        {
            "jobs": _JOBS,
            "runs": _RUNS,
            "concurrency": Option(10, 1, 1_000, "Run this many jobs at once in each worker."),
            "processes": Option(
                1,
                1,
                50,
                "Run this many worker processes. Multiple processes are compared with one process instead of raw SQL.",
            ),
        },
        measure_workers,
    ),
    "latency": Benchmark(
        "Measure the time from committing an enqueue to the start of its handler in an idle worker.",
        "--jobs 200 --gap-seconds 1",
        {
            "jobs": Option(200, 1, 100_000, "Enqueue this many jobs, one at a time."),
            "gap_seconds": Option(
                0.07, 0, 600, "Enqueue a job this often on average. Intervals vary from 2/7 to 12/7 of this value."
            ),
        },
        measure_latency,
    ),
    "backlog": Benchmark(
        f"Measure the time and heap fetches of claiming {BATCH} jobs from a large queue and from a small queue.",
        "--pending 10000000 --claims 300",
        {
            "pending": Option(1_000_000, BATCH, 100_000_000, "Put this many jobs in the large queue."),
            "small_pending": Option(10_000, BATCH, 100_000_000, "Put this many jobs in the small queue."),
            "claims": Option(300, 1, 100_000, "Claim from each queue this many times."),
        },
        measure_backlog,
    ),
    "churn": Benchmark(
        "Measure table size, index size and claim time under sustained load.",
        "--seconds 600 --old-snapshot-seconds 60",
        {
            "seconds": Option(600.0, 4, _DAY_SECONDS, "Run for this many seconds."),
            "old_snapshot_seconds": Option(
                0.0, 0, _DAY_SECONDS // 2, "Hold a snapshot open for this many seconds in the middle of the run."
            ),
        },
        measure_churn,
    ),
    "long-transaction": Benchmark(
        "Measure whether a worker keeps up with a steady load while another connection holds a transaction open.",
        "--shape fair --seconds 600",
        {
            "seconds": Option(120.0, 1, _DAY_SECONDS, "Hold the transaction open for this many seconds."),
            "rate": Option(800, 100, 100_000, "Enqueue this many jobs per second."),
        },
        measure_long_transaction,
    ),
    "workflow": Benchmark(
        "Measure no-op jobs with dependencies or in a run group against independent jobs.",
        "--shape group --jobs 100000 --processes 4",
        {
            "jobs": _JOBS,
            "runs": _RUNS,
            "concurrency": Option(10, 1, 1_000, "Run this many jobs at once in each worker."),
            "processes": Option(1, 1, 50, "Run this many worker processes."),
        },
        measure_workflow,
    ),
    "isolation": Benchmark(
        "Measure how long jobs wait beside a backlog of other jobs, compared with the same jobs without it.",
        "--shape full-key --pending 100000",
        {
            "pending": Option(1_000_000, 100, 100_000_000, "Put this many jobs in the backlog."),
            "jobs": Option(1_000, 1, 100_000, "Measure this many jobs per run, about 100 per second."),
            "runs": _RUNS,
        },
        measure_isolation,
    ),
    "schedules": Benchmark(
        "Measure a scheduler tick against raw SQL, the calculation of next run times, and an idle tick.",
        "--schedules 1000 --planned 10000",
        {
            "schedules": Option(1_000, 1, MAX_PLAIN_OCCURRENCES, "Make this many schedules due at once."),
            "planned": Option(10_000, 1, 1_000_000, "Calculate the next run time for this many schedules."),
            "runs": _RUNS,
        },
        measure_schedules,
    ),
    "idle": Benchmark(
        "Measure the memory, CPU time and transactions of an idle worker (Linux only).",
        "--seconds 60",
        {"seconds": Option(60.0, 1, _DAY_SECONDS, "Run for this many seconds.")},
        measure_idle,
    ),
}


class Command(PrintableCommand):
    """Runs a benchmark in a temporary database on the project's server."""

    help = (
        "Run a benchmark in a temporary database and compare the result with a baseline from the same run. Example: "
        "manage.py pgbroker_bench drain --jobs 20000 --json. For the options of a benchmark, run manage.py "
        "pgbroker_bench drain --help."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        """Add a subcommand for each benchmark."""
        subparsers = parser.add_subparsers(dest="what", required=True, title="benchmarks", metavar="BENCHMARK")
        for what, benchmark in BENCHMARKS.items():
            example = f"Example: manage.py pgbroker_bench {what} {benchmark.example}"
            subparser = subparsers.add_parser(what, help=benchmark.help, description=f"{benchmark.help} {example}")
            for name, option in benchmark.options.items():
                subparser.add_argument(
                    f"--{name.replace('_', '-')}",
                    type=_number(option),
                    default=option.default,
                    help=f"{option.help} Defaults to {option.default:,.10g}.",
                )
            for common in ("--settings", "--pythonpath"):
                # Django has already read these options, but they are also allowed after the benchmark's name.
                subparser.add_argument(common, default=SUPPRESS, help=SUPPRESS)
            subparser.add_argument(
                "--json", action="store_true", help="Print one JSON object. Progress goes to stderr."
            )
            subparser.add_argument(
                "--database", help="Use the server of this database alias. Defaults to PGBROKER['DATABASE']."
            )
            if what == "enqueue":
                subparser.add_argument("--many", action="store_true", help="Enqueue each batch with enqueue_many().")
                subparser.add_argument("--unique", action="store_true", help="Compare unique jobs with plain jobs.")
            if what == "drain":
                subparser.add_argument("--explain", action="store_true", help="Print the baseline SQL first.")
                subparser.add_argument(
                    "--handler",
                    choices=HANDLERS,
                    default="noop",
                    help="Choose what the jobs do. noop (the default), async, process and middleware do nothing "
                    "in a thread, on the event loop, in a child process or inside all built-in middleware. "
                    "orm reads and writes a row; atomic does so in a transactional job. failing makes one "
                    "job in ten fail once. tripped adds as many jobs behind an open circuit breaker. keyed has a "
                    "concurrency limit with 1,000 keys. fair and fair-single use a fair queue with 1,000 tenants or "
                    "one tenant. unused-limits puts limits on another job type.",
                )
            if what == "workflow":
                subparser.add_argument(
                    "--shape",
                    choices=list(SHAPES),
                    default="chains",
                    help="Choose the workflow: chains of ten jobs, one group, one group with a dependent job, "
                    "an equal number of extra jobs that stay blocked, or a tenth of the jobs in one chain or one "
                    "sequence. Defaults to chains.",
                )
            if what == "isolation":
                subparser.add_argument(
                    "--shape",
                    choices=BACKLOGS,
                    default="tenant",
                    help="Choose the backlog: one tenant's jobs in a fair queue (the default), jobs that were just "
                    "enqueued behind a full concurrency key, or the same jobs once they are parked.",
                )
            if what == "long-transaction":
                subparser.add_argument(
                    "--shape",
                    choices=list(STEADY_OPTIONS),
                    default="plain",
                    help="Choose the jobs: plain (the default), with a concurrency limit for 200 keys or for one, in "
                    "a fair queue with 17 tenants, in 200 sequences, with a rate limit, unique, or with one failure "
                    "in ten attempts.",
                )
            if what == "latency":
                subparser.add_argument(
                    "--no-listen", action="store_false", dest="listens", help="Use polling only, without LISTEN/NOTIFY."
                )

    def handle(self, *, what: str, **options: Any) -> None:
        alias = options["database"] or current_database()
        values = {
            name: options[name]
            for name in (*BENCHMARKS[what].options, "handler", "listens", "many", "shape", "unique")
            if name in options
        }
        _check(what, values, alias, explain=options.get("explain", False))
        if options.get("explain"):
            for name, text in baseline_statements().items():
                self.stdout.write(f"-- {name}\n{text};\n")
        output = self.stderr if options["json"] else self.stdout

        def write_progress(line: str) -> None:
            output.write(line)
            output.flush()

        write_progress(f"{what}: creating a temporary database, which takes a few seconds")
        try:
            with sigterm_interrupts(), scratch_database(alias) as gateway:
                report = BENCHMARKS[what].run(gateway, **values, log=write_progress)
                report = replace(report, **read_environment(gateway))
        except PgbrokerError as error:
            raise CommandError(str(error)) from error
        except (Error, psycopg.Error) as error:
            raise CommandError(f"Cannot use the database: {error}".strip()) from error
        except KeyboardInterrupt:
            write_progress("Interrupted. The temporary database was dropped.")
            sys.exit(INTERRUPTED)
        if options["json"]:
            self.stdout.write(json.dumps({"measurement": what, **asdict(report)}))
            return
        self.stdout.write(
            f"{what}: {report.summary()}; PostgreSQL {report.server_version}, {counted(report.cpus, 'CPU')}"
        )


def _number(option: Option) -> Callable[[str], float]:
    """Return a parser for a number in the option's range. It requires an integer if the default is one."""
    kind = float if isinstance(option.default, float) else int

    def read(text: str) -> float:
        try:
            value = kind(text)
        except ValueError:
            raise ArgumentTypeError(f"Expected {'an integer' if kind is int else 'a number'}, got {text!r}.") from None
        if not option.low <= value <= option.high:
            raise ArgumentTypeError(f"Expected a value between {option.low:,} and {option.high:,}, got {text}.")
        return value

    return read


def _check(what: str, values: dict[str, Any], alias: str, *, explain: bool) -> None:
    """Validate the database and the combination of options."""
    if alias not in connections:
        raise CommandError(f"Unknown database alias {alias!r}. Choose one of: {', '.join(connections)}.")
    if connections[alias].vendor != "postgresql":
        raise CommandError(f"Database {alias!r} is not PostgreSQL. Choose another with --database.")
    if explain and (values["handler"] != "noop" or values["processes"] > 1):
        raise CommandError("--explain requires --handler noop and --processes 1.")
    if what == "churn" and values["old_snapshot_seconds"] > values["seconds"] / 2:
        raise CommandError(
            "--old-snapshot-seconds must be at most half of --seconds. The rest of the run is the baseline."
        )
