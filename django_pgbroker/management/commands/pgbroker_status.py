"""``manage.py pgbroker_status``: show the status of queues, workers and schedules, once or as a live dashboard."""

import json
from argparse import ArgumentTypeError, Namespace
from collections.abc import Iterable, Sequence
from dataclasses import asdict
from typing import Any

from django.core.management.base import CommandError, CommandParser
from django.db import DatabaseError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.formatting import counted, describe_age, describe_seconds, short_class_name
from django_pgbroker.domain.text import make_printable
from django_pgbroker.domain.worker_status import WorkerStatus, describe_queues
from django_pgbroker.management.base import DatabaseCommand, add_database_option
from django_pgbroker.management.errors import describe_database_error
from django_pgbroker.management.output.text import align_columns, format_time
from django_pgbroker.operations.broker_queues import find_broker_queue
from django_pgbroker.operations.queries.activity import Latency, read_latencies
from django_pgbroker.operations.queries.overview import (
    STALE_AFTER_SECONDS,
    UNKNOWN_TYPES_BATCH,
    Overview,
    QueueOverview,
    describe_count,
    read_overview,
    served_queue_names,
)
from django_pgbroker.operations.queries.problem_list import Problem, read_problems
from django_pgbroker.operations.queries.problems import (
    NewDeadLetterSummary,
    describe_new_dead_letters,
    list_new_dead_letters,
    list_unserved_queues,
)
from django_pgbroker.operations.schedules.health import ScheduleHealth, read_schedule_health
from django_pgbroker.operations.schedules.overview import LATE_AFTER

#: The default refresh interval of ``--watch``.
_WATCH_SECONDS = 2.0

#: The number of errors that the text output lists.
_SHOWN_ERRORS = 10

JSON_HELP = """
--json prints one object. Durations are in seconds, unknown values are null,
and a count of 100001 means more than 100,000.
  problems            What the dashboard lists under Problems: kind, summary,
                      and the command for the next step.
  queues              Queues, longest wait first: name, oldest_pending_seconds,
                      pending, running, scheduled, parked, blocked,
                      sampled_seconds_ago, is_stale, is_paused, paused_at,
                      paused_by, pause_reason, resume_at, ageing_seconds.
  latency_objectives  By queue name: objective_seconds, burn_rate_5m and
                      burn_rate_1h. Above 1, the objective is missed.
  workers             Workers: id, name, presence (alive, draining or lost),
                      heartbeat_seconds_ago, queues, concurrency, running,
                      hostname, process_id, version, started_seconds_ago,
                      ordered_concurrency, paused_queues.
  unknown_types       Job types that no live worker handles: name, waiting
                      (counted among the first jobs of each queue).
  unserved_queues     Unpaused queues with due jobs and no live worker: name,
                      waiting (counted up to 1,000), wait_seconds, job_types.
  new_dead_letters    Dead letters of the last 24 hours, except muted errors,
                      among the 10,000 highest IDs: fingerprint, error_class,
                      job_type, count.
  tripped_breakers    Names of open and half-open circuit breakers.
  quarantined_types   Names of quarantined job types.
  quarantined_errors  Fingerprints of quarantined errors (up to 100).
  schedules           standings (the number of removed, disabled, failing,
                      late, ended and enabled schedules, each counted once),
                      late_seconds (of the most overdue schedule), the totals
                      made, missed, skipped, conflicts and failures, and
                      punctuality (count, median_seconds, p95_seconds and
                      longest_seconds of the delay in creating up to 1,000
                      occurrences in the last hour).

In text output, columns are separated by two or more spaces (awk -F '  +').
The exit status is 0 whenever the database can be queried.
"""


class Command(DatabaseCommand):
    needs_all_job_types = False
    help = "Show the current problems, and the status of queues, workers and schedules."
    epilog = JSON_HELP

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("--json", action="store_true", help="Print one JSON object instead of text.")
        parser.add_argument(
            "--watch",
            nargs="?",
            type=_read_interval,
            const=_WATCH_SECONDS,
            metavar="SECONDS",
            help=f"Show a live dashboard that refreshes every SECONDS (default: {_WATCH_SECONDS:g}) until you "
            "press Ctrl-C.",
        )
        add_database_option(parser)

    def choose_databases(self, options: Namespace) -> Sequence[str]:
        return get_settings().databases if options.watch is None else super().choose_databases(options)

    def handle_database(self, *args: Any, **options: Any) -> None:
        database = options["database"]
        try:
            if options["watch"] is not None:
                self._watch(database, options["watch"], as_json=options["json"])
                return
            overview, schedules = read_overview(database), read_schedule_health(database)
            latencies, problems = read_latencies(database), read_problems(database, UNKNOWN_TYPES_BATCH)
            unserved, dead_letters = list_unserved_queues(database), list_new_dead_letters(database)
        except ConfigurationError as error:
            raise CommandError(str(error)) from error
        except DatabaseError as error:
            raise CommandError(describe_database_error(database, error)) from error
        if options["json"]:
            objectives = {name: asdict(each) for name, each in latencies.items()}
            status = _as_json(overview) | {"schedules": asdict(schedules), "latency_objectives": objectives}
            status["problems"] = [each.as_json() for each in problems]
            status["unserved_queues"] = [asdict(each) for each in unserved]
            status["new_dead_letters"] = [asdict(each) for each in dead_letters]
            self.stdout.write(json.dumps(status, indent=2, default=str))
        else:
            lines = _as_lines(overview) + _dead_letter_lines(dead_letters) + _latency_lines(latencies)
            self.stdout.write("\n".join(lines + _schedule_lines(schedules) + _problem_lines(problems)))

    def _watch(self, database: str, seconds: float, *, as_json: bool) -> None:
        if as_json or not self.stdout.isatty():
            raise CommandError(
                "--watch requires a terminal and cannot be combined with --json. In scripts, use --json alone."
            )
        from rich.console import Console  # noqa: PLC0415

        from django_pgbroker.management.output.status_board import StatusBoard  # noqa: PLC0415

        StatusBoard(database, seconds, Console()).run()


def _read_interval(text: str) -> float:
    try:
        seconds = float(text)
    except ValueError:
        seconds = 0.0
    if not 0.2 <= seconds <= 3_600:
        raise ArgumentTypeError(f"Expected a number of seconds between 0.2 and 3600, got {text!r}.")
    return seconds


def _as_json(overview: Overview) -> dict[str, Any]:
    return {
        "queues": [asdict(queue) | _queue_flags(queue) for queue in overview.queues],
        "workers": [asdict(worker) for worker in overview.workers],
        "unknown_types": [unknown._asdict() for unknown in overview.unknown_types],
        "tripped_breakers": list(overview.tripped_breakers),
        "quarantined_types": list(overview.quarantined_types),
        "quarantined_errors": list(overview.quarantined_errors),
    }


def _queue_flags(queue: QueueOverview) -> dict[str, bool]:
    return {"is_stale": queue.is_stale, "is_paused": queue.is_paused}


def _as_lines(overview: Overview) -> list[str]:
    lines = _queue_lines(overview)
    lines += ["", *_worker_lines(overview)]
    if overview.quarantined_errors:
        lines += ["", f"Quarantined errors (pgbroker_errors): {_join_names(overview.quarantined_errors)}"]
    return lines


def _problem_lines(problems: Sequence[Problem]) -> list[str]:
    lines = [line for each in problems for line in (f"  {each.describe()}", f"    -> manage.py {each.command}")]
    return ["", "Problems:", *map(make_printable, lines)] if problems else []


def _dead_letter_lines(found: Sequence[NewDeadLetterSummary]) -> list[str]:
    if not found:
        return []
    rows = [
        (f"{each.count:,}", each.job_type, short_class_name(each.error_class) or "-", each.fingerprint or "-")
        for each in found
    ]
    return [
        "",
        f"{describe_new_dead_letters(found)} (pgbroker_errors):",
        *align_columns(("count", "job type", "error", "fingerprint"), rows[:_SHOWN_ERRORS]),
    ]


def _latency_lines(latencies: dict[str, Latency]) -> list[str]:
    head = ("queue", "latency objective", "burn rate (5 min)", "burn rate (1 h)")
    rows = [
        (name, describe_seconds(each.objective_seconds), f"{each.burn_rate_5m:.1f}", f"{each.burn_rate_1h:.1f}")
        for name, each in latencies.items()
    ]
    return ["", *align_columns(head, rows)] if rows else []


def _schedule_lines(health: ScheduleHealth) -> list[str]:
    if not health.count:
        return []
    counts = ", ".join(f"{count:,} {status}" for status, count in health.standings.items() if count)
    lines = ["", f"Schedules (pgbroker_schedules): {counts}."]
    if health.late_seconds > LATE_AFTER.total_seconds():
        lines.append(
            f"Warning: A schedule is {describe_seconds(health.late_seconds)} overdue. Run `manage.py pgbroker_doctor`."
        )
    lines.append(
        f"Occurrences: {health.made:,} enqueued, {health.missed:,} missed, {health.skipped:,} skipped, "
        f"{counted(health.conflicts, 'duplicate')}, {counted(health.failures, 'failed attempt')}."
    )
    delays = health.punctuality
    if delays.count:
        lines.append(
            f"Delay in the last hour ({counted(delays.count, 'occurrence')}): median {delays.median_seconds:.1f} s, "
            f"p95 {delays.p95_seconds:.1f} s, max {delays.longest_seconds:.1f} s."
        )
    return lines


def _join_names(names: Iterable[str]) -> str:
    return make_printable(", ".join(names))


def _queue_lines(overview: Overview) -> list[str]:
    if not overview.queues:
        return ["No queues yet. Enqueue a job, or declare a queue in settings.PGBROKER."]
    head = ("queue", "oldest pending", "pending", "running", "scheduled", "parked", "blocked", "sampled", "status")
    served = served_queue_names(overview.workers)
    lines = align_columns(head, [_queue_row(queue, is_served=queue.name in served) for queue in overview.queues])
    if any(queue.is_stale for queue in overview.queues):
        lines.append(
            f"Warning: Counts marked * are missing or more than {STALE_AFTER_SECONDS:.0f} s old. Is a worker or "
            "pgbroker_reaper running?"
        )
    return lines


def _queue_row(queue: QueueOverview, *, is_served: bool) -> tuple[str, ...]:
    depths = (queue.pending, queue.running, queue.scheduled, queue.parked, queue.blocked)
    oldest, sampled = queue.oldest_pending_seconds, queue.sampled_seconds_ago
    on_broker = find_broker_queue(queue.name)
    unserved = "no worker" if queue.has_jobs or on_broker else "unused"
    status = _describe_pause(queue) if is_served or queue.is_paused else unserved
    return (
        queue.name,
        "-" if oldest is None else describe_seconds(oldest),
        *(describe_count(depth) for depth in depths),
        ("never" if sampled is None else describe_age(sampled)) + (" *" if queue.is_stale else ""),
        f"{status}, tasks on {on_broker.broker}" if on_broker else status,
    )


def _describe_pause(queue: QueueOverview) -> str:
    if not queue.is_paused:
        return "active"
    who = f" by {queue.paused_by}" if queue.paused_by else ""
    why = f": {queue.pause_reason}" if queue.pause_reason else ""
    until = f" until {format_time(queue.resume_at)}" if queue.resume_at else ""
    return f"paused{who}{until}{why}"


def _worker_lines(overview: Overview) -> list[str]:
    if not any(worker.presence is not WorkerStatus.LOST for worker in overview.workers):
        lines = ["No workers are running. Start one with `manage.py pgbroker_worker`."]
    else:
        lines = []
    if overview.workers:
        rows = [
            (
                str(worker.id),
                worker.name,
                worker.presence.value,
                describe_age(worker.heartbeat_seconds_ago),
                f"{worker.running}/{worker.concurrency}",
                describe_queues(worker.queues),
                f"{worker.hostname}:{worker.process_id}",
                describe_seconds(worker.started_seconds_ago),
            )
            for worker in overview.workers
        ]
        lines += align_columns(("id", "worker", "status", "heartbeat", "running", "queues", "process", "uptime"), rows)
    return lines
