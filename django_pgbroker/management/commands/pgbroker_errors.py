"""``manage.py pgbroker_errors``: list, mute and quarantine error groups, and redrive or discard their jobs."""

from argparse import BooleanOptionalAction, Namespace

from django.core.management.base import CommandParser

from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.failures.error_filter import ErrorFilter
from django_pgbroker.management.action_command import SHOWN_ENTRIES, ActionCommand
from django_pgbroker.management.options.common import (
    TIME_HELP,
    add_limit_option,
    parse_fingerprint,
    parse_time_or_duration,
    resolve_past_time,
    write_next_page_hint,
)
from django_pgbroker.management.output.error_groups import (
    ERROR_COLUMNS,
    OPTIONAL_COLUMNS,
    encode_error,
    encode_error_detail,
    error_row,
    write_error_detail,
)
from django_pgbroker.management.output.text import write_json, write_rows
from django_pgbroker.operations.failures import error_groups
from django_pgbroker.operations.queries.audit_log import AuditQuery, read_audit


class Command(ActionCommand):
    subject = "error"
    help = "List and manage job errors, grouped by fingerprint. Run `pgbroker_errors SUBCOMMAND --help` for details."
    examples = """
manage.py pgbroker_errors list --dead
manage.py pgbroker_errors show 1f2c41d06b7e5a38
manage.py pgbroker_errors mute 1f2c41d06b7e5a38 --reason 'the bank is down until noon'
manage.py pgbroker_errors redrive 1f2c41d06b7e5a38 --dry-run
"""

    def add_arguments(self, parser: CommandParser) -> None:
        purpose = "List errors, most recently seen first. Counts can be a few seconds old."
        examples = ["--dead --since 24h", "--queue mail --text refused --json", "--no-muted --limit 20"]
        listing = self.add_subcommand(parser, "list", self.list_matching, purpose, examples)
        for name, noun in (("queue", "queue"), ("type", "job type"), ("tenant", "tenant")):
            listing.add_argument(f"--{name}", metavar="NAME", help=f"Show errors seen in this {noun}.")
        for name, noun in (
            ("dead", "errors with dead letters"),
            ("muted", "muted errors"),
            ("quarantined", "quarantined errors"),
        ):
            text = f"Show only {noun}. Use --no-{name} to exclude them."
            listing.add_argument(f"--{name}", action=BooleanOptionalAction, help=text)
        listing.add_argument(
            "--text", metavar="TEXT", help="Show errors whose latest message contains this text, ignoring case."
        )
        listing.add_argument(
            "--since", type=parse_time_or_duration, metavar="WHEN", help=f"Show errors seen since {TIME_HELP} ago."
        )
        text = "Continue from the position printed with the previous page."
        listing.add_argument("--after", metavar="POSITION", help=text)
        add_limit_option(listing)
        self.add_read_options(listing)
        purpose = "Show an error's counts, affected jobs, traceback and dead letters."
        self.add_show(parser, self.show, purpose, "1f2c41d06b7e5a38")
        self.add_actions(parser)

    def add_target(self, parser: CommandParser, action: Action | None) -> None:
        text = "The error fingerprint (16 hexadecimal digits)."
        parser.add_argument("target", type=parse_fingerprint, metavar="FINGERPRINT", help=text)

    def describe_target(self, options: Namespace) -> str:
        return f"error {options.target}"

    def list_matching(self, options: Namespace) -> None:
        error_filter = ErrorFilter(
            queue=options.queue,
            job_type=options.type,
            tenant=options.tenant,
            dead=options.dead,
            muted=options.muted,
            quarantined=options.quarantined,
            text=options.text,
            since=resolve_past_time(options.since, options.database),
        )
        page = error_groups.list_errors(error_filter, before=options.after, limit=options.limit, using=options.database)
        if options.json:
            groups = [encode_error(group) for group in page.rows]
            write_json(self.stdout, {"errors": groups, "next_after": page.next_before})
        else:
            rows = [error_row(group) for group in page.rows]
            write_rows(self.stdout, ERROR_COLUMNS, rows, empty="No errors found.", optional_columns=OPTIONAL_COLUMNS)
        write_next_page_hint(self.stderr, page)

    def show(self, options: Namespace) -> None:
        detail = error_groups.find_error(options.target, using=options.database)
        history = read_audit(AuditQuery(error=options.target), limit=SHOWN_ENTRIES, using=options.database).rows
        if options.json:
            write_json(self.stdout, encode_error_detail(detail, history))
        else:
            write_error_detail(self.stdout, detail, history)
