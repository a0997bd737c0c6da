"""``manage.py pgbroker_schedules``: list, preview, create, change and sync schedules."""

from argparse import Namespace
from datetime import timedelta
from functools import partial
from typing import Any

from django.core.management.base import CommandError, CommandParser
from django.db import Error

from django_pgbroker.conf import get_settings
from django_pgbroker.domain import actions
from django_pgbroker.domain.action_report import ActionReport
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.errors import ActionRefused
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.schedules.spec import read_schedule, upgrade_stored
from django_pgbroker.domain.schedules.status import ScheduleFilter, ScheduleStatus
from django_pgbroker.management.action_command import SHOWN_ENTRIES, ActionCommand, Call
from django_pgbroker.management.errors import ExitCode
from django_pgbroker.management.options.common import (
    TIME_HELP,
    add_limit_option,
    add_paging_options,
    parse_duration,
    parse_time_or_duration,
    resolve_past_time,
    write_next_page_hint,
)
from django_pgbroker.management.options.schedules import (
    add_definition_options,
    merge_definition,
    parse_count,
    parse_time,
    read_definition_options,
)
from django_pgbroker.management.output.schedules import (
    SCHEDULE_COLUMNS,
    UPCOMING_COLUMNS,
    encode_preview,
    encode_schedule,
    encode_schedule_detail,
    schedule_row,
    upcoming_row,
    write_preview,
    write_schedule_detail,
)
from django_pgbroker.management.output.text import format_time, write_json, write_rows
from django_pgbroker.operations.actions.results import ResultText
from django_pgbroker.operations.queries.audit_log import AuditQuery, read_audit
from django_pgbroker.operations.queries.lookups import read_clock
from django_pgbroker.operations.schedules.lookup import alias_for_schedule
from django_pgbroker.operations.schedules.manual_runs import Backfill
from django_pgbroker.operations.schedules.occurrences import find_queues
from django_pgbroker.operations.schedules.overview import find_schedule, list_schedules, list_upcoming
from django_pgbroker.operations.schedules.preview import SHOWN_TIMES, preview_schedule
from django_pgbroker.operations.schedules.sync import SyncReport, sync_schedules
from django_pgbroker.runtime.db.connections import describe_error
from django_pgbroker.runtime.schedule_secrets import redact_definition

_EXAMPLE = "--job shop.report --cron '0 7 * * mon-fri' --tz Europe/Berlin"


class Command(ActionCommand):
    subject = "schedule"
    noun = "schedule"
    help = "List, preview, create and change schedules. Run `pgbroker_schedules SUBCOMMAND --help` for details."
    examples = f"""
manage.py pgbroker_schedules list --status failing
manage.py pgbroker_schedules show nightly-report
manage.py pgbroker_schedules check {_EXAMPLE}
manage.py pgbroker_schedules run-now nightly-report --reason 'needed today'
manage.py pgbroker_schedules sync
"""

    def add_arguments(self, parser: CommandParser) -> None:
        self._add_read_subcommands(parser)
        self._add_check(parser)
        self.add_actions(parser)
        purpose = "Sync the schedules declared in code to the database, as migrate does."
        sync = self.add_subcommand(parser, "sync", self.sync, purpose, ["", "--json"])
        self.add_read_options(sync)
        sync.set_defaults(covers_all_databases=True)

    def find_named_databases(self, options: Namespace) -> dict[str, str]:
        if "target" not in options:
            return {}
        if getattr(options, "action", None) is actions.CREATE_SCHEDULE:
            queues = find_queues(read_schedule(read_definition_options(options)), options.tenant or DEFAULT_TENANT)
            return {get_settings().database_of(queue): f"queue {queue!r}" for queue in queues}
        try:
            return {alias_for_schedule(options.target, options.tenant, None): "the schedule"}
        except Error as error:
            raise CommandError(f"Could not search all databases. Pass --database. {describe_error(error)}") from error

    def _add_read_subcommands(self, parser: CommandParser) -> None:
        purpose = "List schedules by name."
        examples = ["--status failing", "--type shop.report --json"]
        listing = self.add_subcommand(parser, "list", self.list_matching, purpose, examples)
        statuses = [each.value for each in ScheduleStatus]
        listing.add_argument(
            "--status",
            dest="standing",
            choices=statuses,
            metavar="STATUS",
            help=f"Show schedules with this status: {', '.join(statuses)}.",
        )
        listing.add_argument("--tenant", metavar="NAME", help="Show schedules of this tenant.")
        listing.add_argument("--type", metavar="NAME", help="Show schedules for this job type.")
        listing.add_argument(
            "--text", metavar="TEXT", help="Show schedules whose name contains this text, ignoring case."
        )
        add_paging_options(listing)
        self.add_read_options(listing)
        purpose = "Show a schedule's run times, policies and recent occurrences."
        self.add_show(parser, self.show, purpose, "nightly-report")
        purpose = "List the enabled schedules that are due next."
        upcoming = self.add_subcommand(parser, "next", self.upcoming, purpose, ["--within 2h"])
        upcoming.add_argument(
            "--within",
            type=parse_duration,
            default=timedelta(days=1),
            metavar="DURATION",
            help="Look this far ahead. Defaults to 1d.",
        )
        add_limit_option(upcoming)
        self.add_read_options(upcoming)

    def _add_check(self, parser: CommandParser) -> None:
        check = self.add_subcommand(
            parser,
            "check",
            self.check_definition,
            "Validate a schedule definition and preview its run times, including daylight saving changes. Nothing is "
            "saved.",
            [_EXAMPLE, "--cron '30 2 * * *' --tz America/New_York --as-of 2026-03-07T00:00Z"],
        )
        add_definition_options(check)
        check.add_argument(
            "--count",
            type=parse_count,
            default=SHOWN_TIMES,
            metavar="N",
            help="Show N past and N future times. Defaults to 10.",
        )
        check.add_argument("--as-of", type=parse_time, metavar="TIME", help="Preview from this time instead of now.")
        self.add_read_options(check)

    def add_target(self, parser: CommandParser, action: Action | None) -> None:
        parser.add_argument("target", metavar="SCHEDULE", help="The schedule's name, ID or #ID.")
        text = "Specify the schedule's tenant. Required if several tenants use this name."
        parser.add_argument("--tenant", metavar="NAME", help=text)

    def add_create_arguments(self, parser: CommandParser) -> None:
        add_definition_options(parser)
        parser.add_argument("--disabled", action="store_true", help="Create the schedule in the disabled state.")

    def add_edit_arguments(self, parser: CommandParser) -> None:
        add_definition_options(parser)

    def add_backfill_arguments(self, parser: CommandParser) -> None:
        for name, purpose in (("from", "Start of the range (inclusive)"), ("to", "End of the range (exclusive)")):
            text = f"{purpose}: {TIME_HELP} ago."
            parser.add_argument(f"--{name}", type=parse_time_or_duration, required=True, metavar="WHEN", help=text)
        text = "Refuse to create more than N occurrences. Defaults to 1000."
        parser.add_argument("--max", dest="most", type=parse_count, default=1000, metavar="N", help=text)

    def list_matching(self, options: Namespace) -> None:
        schedule_filter = ScheduleFilter(
            status=options.standing, tenant=options.tenant, job_type=options.type, text=options.text
        )
        page = list_schedules(schedule_filter, after=options.after, limit=options.limit, using=options.database)
        if options.json:
            schedules = [encode_schedule(each) for each in page.rows]
            write_json(self.stdout, {"schedules": schedules, "next_after": page.next_before})
        else:
            rows = [schedule_row(each) for each in page.rows]
            write_rows(self.stdout, SCHEDULE_COLUMNS, rows, empty="No schedules found.")
        write_next_page_hint(self.stderr, page)

    def show(self, options: Namespace) -> None:
        detail = find_schedule(options.target, tenant=options.tenant, using=options.database)
        history = read_audit(AuditQuery(schedule=detail.overview.pk), limit=SHOWN_ENTRIES, using=options.database).rows
        if options.json:
            write_json(self.stdout, encode_schedule_detail(detail, history))
        else:
            write_schedule_detail(self.stdout, detail, history)

    def upcoming(self, options: Namespace) -> None:
        """List the schedules that are due next."""
        until = read_clock(options.database) + options.within
        found = list_upcoming(until, limit=options.limit, using=options.database)
        if options.json:
            write_json(self.stdout, {"schedules": [encode_schedule(each) for each in found]})
        else:
            rows = [upcoming_row(each) for each in found]
            write_rows(
                self.stdout,
                UPCOMING_COLUMNS,
                rows,
                empty="No schedules are due in this period.",
            )

    def check_definition(self, options: Namespace) -> None:
        """Preview the run times of a definition."""
        definition = read_definition_options(options)
        preview = preview_schedule(definition, using=options.database, count=options.count, now=options.as_of)
        if options.json:
            write_json(self.stdout, encode_preview(preview))
        else:
            write_preview(self.stdout, preview)

    def perform(self, options: Namespace, call: Call) -> None:
        self.change_one(options, partial(call, options.target, tenant=options.tenant))

    def perform_create(self, options: Namespace, call: Call) -> None:
        self.perform(
            options, partial(call, definition=read_definition_options(options), is_enabled=not options.disabled)
        )

    def perform_edit(self, options: Namespace, call: Call) -> None:
        found = find_schedule(options.target, tenant=options.tenant, using=options.database).overview.schedule
        stored = redact_definition(upgrade_stored(found.definition))
        definition = merge_definition(stored, read_definition_options(options))
        self.change_one(options, partial(call, f"#{found.pk}", definition, tenant=options.tenant))

    def perform_backfill(self, options: Namespace, call: Call) -> None:
        """Backfill the occurrences. A dry run lists them instead of counting them."""
        first, last = (resolve_past_time(getattr(options, name), options.database) for name in ("from", "to"))
        backfill = partial(call, options.target, first, last, limit=options.most, tenant=options.tenant)
        if options.dry_run:
            self._print_backfill(backfill(dry_run=True), as_json=options.json)
            return

        def create() -> ActionReport:
            result: Backfill = backfill()
            if not result.created:
                raise ActionRefused(f"Nothing to backfill. {_describe_range(result)}")
            return ActionReport(actions.BACKFILL_SCHEDULE.name, changed=len(result.created))

        self.run_action(
            options, create, ResultText(options.action, self.describe_target(options), "occurrence"), is_many=True
        )

    def encode_no_change(self, options: Namespace) -> dict[str, Any]:
        """Use the JSON keys of ``backfill --dry-run`` for that subcommand."""
        if options.action is actions.BACKFILL_SCHEDULE and options.dry_run:
            return {"instants": [], "there_already": 0}
        return super().encode_no_change(options)

    def _print_backfill(self, found: Backfill, *, as_json: bool) -> None:
        if as_json:
            write_json(self.stdout, {"instants": found.created, "there_already": found.existing})
            return
        write_rows(self.stdout, ("would be created",), [(format_time(each),) for each in found.created])
        self.stderr.write(_describe_range(found), lambda text: text)

    def sync(self, options: Namespace) -> None:
        """Sync the declared schedules. Raise ``CommandError`` if any are refused or locked."""
        report = sync_schedules(using=options.database, source="command")
        if options.json:
            write_json(self.stdout, vars(report))
        else:
            write_rows(
                self.stdout,
                ("outcome", "schedule", "reason"),
                _sync_rows(report),
                empty="No schedules are declared in code.",
            )
        if report.refused:
            raise CommandError(
                f"{counted(len(report.refused), 'schedule')} declared in code could not be synced.",
                returncode=ExitCode.PARTIAL,
            )
        if report.held:
            raise CommandError(
                f"{counted(len(report.held), 'schedule is', 'schedules are')} locked by another transaction. Run sync "
                "again after it finishes.",
                returncode=ExitCode.PARTIAL,
            )


def _describe_range(found: Backfill) -> str:
    return (
        f"The range has {counted(len(found.times), 'occurrence')}; "
        f"{counted(found.existing, 'already exists', 'already exist')}."
    )


def _sync_rows(report: SyncReport) -> list[tuple[str, ...]]:
    rows: list[tuple[str, ...]] = [
        (outcome, name, "")
        for outcome in ("created", "changed", "restored", "removed", "unchanged", "held")
        for name in getattr(report, outcome)
    ]
    return rows + [("refused", name, why) for name, why in report.refused.items()]
