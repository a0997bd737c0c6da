"""``manage.py pgbroker_doctor``: check the database and workers for problems, and suggest fixes."""

import json
import sys
from typing import Any

import psycopg
from django.core.management.base import CommandError, CommandParser
from django.db import DatabaseError

from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.text import make_printable
from django_pgbroker.management.base import DatabaseCommand
from django_pgbroker.management.output.text import align_columns
from django_pgbroker.operations.doctor.finding import Level
from django_pgbroker.operations.doctor.runner import Diagnosis, run_checks

#: The exit status if no check could run.
_FAILED = 3

_EXIT_STATUS = {Level.OK: 0, Level.WARNING: 1, Level.ALARM: 2}

JSON_HELP = """
exit status:
  0  No problems found.
  1  At least one warning.
  2  At least one alarm.
  3  The database could not be checked.

--json prints one object:
  database  The database alias.
  level     The most severe level found: ok, warning or alarm.
  findings  A list of objects with these keys:
    topic    The name of the check.
    name     The same as topic.
    level    ok, incomplete, notice, warning or alarm.
    summary  The finding, as text.
    remedy   The suggested fix. Empty if there is nothing to do.
    figures  Data specific to the topic. Seconds, bytes and counts are numbers.

"incomplete" means that a check could not run in full, usually because the
database role lacks a privilege. "notice" reports failing jobs and the
dashboard's other problems. Neither affects the exit status. The topics and
their thresholds are listed in docs/reference/events.md.
"""


class Command(DatabaseCommand):
    covers_all_databases = True
    exit_statuses = (*_EXIT_STATUS.values(), _FAILED)
    needs_all_job_types = False
    help = "Check the database and workers for problems and suggest fixes. Changes nothing."
    epilog = JSON_HELP
    # The doctor is needed when something is wrong, so a failing system check must not stop it.
    requires_system_checks = []

    def add_arguments(self, parser: CommandParser) -> None:
        self.add_read_options(parser)

    def handle_database(self, *, database: str, **options: Any) -> None:
        """Run the checks, print the findings, and exit with the status of the most severe one."""
        try:
            diagnosis = run_checks(database)
        except ConfigurationError as error:
            raise CommandError(str(error), returncode=_FAILED) from error
        except (DatabaseError, psycopg.Error) as error:
            raise CommandError(f"Could not query the database: {str(error).strip()}", returncode=_FAILED) from error
        if options["json"]:
            self.stdout.write(json.dumps(_as_json(database, diagnosis), indent=2, default=str))
        else:
            self.stdout.write("\n".join(_as_lines(diagnosis)))
        if status := _EXIT_STATUS[diagnosis.level]:
            sys.exit(status)

    def finish_json(self, merged: dict[str, Any], status: int) -> dict[str, Any]:
        """Set the overall level. A database that could not be checked counts as an alarm."""
        return merged | {"level": next((level for level, each in _EXIT_STATUS.items() if each == status), Level.ALARM)}


def _as_json(alias: str, diagnosis: Diagnosis) -> dict[str, Any]:
    return {
        "database": alias,
        "level": diagnosis.level,
        "findings": [
            {
                "topic": topic,
                "name": topic,
                "level": finding.level,
                "summary": finding.summary,
                "remedy": finding.remedy,
                "figures": finding.figures,
            }
            for topic, finding in diagnosis.findings.items()
        ],
    }


def _as_lines(diagnosis: Diagnosis) -> list[str]:
    rows = [(finding.level.value, topic, finding.summary) for topic, finding in diagnosis.findings.items()]
    head, *aligned = align_columns(("level", "check", "finding"), rows)
    indent = " " * head.index("finding")
    lines = [head]
    for line, finding in zip(aligned, diagnosis.findings.values(), strict=True):
        lines.append(line)
        if finding.remedy:
            lines.append(f"{indent}-> {make_printable(finding.remedy)}")
    counts = {level: sum(finding.level is level for finding in diagnosis.findings.values()) for level in Level}
    totals = [counted(counts[level], level.value) for level in (Level.ALARM, Level.WARNING)]
    totals += [counted(counts[Level.NOTICE], "notice")] if counts[Level.NOTICE] else []
    totals += [f"{counts[Level.INCOMPLETE]} incomplete"] if counts[Level.INCOMPLETE] else []
    lines.append(", ".join([*totals, f"{counts[Level.OK]} ok"]))
    return lines
