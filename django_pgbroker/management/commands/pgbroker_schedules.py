"""``manage.py pgbroker_schedules``: list schedules, see when they are due and what came of it, and change them."""

from argparse import Namespace
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from typing import Any

from django.core.management.base import CommandError, CommandParser

from django_pgbroker.domain import verbs
from django_pgbroker.domain.errors import VerbRefused
from django_pgbroker.domain.plurals import counted
from django_pgbroker.domain.schedules.schedule_filter import ScheduleFilter, ScheduleStanding
from django_pgbroker.domain.verb_report import VerbReport
from django_pgbroker.domain.verbs import Verb
from django_pgbroker.management.definition_options import (
    add_words,
    collect_words,
    merge_words,
    read_count,
    read_instant,
)
from django_pgbroker.management.exit_codes import ExitCode
from django_pgbroker.management.listing import write_json, write_moment, write_rows
from django_pgbroker.management.moments import MOMENT_HELP, place_in_past, read_moment, read_span
from django_pgbroker.management.paging import add_limit_option, add_paging_options, tell_more
from django_pgbroker.management.schedule_page import (
    encode_schedule_detail,
    label_policies,
    write_preview,
    write_schedule_detail,
)
from django_pgbroker.management.schedule_rows import (
    SCHEDULE_HEAD,
    UPCOMING_HEAD,
    encode_preview,
    encode_schedule,
    schedule_row,
    upcoming_row,
)
from django_pgbroker.management.verb_command import VerbCommand
from django_pgbroker.operations.audit_log import AuditQuery, read_audit
from django_pgbroker.operations.clock import read_clock
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.schedules.schedule_history import read_heat_strip
from django_pgbroker.operations.schedules.schedule_overview import find_schedule, list_schedules, list_upcoming
from django_pgbroker.operations.schedules.schedule_preview import SHOWN_INSTANTS, preview_schedule
from django_pgbroker.operations.schedules.schedule_runs import Backfill, backfill_schedule, run_schedule_now
from django_pgbroker.operations.schedules.schedule_sync import SyncReport, sync_schedules
from django_pgbroker.operations.schedules.schedule_verbs import (
    create_schedule,
    delete_schedule,
    disable_schedule,
    edit_schedule,
    enable_schedule,
)
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle

#: So many acts are shown with one schedule.
_SHOWN_ACTS = 20

_EXAMPLE = "--job shop.report --cron '0 7 * * mon-fri' --tz Europe/Berlin"


class Command(VerbCommand):
    """Lists schedules and changes them."""

    help = "List, preview, create and change schedules. Run `pgbroker_schedules SUBCOMMAND --help` for details."
    examples = f"""
manage.py pgbroker_schedules list --standing failing
manage.py pgbroker_schedules show nightly-report
manage.py pgbroker_schedules check {_EXAMPLE}
manage.py pgbroker_schedules run-now nightly-report --reason 'needed today'
manage.py pgbroker_schedules sync
"""

    def add_arguments(self, parser: CommandParser) -> None:
        """Declare the subcommands."""
        self._add_reading(parser)
        self._add_defining(parser)
        self._add(
            parser, "enable", self.enable, "Enable a disabled schedule, starting from now.", verb=verbs.ENABLE_SCHEDULE
        )
        reason = " --reason 'not needed for now'"
        self._add(
            parser,
            "disable",
            self.disable,
            "Disable a schedule, even one declared in code.",
            reason,
            verb=verbs.DISABLE_SCHEDULE,
        )
        text = "Run a schedule now without changing its regular times."
        self._add(parser, "run-now", self.run_now, text, " --reason 'needed today'", verb=verbs.RUN_SCHEDULE)
        backfill = self._add(
            parser,
            "backfill",
            self.backfill,
            "Create the missing occurrences in a past time range. Either all are created or none.",
            " --from 2026-11-01T00:00Z --to 2026-11-08T00:00Z --dry-run",
            verb=verbs.BACKFILL_SCHEDULE,
        )
        for name, purpose in (("from", "Start of the range (inclusive)"), ("to", "End of the range (exclusive)")):
            backfill.add_argument(
                f"--{name}",
                dest=name,
                type=read_moment,
                required=True,
                metavar="WHEN",
                help=f"{purpose}: {MOMENT_HELP} ago.",
            )
        backfill.add_argument(
            "--most",
            type=read_count,
            default=1000,
            metavar="N",
            help="Refuse to create more than N occurrences. Defaults to 1000.",
        )
        self._add(
            parser,
            "delete",
            self.delete,
            "Delete a schedule and, later, its occurrence history. Its jobs are kept.",
            verb=verbs.DELETE_SCHEDULE,
        )
        sync = self.add_subcommand(
            parser,
            "sync",
            self.sync,
            "Sync the schedules declared in code to the database, as migrate does.",
            "manage.py pgbroker_schedules sync\nmanage.py pgbroker_schedules sync --json",
        )
        self.add_read_options(sync)

    def _add_reading(self, parser: CommandParser) -> None:
        listing = self.add_subcommand(
            parser,
            "list",
            self.list_matching,
            "List schedules by name.",
            "manage.py pgbroker_schedules list --standing failing\n"
            "manage.py pgbroker_schedules list --type shop.report --json",
        )
        standings = [each.value for each in ScheduleStanding]
        listing.add_argument(
            "--standing",
            choices=standings,
            metavar="STATUS",
            help=f"Show schedules with this status: {', '.join(standings)}.",
        )
        listing.add_argument("--tenant", metavar="NAME", help="Show schedules of this tenant.")
        listing.add_argument("--type", metavar="NAME", help="Show schedules for this job type.")
        listing.add_argument(
            "--text", metavar="TEXT", help="Show schedules whose name contains this text, ignoring case."
        )
        add_paging_options(listing)
        self.add_read_options(listing)
        show = self._add_named(
            parser, "show", self.show, "Show a schedule's run times, policies and recent occurrences."
        )
        self.add_read_options(show)
        upcoming = self.add_subcommand(
            parser,
            "next",
            self.upcoming,
            "List the enabled schedules that are due next.",
            "manage.py pgbroker_schedules next --within 2h",
        )
        upcoming.add_argument(
            "--within",
            type=read_span,
            default=timedelta(days=1),
            metavar="DURATION",
            help="Look this far ahead. Defaults to 1d.",
        )
        add_limit_option(upcoming)
        self.add_read_options(upcoming)

    def _add_defining(self, parser: CommandParser) -> None:
        check = self.add_subcommand(
            parser,
            "check",
            self.check_definition,
            "Validate a schedule definition and preview its run times, including daylight saving changes. Nothing is "
            "saved.",
            f"manage.py pgbroker_schedules check {_EXAMPLE}\n"
            "manage.py pgbroker_schedules check --cron '30 2 * * *' --tz America/New_York --as-of 2026-03-07T00:00Z",
        )
        add_words(check)
        check.add_argument(
            "--count",
            type=read_count,
            default=SHOWN_INSTANTS,
            metavar="N",
            help="Show N past and N future times. Defaults to 10.",
        )
        check.add_argument("--as-of", type=read_instant, metavar="TIME", help="Preview from this time instead of now.")
        self.add_read_options(check)
        create = self._add(
            parser,
            "create",
            self.create,
            "Create a schedule, starting from now.",
            f" {_EXAMPLE}",
            verb=verbs.CREATE_SCHEDULE,
        )
        add_words(create)
        create.add_argument("--disabled", action="store_true", help="Create the schedule in the disabled state.")
        edit = self._add(
            parser,
            "edit",
            self.edit,
            "Change a schedule. Options you omit keep their values. A new timing applies from now.",
            " --cron '0 8 * * *'",
            verb=verbs.EDIT_SCHEDULE,
        )
        add_words(edit)

    def _add_named(
        self, parser: CommandParser, name: str, run: Callable[[Namespace], None], purpose: str, example: str = ""
    ) -> CommandParser:
        line = f"manage.py pgbroker_schedules {name} nightly-report{example}"
        own = self.add_subcommand(parser, name, run, purpose, line)
        own.add_argument("schedule", metavar="SCHEDULE", help="The schedule's name, ID or #ID.")
        own.add_argument(
            "--tenant", metavar="NAME", help="Specify the schedule's tenant. Required if several tenants use this name."
        )
        return own

    def _add(
        self,
        parser: CommandParser,
        name: str,
        run: Callable[[Namespace], None],
        purpose: str,
        example: str = "",
        *,
        verb: Verb,
    ) -> CommandParser:
        own = self._add_named(parser, name, run, purpose, example)
        self.add_verb_options(own, verb)
        return own

    def list_matching(self, options: Namespace) -> None:
        """Read one page and print it."""
        chosen = ScheduleFilter(
            standing=options.standing, tenant=options.tenant, job_type=options.type, text=options.text
        )
        page = list_schedules(chosen, after=options.after, limit=options.limit, using=options.database)
        if options.json:
            schedules = [encode_schedule(each) for each in page.rows]
            write_json(self.stdout, {"schedules": schedules, "next_after": page.next_before})
        else:
            rows = [schedule_row(each) for each in page.rows]
            write_rows(self.stdout, SCHEDULE_HEAD, rows, empty="No schedules found.")
        tell_more(self.stderr, page)

    def show(self, options: Namespace) -> None:
        """Read one and print it."""
        detail = find_schedule(options.schedule, tenant=options.tenant, using=options.database)
        row = detail.overview.schedule
        strip = read_heat_strip(row.pk, row.time_zone, row.read_at, using=options.database) if detail.preview else None
        acts = read_audit(AuditQuery(schedule=row.pk), limit=_SHOWN_ACTS, using=options.database).rows
        if options.json:
            write_json(self.stdout, encode_schedule_detail(detail, strip, acts))
        else:
            write_schedule_detail(self.stdout, detail, strip, acts)

    def upcoming(self, options: Namespace) -> None:
        """Read what is due next and print it."""
        until = read_clock(options.database) + options.within
        found = list_upcoming(until, limit=options.limit, using=options.database)
        if options.json:
            write_json(self.stdout, {"schedules": [encode_schedule(each) for each in found]})
        else:
            rows = [upcoming_row(each) for each in found]
            write_rows(self.stdout, UPCOMING_HEAD, rows, empty="No schedules are due in this period.")

    def check_definition(self, options: Namespace) -> None:
        """Work out when a definition would be due and print it."""
        words = collect_words(options)
        preview = preview_schedule(words, using=options.database, count=options.count, now=options.as_of)
        if options.json:
            write_json(self.stdout, encode_preview(preview))
            return
        self.stdout.write(preview.words)
        for name, sentence in label_policies(preview):
            self.stdout.write(f"  {name}: {sentence}")
        write_preview(self.stdout, preview)

    def create(self, options: Namespace) -> None:
        """Store one."""
        act = partial(
            create_schedule,
            options.schedule,
            collect_words(options),
            tenant=options.tenant,
            is_enabled=not options.disabled,
        )
        self._change(options, verbs.CREATE_SCHEDULE, act)

    def edit(self, options: Namespace) -> None:
        """Give one other words."""
        found = find_schedule(options.schedule, tenant=options.tenant, using=options.database).overview.schedule
        words = merge_words(found.definition, collect_words(options))
        act = partial(edit_schedule, f"#{found.pk}", words, tenant=options.tenant)
        self._change(options, verbs.EDIT_SCHEDULE, act, "already has this definition")

    def enable(self, options: Namespace) -> None:
        """Enable one."""
        act = partial(enable_schedule, options.schedule, tenant=options.tenant)
        self._change(options, verbs.ENABLE_SCHEDULE, act, "is already enabled")

    def disable(self, options: Namespace) -> None:
        """Disable one."""
        act = partial(disable_schedule, options.schedule, tenant=options.tenant)
        self._change(options, verbs.DISABLE_SCHEDULE, act, "is already disabled")

    def run_now(self, options: Namespace) -> None:
        """Run one by hand."""
        found = find_schedule(options.schedule, tenant=options.tenant, using=options.database).overview.schedule
        act = partial(run_schedule_now, f"#{found.pk}", tenant=options.tenant)
        self._change(options, verbs.RUN_SCHEDULE, act, new_noun="job" if found.job_type else "run group")

    def delete(self, options: Namespace) -> None:
        """Delete one."""

        def act(**asking: Any) -> bool:
            delete_schedule(options.schedule, tenant=options.tenant, **asking)
            return True

        self._change(options, verbs.DELETE_SCHEDULE, act)

    def backfill(self, options: Namespace) -> None:
        """Make up for a range of the past; a dry run lists it."""
        first, last = (place_in_past(getattr(options, name), options.database) for name in ("from", "to"))
        assert first is not None
        assert last is not None
        asked: dict[str, Any] = {**self.read_asking(options)}
        act = partial(
            backfill_schedule, options.schedule, first, last, limit=options.most, tenant=options.tenant, **asked
        )
        if options.dry_run:
            self._tell_backfill(act(dry_run=True), as_json=options.json)
            return

        def make() -> VerbReport:
            done: Backfill = act()
            if not done.made:
                raise VerbRefused(f"Nothing to backfill. {_count(done)}")
            return VerbReport(verbs.BACKFILL_SCHEDULE.name, changed=len(done.made))

        self.carry_out(options, make, is_many=True, target=options.schedule, noun="occurrence")

    def encode_no_change(self, options: Namespace) -> dict[str, Any]:
        """Use the JSON keys of ``backfill --dry-run`` for that subcommand."""
        if options.verb is verbs.BACKFILL_SCHEDULE and options.dry_run:
            return {"instants": [], "there_already": 0}
        return super().encode_no_change(options)

    def _tell_backfill(self, found: Backfill, *, as_json: bool) -> None:
        if as_json:
            write_json(self.stdout, {"instants": found.made, "there_already": found.there_already})
            return
        write_rows(self.stdout, ("would be created",), [(write_moment(each),) for each in found.made])
        self.stderr.write(_count(found), lambda text: text)

    def sync(self, options: Namespace) -> None:
        """Sync and print what came of it.

        Raises:
            CommandError: some were refused, or are held by another transaction.
        """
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
                returncode=ExitCode.IN_PART,
            )
        if report.held:
            raise CommandError(
                f"{counted(len(report.held), 'schedule is', 'schedules are')} locked by another transaction. Run sync "
                "again after it finishes.",
                returncode=ExitCode.IN_PART,
            )

    def _change(
        self, options: Namespace, verb: Verb, act: Callable[..., object], nothing: str = "", new_noun: str | None = None
    ) -> None:
        asking = self.read_asking(options)

        def change() -> VerbReport:
            made = act(**asking)
            if made is False:
                raise VerbRefused(f"Schedule {options.schedule!r} {nothing}. Nothing was changed.")
            return VerbReport(verb.name, changed=1, created=_find_new(made))

        self.carry_out(options, change, is_many=False, target=options.schedule, noun="schedule", new_noun=new_noun)


def _find_new(made: object) -> tuple[int, ...]:
    """The id of what a verb answers: a schedule, a job, a run group, or only that something has changed."""
    if isinstance(made, JobHandle | RunGroupHandle):
        return (made.id,)
    return () if made is True or not isinstance(made, int) else (made,)


def _count(found: Backfill) -> str:
    return (
        f"The range has {counted(len(found.instants), 'occurrence')}; "
        f"{counted(found.there_already, 'already exists', 'already exist')}."
    )


def _sync_rows(report: SyncReport) -> list[tuple[str, ...]]:
    rows: list[tuple[str, ...]] = [
        (outcome, name, "")
        for outcome in ("created", "changed", "restored", "removed", "unchanged", "held")
        for name in getattr(report, outcome)
    ]
    return rows + [("refused", name, why) for name, why in report.refused.items()]
