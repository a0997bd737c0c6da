"""``manage.py pgbroker_status``: show the status of queues, workers and schedules, once or as a live dashboard."""

import json
from argparse import ArgumentTypeError, Namespace
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Any

from django.core.management.base import CommandError, CommandParser
from django.db import DatabaseError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.formatting import counted, describe_age, describe_seconds, short_class_name
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.text import make_printable
from django_pgbroker.domain.worker_status import describe_queues
from django_pgbroker.management.base import DatabaseCommand, add_database_option
from django_pgbroker.management.errors import describe_database_error
from django_pgbroker.management.output.text import align_columns, format_time
from django_pgbroker.operations.broker_queues import find_broker_queue
from django_pgbroker.operations.problems.descriptions import Problem, advise, describe_no_workers
from django_pgbroker.operations.problems.detection import (
    NewDeadLetterSummary,
    describe_new_dead_letters,
    list_new_dead_letters,
)
from django_pgbroker.operations.queries.activity import Latency
from django_pgbroker.operations.queries.overview import (
    STALE_AFTER_SECONDS,
    UNKNOWN_TYPES_BATCH,
    QueueOverview,
    count_live_workers,
    describe_count,
)
from django_pgbroker.operations.queries.queue_status import QueueStatus
from django_pgbroker.operations.queries.status import Status, encode_status, list_quarantined_errors, read_status
from django_pgbroker.operations.schedules.health import ScheduleHealth, read_schedule_health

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
            status, schedules = read_status(database, UNKNOWN_TYPES_BATCH), read_schedule_health(database)
            dead_letters = list_new_dead_letters(database)
            if options["json"]:
                more = {"schedules": asdict(schedules), "new_dead_letters": [asdict(each) for each in dead_letters]}
                text = json.dumps(encode_status(status, database) | more, indent=2, default=str)
            else:
                lines = [*_queue_lines(status), "", *_worker_lines(status, database), *_quarantine_lines(database)]
                lines += _dead_letter_lines(dead_letters) + _latency_lines(status.latencies)
                text = "\n".join(lines + _schedule_lines(schedules) + _problem_lines(status.problems, database))
        except ConfigurationError as error:
            raise CommandError(str(error)) from error
        except DatabaseError as error:
            raise CommandError(describe_database_error(database, error)) from error
        self.stdout.write(text)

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


def _quarantine_lines(database: str) -> list[str]:
    errors = list_quarantined_errors(database)
    return ["", f"Quarantined errors (pgbroker_errors): {', '.join(errors)}"] if errors else []


def _problem_lines(problems: Sequence[Problem], database: str) -> list[str]:
    pairs = [(f"  {each.describe()}", f"    -> manage.py {each.command_in(database)}") for each in problems]
    return ["", "Problems:", *(make_printable(line) for pair in pairs for line in pair)] if problems else []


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


def _latency_lines(latencies: Mapping[str, Latency]) -> list[str]:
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


def _queue_lines(status: Status) -> list[str]:
    if not status.queues:
        return ["No queues yet. Enqueue a job, or declare a queue in settings.PGBROKER."]
    head = ("queue", "oldest pending", "pending", "running", "scheduled", "parked", "blocked", "sampled", "status")
    lines = align_columns(head, [_queue_row(queue, status.statuses[queue.name]) for queue in status.queues])
    if any(queue.is_stale for queue in status.queues):
        lines.append(
            f"Warning: Counts marked * are missing or more than {STALE_AFTER_SECONDS:.0f} s old. Is a worker or "
            "pgbroker_reaper running?"
        )
    return lines


def _queue_row(queue: QueueOverview, current: QueueStatus) -> tuple[str, ...]:
    running = current.depths[JobState.RUNNING].jobs if current.unrecovered else queue.running
    depths = (queue.pending, running, queue.scheduled, queue.parked, queue.blocked)
    oldest, sampled = queue.oldest_pending_seconds, queue.sampled_seconds_ago
    on_broker = find_broker_queue(queue.name)
    unserved = "no worker" if current.has_jobs or on_broker else "unused"
    status = _describe_pause(queue) if current.workers or queue.is_paused else unserved
    if current.paused_on and not queue.is_paused:
        paused = f"paused on {counted(len(current.paused_on), 'worker')}"
        status = f"{status}, {paused}" if current.workers else paused
    if current.unrecovered:
        status += f", {current.unrecovered:,} awaiting recovery"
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


def _worker_lines(status: Status, database: str) -> list[str]:
    problem = describe_no_workers()
    lines = [] if count_live_workers(status.workers) else [f"{problem.describe()} {advise([problem], database)}"]
    if status.workers:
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
            for worker in status.workers
        ]
        lines += align_columns(("id", "worker", "status", "heartbeat", "running", "queues", "process", "uptime"), rows)
    return lines
