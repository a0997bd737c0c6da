"""``manage.py pgbroker_errors``: which faults there are, what one is, and what operators do about it."""

from argparse import BooleanOptionalAction, Namespace
from collections.abc import Callable
from functools import partial

from django.core.management.base import CommandParser

from django_pgbroker.domain import verbs
from django_pgbroker.domain.errors import VerbRefused
from django_pgbroker.domain.failures.error_filter import ErrorFilter
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.verb_report import VerbReport
from django_pgbroker.domain.verbs import Verb
from django_pgbroker.management.bulk_verb_command import BulkVerbCommand
from django_pgbroker.management.error_page import encode_error_detail, write_error_detail
from django_pgbroker.management.error_rows import ERROR_HEAD, SPARE_COLUMNS, encode_error, error_row
from django_pgbroker.management.job_selection import add_foreground_option
from django_pgbroker.management.listing import write_json, write_rows
from django_pgbroker.management.moments import MOMENT_HELP, place_in_past, read_moment
from django_pgbroker.management.paging import add_limit_option, read_fingerprint_word, tell_more
from django_pgbroker.operations.audit_log import AuditQuery, read_audit
from django_pgbroker.operations.failures import error_groups, quarantine
from django_pgbroker.operations.job_verbs import discard_jobs, redrive_jobs

#: So many acts are shown with one error.
_SHOWN_ACTS = 20

#: Subcommands that switch something: name, verb, function, purpose, an example, what is said where nothing is new.
_SWITCHES: tuple[tuple[str, Verb, Callable[..., bool], str, str, str], ...] = (
    (
        "mute",
        verbs.MUTE_ERROR,
        error_groups.mute_error,
        "Mute an error, so that its dead letters are logged at a lower level and don't trigger alerts. They are "
        "still counted, kept and listed.",
        "1f2c41d06b7e5a38 --reason 'the bank is down until noon'",
        "is already muted with this reason",
    ),
    (
        "unmute",
        verbs.UNMUTE_ERROR,
        error_groups.unmute_error,
        "Unmute an error.",
        "1f2c41d06b7e5a38",
        "is not muted",
    ),
    (
        "quarantine",
        verbs.QUARANTINE_ERROR,
        quarantine.quarantine_error,
        "Quarantine an error. Jobs that fail with it are parked instead of retried until you release it.",
        "1f2c41d06b7e5a38 --reason 'each attempt charges a fee'",
        "is already quarantined",
    ),
    (
        "release",
        verbs.RELEASE_ERROR,
        quarantine.release_error,
        "Release an error and the jobs parked because of it, including jobs that crashed their workers.",
        "1f2c41d06b7e5a38",
        "is not quarantined and has no parked jobs",
    ),
)


class Command(BulkVerbCommand):
    """Lists errors, shows one, and changes it or its dead letters."""

    help = "List and manage job errors, grouped by fingerprint. Run `pgbroker_errors SUBCOMMAND --help` for details."
    examples = """
manage.py pgbroker_errors list --dead
manage.py pgbroker_errors show 1f2c41d06b7e5a38
manage.py pgbroker_errors mute 1f2c41d06b7e5a38 --reason 'the bank is down until noon'
manage.py pgbroker_errors redrive 1f2c41d06b7e5a38 --dry-run
"""

    def add_arguments(self, parser: CommandParser) -> None:
        """Declare the subcommands."""
        self._add_reads(parser)
        self._add_job_verbs(parser)
        for name, verb, act, purpose, example, otherwise in _SWITCHES:
            run = partial(self.switch, verb=verb, act=act, otherwise=otherwise)
            self._add(parser, name, run, purpose, example, verb=verb)
        note = self._add(
            parser,
            "note",
            self.note,
            "Set or replace the note on an error.",
            "1f2c41d06b7e5a38 'see the runbook, chapter 4'\n1f2c41d06b7e5a38 ''",
            verb=verbs.NOTE_ERROR,
        )
        note.add_argument("text", metavar="TEXT", help="The note, up to 2,000 characters. An empty string removes it.")

    def _add_reads(self, parser: CommandParser) -> None:
        listing = self.add_subcommand(
            parser,
            "list",
            self.list_matching,
            "List errors, most recently seen first. Counts can be a few seconds old.",
            "manage.py pgbroker_errors list --dead --since 24h\n"
            "manage.py pgbroker_errors list --queue mail --text refused --json\n"
            "manage.py pgbroker_errors list --no-muted --limit 20",
        )
        for name, words in (("queue", "queue"), ("type", "job type"), ("tenant", "tenant")):
            listing.add_argument(f"--{name}", metavar="NAME", help=f"Show errors seen in this {words}.")
        for name, words in (
            ("dead", "errors with dead letters"),
            ("muted", "muted errors"),
            ("quarantined", "quarantined errors"),
        ):
            text = f"Show only {words}. Use --no-{name} to exclude them."
            listing.add_argument(f"--{name}", action=BooleanOptionalAction, help=text)
        listing.add_argument(
            "--text", metavar="TEXT", help="Show errors whose latest message contains this text, ignoring case."
        )
        listing.add_argument(
            "--since", type=read_moment, metavar="WHEN", help=f"Show errors seen since {MOMENT_HELP} ago."
        )
        text = "Continue from the position printed with the previous page."
        listing.add_argument("--after", metavar="POSITION", help=text)
        add_limit_option(listing)
        self.add_read_options(listing)
        show = self.add_subcommand(
            parser,
            "show",
            self.show,
            "Show an error's counts, affected jobs, traceback and dead letters.",
            "manage.py pgbroker_errors show 1f2c41d06b7e5a38\nmanage.py pgbroker_errors show 1f2c41d06b7e5a38 --json",
        )
        _add_fingerprint(show)
        self.add_read_options(show)

    def _add_job_verbs(self, parser: CommandParser) -> None:
        redrive = self._add(
            parser,
            "redrive",
            self.redrive,
            "Return all dead letters with this error to their queues. The jobs keep their IDs.",
            "1f2c41d06b7e5a38 --dry-run\n1f2c41d06b7e5a38 --per-second 50 --reason 'bank is back' --yes",
            verb=verbs.REDRIVE_JOB,
        )
        text = "Allow one more attempt instead of resetting the attempt count."
        redrive.add_argument("--keep-attempts", action="store_true", help=text)
        text = "Redrive at most N jobs per second. N can be a fraction."
        redrive.add_argument("--per-second", type=float, metavar="N", help=text)
        discard = self._add(
            parser,
            "discard",
            self.discard,
            "Discard all dead letters with this error. They become cancelled jobs, which retention later deletes.",
            "1f2c41d06b7e5a38 --reason 'ordered twice' --yes",
            verb=verbs.DISCARD_JOB,
        )
        for each in (redrive, discard):
            add_foreground_option(each)

    def _add(
        self,
        parser: CommandParser,
        name: str,
        run: Callable[[Namespace], None],
        purpose: str,
        examples: str,
        *,
        verb: Verb,
    ) -> CommandParser:
        lines = "\n".join(f"manage.py pgbroker_errors {name} {line}" for line in examples.splitlines())
        own = self.add_subcommand(parser, name, run, purpose, lines)
        _add_fingerprint(own)
        self.add_verb_options(own, verb)
        return own

    def list_matching(self, options: Namespace) -> None:
        """Read one page and print it."""
        chosen = ErrorFilter(
            queue=options.queue,
            job_type=options.type,
            tenant=options.tenant,
            dead=options.dead,
            muted=options.muted,
            quarantined=options.quarantined,
            text=options.text,
            since=place_in_past(options.since, options.database),
        )
        page = error_groups.list_errors(chosen, before=options.after, limit=options.limit, using=options.database)
        if options.json:
            groups = [encode_error(group) for group in page.rows]
            write_json(self.stdout, {"errors": groups, "next_after": page.next_before})
        else:
            rows = [error_row(group) for group in page.rows]
            write_rows(self.stdout, ERROR_HEAD, rows, empty="No errors found.", spare=SPARE_COLUMNS)
        tell_more(self.stderr, page)

    def show(self, options: Namespace) -> None:
        """Read one error and print it."""
        detail = error_groups.find_error(options.fingerprint, using=options.database)
        acts = read_audit(AuditQuery(error=options.fingerprint), limit=_SHOWN_ACTS, using=options.database).rows
        if options.json:
            write_json(self.stdout, encode_error_detail(detail, acts))
        else:
            write_error_detail(self.stdout, detail, acts)

    def redrive(self, options: Namespace) -> None:
        """All its dead letters."""
        act = partial(redrive_jobs, keep_attempts=options.keep_attempts, per_second=options.per_second)
        self.change_chosen(options, JobFilter(fingerprint=options.fingerprint), verbs.REDRIVE_JOB, act)

    def discard(self, options: Namespace) -> None:
        """All its dead letters."""
        self.change_chosen(options, JobFilter(fingerprint=options.fingerprint), verbs.DISCARD_JOB, discard_jobs)

    def note(self, options: Namespace) -> None:
        """What is known."""

        def write(fingerprint: str, **asking: object) -> bool:
            return error_groups.note_error(fingerprint, options.text, **asking)  # type: ignore[arg-type]

        self.switch(options, verbs.NOTE_ERROR, write, "already has this note")

    def switch(self, options: Namespace, verb: Verb, act: Callable[..., bool], otherwise: str) -> None:
        """Carry out a verb on one error."""
        asking = self.read_asking(options)

        def change() -> VerbReport:
            if not act(options.fingerprint, **asking):
                raise VerbRefused(f"Error {options.fingerprint} {otherwise}. Nothing was changed.")
            return VerbReport(verb.name, changed=1)

        self.carry_out(options, change, is_many=False, target=options.fingerprint)


def _add_fingerprint(parser: CommandParser) -> None:
    parser.add_argument(
        "fingerprint",
        type=read_fingerprint_word,
        metavar="FINGERPRINT",
        help="The error fingerprint (16 hexadecimal digits).",
    )
