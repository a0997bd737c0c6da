"""``manage.py pgbroker_retention``: delete old history now, or preview what would be deleted."""

import json
import threading
from typing import Any

import psycopg
from django.core.management.base import CommandError, CommandParser
from django.db import DatabaseError
from psycopg.errors import LockNotAvailable

from django_pgbroker.domain.dbroles.declaration import MAINTENANCE
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.formatting import counted
from django_pgbroker.maintenance.retention import PartitionPruner, apply_rules_now
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.management.base import DatabaseCommand
from django_pgbroker.management.errors import describe_database_error
from django_pgbroker.management.output.text import align_columns
from django_pgbroker.operations.queries.retention import (
    Records,
    RetentionPlan,
    count_records,
    plan_retention,
    preview_records,
)
from django_pgbroker.operations.setup.database_roles import require_worker_login
from django_pgbroker.operations.sizes import describe_bytes
from django_pgbroker.tenancy import all_tenants

JSON_HELP = """
--json prints one object:
  retention_days  The retention period, or null if history is kept forever.
  is_dry_run      Whether this was a dry run.
  partitions      The partitions that were (or would be) dropped, oldest first:
                  parent, name, lower, upper, rows (an estimate) and bytes
                  (including indexes).
  default_rows    The number of rows that were (or would be) deleted from the
                  default partitions, counted up to 100001 per partition.
  left            The partitions past the retention period that still exist.
  held_tenants    The tenants under a legal hold, whose history is kept.
  held_partitions The old partitions that are kept because of those tenants.
  partition_days  The age at which partitions are dropped: the longest period.
  is_detaching    Whether the partitions are detached and kept instead.
  records         For jobs, dead_letters, results, executions, errors,
                  audit_entries, schedule_runs, workers, minute_stats and
                  dashboard_stats: before and after, each with rows and oldest.
                  In a dry run, after is a forecast.

Counting reads the whole history. Workers run the same cleanup without counting.
You can run this command while workers are running: dropping a partition delays
an acknowledgement by at most 200 ms.
"""


class Command(DatabaseCommand):
    help = "Delete old job history, as set by PGBROKER['RETENTION_DAYS'] and PGBROKER['RETENTION']."
    epilog = JSON_HELP

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("--dry-run", action="store_true", help="Show what would be deleted without deleting it.")
        parser.add_argument("--days", type=int, help="Preview a different retention period. Requires --dry-run.")
        self.add_read_options(parser)

    def handle_database(self, *, dry_run: bool, days: int | None, database: str, **options: Any) -> None:
        if days is not None and not dry_run:
            raise CommandError(
                "--days requires --dry-run. To change the retention period, set PGBROKER['RETENTION_DAYS']."
            )
        if days is not None and days < 1:
            raise CommandError(f"--days must be at least 1, got {days}.")
        try:
            before = plan_retention(database, days)
            records = preview_records(database, before) if dry_run else _apply(database, before)
            after = before if dry_run else plan_retention(database)
        except ConfigurationError as error:
            raise CommandError(str(error)) from error
        except DatabaseError as error:
            raise CommandError(describe_database_error(database, error)) from error
        outcome = _as_json(before, after, is_dry_run=dry_run) | {"records": _compare(*records)}
        self.stdout.write(json.dumps(outcome, indent=2, default=str) if options["json"] else _as_text(outcome))
        if not dry_run and before.policy.before_drop and after.partitions:
            raise CommandError(
                f"Could not drop {', '.join(outcome['left'])}, because the before_drop hook failed or is running in "
                "another process. See the log event retention.hook_failed, then run the command again."
            )


def _apply(alias: str, plan: RetentionPlan) -> tuple[Records, Records]:
    require_worker_login(alias, MAINTENANCE)  # Another login can't run maintenance, or may not see legal holds.
    before = count_records(alias)
    if not plan.is_empty:
        _drop(alias)
    try:
        with all_tenants():
            apply_rules_now(alias)
    except psycopg.Error as error:
        raise CommandError(
            f"Could not apply PGBROKER['RETENTION']: {str(error).strip()}. Run the command again to continue."
        ) from error
    return before, count_records(alias)


def _compare(before: Records, after: Records) -> dict[str, Any]:
    return {kind: {"before": before[kind]._asdict(), "after": after[kind]._asdict()} for kind in before}


def _drop(alias: str) -> None:
    try:
        MaintenanceRunner(alias, [PartitionPruner], threading.Event(), label="retention").run_once()
    except LockNotAvailable as error:
        raise CommandError(
            "Could not drop a partition because a query or vacuum holds a lock on it. Earlier partitions were "
            "dropped. Try again later or let the workers drop it. Run `manage.py pgbroker_doctor` to find "
            "long-running transactions."
        ) from error
    except psycopg.Error as error:
        raise CommandError(f"Could not drop a partition (the others were dropped): {str(error).strip()}") from error


def _as_json(before: RetentionPlan, after: RetentionPlan, *, is_dry_run: bool) -> dict[str, Any]:
    left = {partition.name for partition in after.partitions}
    gone = [each for each in before.partitions if is_dry_run or each.name not in left]
    return {
        "retention_days": before.days,
        "is_dry_run": is_dry_run,
        "partitions": [each._asdict() for each in gone],
        "default_rows": before.default_rows if is_dry_run else before.default_rows - after.default_rows,
        "left": sorted(left),
        "held_tenants": list(before.held_tenants or after.held_tenants),
        "held_partitions": list(after.held_partitions),
        "partition_days": before.policy.partition_days,
        "is_detaching": before.policy.detach,
    }


def _as_text(outcome: dict[str, Any]) -> str:
    rows = [
        (
            kind.replace("_", " "),
            *(f"{tally['rows']:,}" for tally in tallies.values()),
            *(f"{tally['oldest']:%Y-%m-%d %H:%M}" if tally["oldest"] else "-" for tally in tallies.values()),
        )
        for kind, tallies in outcome["records"].items()
    ]
    table = align_columns(("records", "before", "after", "oldest before (UTC)", "oldest after (UTC)"), rows)
    note = ["", "This was a dry run. Nothing was changed."] if outcome["is_dry_run"] else []
    return "\n".join([*_describe_partitions(outcome), *_describe_holds(outcome), "", *table, *note])


def _describe_holds(outcome: dict[str, Any]) -> list[str]:
    if not outcome["held_tenants"]:
        return []
    return [
        f"Legal holds keep the history of {counted(len(outcome['held_tenants']), 'tenant')}, and "
        f"{counted(len(outcome['held_partitions']), 'old partition')}. See `manage.py pgbroker_holds list`."
    ]


def _describe_partitions(outcome: dict[str, Any]) -> list[str]:
    if outcome["partition_days"] is None:
        return ["PGBROKER['RETENTION_DAYS'] is None, so partitions are kept forever."]
    age = counted(outcome["partition_days"], "day")
    partitions = outcome["partitions"]
    if not partitions and not outcome["default_rows"]:
        return [] if outcome["held_partitions"] else [f"No partition is entirely older than {age}."]
    planned, done = ("Would detach", "Detached") if outcome["is_detaching"] else ("Would delete", "Deleted")
    lines = []
    if partitions:
        lines += align_columns(("partition", "from", "until", "rows (estimate)", "size"), [_row(p) for p in partitions])
    lines.append(
        f"{planned if outcome['is_dry_run'] else done} history older than {age}: "
        f"{counted(len(partitions), 'partition')} (about {counted(sum(p['rows'] for p in partitions), 'row')}, "
        f"{describe_bytes(sum(p['bytes'] for p in partitions))}) and {counted(outcome['default_rows'], 'row')} in "
        "default partitions."
    )
    return lines


def _row(partition: dict[str, Any]) -> tuple[str, ...]:
    lower, upper = (f"{bound:%Y-%m-%d}" if bound else "-" for bound in (partition["lower"], partition["upper"]))
    return partition["name"], lower, upper, f"{partition['rows']:,}", describe_bytes(partition["bytes"])
