"""``manage.py pgbroker_audit``: list audit log entries, newest first."""

from argparse import Namespace

from django.core.management.base import CommandParser

from django_pgbroker.management.base import BrokerCommand
from django_pgbroker.management.options.common import (
    TIME_HELP,
    add_paging_options,
    parse_fingerprint,
    parse_id,
    parse_time_or_duration,
    resolve_past_time,
    write_next_page_hint,
)
from django_pgbroker.management.output.audit import AUDIT_COLUMNS, audit_row, encode_entry
from django_pgbroker.management.output.text import write_json, write_rows
from django_pgbroker.operations.queries.audit_log import AuditQuery, read_audit


class Command(BrokerCommand):
    id_options = ("job",)
    needs_all_job_types = False
    help = (
        "List audit log entries, newest first. The log records actions taken in the admin, by commands and from code."
    )
    examples = """
manage.py pgbroker_audit --since 2h
manage.py pgbroker_audit --job 4711
manage.py pgbroker_audit --actor ada --action job.cancel --json
manage.py pgbroker_audit --queue mail --until 2026-11-30T08:00+01:00
"""

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("--actor", help="Show actions by this actor (exact match).")
        parser.add_argument("--action", help="Show only this action, such as job.cancel or queue.pause.")
        parser.add_argument(
            "--source", help="Show actions from this source: ui (the admin), command, code, http or maintenance."
        )
        parser.add_argument(
            "--since", type=parse_time_or_duration, metavar="WHEN", help=f"Show entries since {TIME_HELP} ago."
        )
        parser.add_argument(
            "--until",
            type=parse_time_or_duration,
            metavar="WHEN",
            help="Show entries up to this time. Same format as --since.",
        )
        parser.add_argument("--job", type=parse_id, metavar="ID", help="Show actions on this job.")
        parser.add_argument("--queue", metavar="NAME", help="Show actions on this queue.")
        text = "Show actions on this error or its dead letters."
        parser.add_argument("--error", type=parse_fingerprint, metavar="FINGERPRINT", help=text)
        parser.add_argument("--worker", type=int, metavar="ID", help="Show actions on this worker.")
        add_paging_options(parser)
        self.add_read_options(parser)

    def run(self, options: Namespace) -> None:
        query = AuditQuery(
            actor=options.actor,
            action=options.action,
            source="duty" if options.source == "maintenance" else options.source,  # The stored name.
            since=resolve_past_time(options.since, options.database),
            until=resolve_past_time(options.until, options.database),
            job_id=options.job,
            queue=options.queue,
            worker_id=options.worker,
            error=options.error,
        )
        page = read_audit(query, before=options.after, limit=options.limit, using=options.database, with_changes=True)
        if options.json:
            entries = [encode_entry(entry) for entry in page.rows]
            write_json(self.stdout, {"entries": entries, "next_after": page.next_before})
        else:
            write_rows(self.stdout, AUDIT_COLUMNS, list(map(audit_row, page.rows)), empty="No audit log entries found.")
        write_next_page_hint(self.stderr, page)
