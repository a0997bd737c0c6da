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
        "Have deaths by this error alarm nobody; they are counted, kept and shown as before.",
        "1f2c41d06b7e5a38 --reason 'the bank is down until noon'",
        "is muted for this reason already",
    ),
    (
        "unmute",
        verbs.UNMUTE_ERROR,
        error_groups.unmute_error,
        "Have deaths by this error alarm again.",
        "1f2c41d06b7e5a38",
        "is not muted",
    ),
    (
        "quarantine",
        verbs.QUARANTINE_ERROR,
        quarantine.quarantine_error,
        "Have jobs that would be tried again after this error wait until it is released.",
        "1f2c41d06b7e5a38 --reason 'each attempt charges a fee'",
        "is quarantined already",
    ),
    (
        "release",
        verbs.RELEASE_ERROR,
        quarantine.release_error,
        "Let the jobs go on that wait because of this error, those that killed their workers too.",
        "1f2c41d06b7e5a38",
        "is not quarantined, and no job waits because of it",
    ),
)


class Command(BulkVerbCommand):
    """Lists errors, shows one, and changes it or its dead letters."""

    help = (
        "Lists the faults that jobs failed by, each with all that failed by it, and does to them what operators do. "
        "See `pgbroker_errors SUBCOMMAND --help`."
    )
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
            self._add(parser, name, run, purpose, example)
        note = self._add(
            parser,
            "note",
            self.note,
            "Write down what is known about this error, in place of the former note.",
            "1f2c41d06b7e5a38 'see the runbook, chapter 4'\n1f2c41d06b7e5a38 ''",
        )
        note.add_argument("text", metavar="TEXT", help="up to 2,000 characters; an empty one takes the note away")

    def _add_reads(self, parser: CommandParser) -> None:
        listing = self.add_subcommand(
            parser,
            "list",
            self.list_matching,
            "List errors, the latest seen first. Counts are a few seconds old.",
            "manage.py pgbroker_errors list --dead --since 24h\n"
            "manage.py pgbroker_errors list --queue mail --text refused --json\n"
            "manage.py pgbroker_errors list --no-muted --limit 20",
        )
        for name, words in (("queue", "queue"), ("type", "job type"), ("tenant", "tenant")):
            listing.add_argument(f"--{name}", metavar="NAME", help=f"seen in jobs of this {words}")
        for name, words in (("dead", "with dead letters"), ("muted", "muted"), ("quarantined", "in quarantine")):
            text = f"only those {words}; --no-{name}: only the others"
            listing.add_argument(f"--{name}", action=BooleanOptionalAction, help=text)
        listing.add_argument("--text", metavar="TEXT", help="whose latest message contains this, in whatever case")
        listing.add_argument("--since", type=read_moment, metavar="WHEN", help=f"seen since: {MOMENT_HELP} ago")
        text = "go on after this position, which the page before told"
        listing.add_argument("--after", metavar="POSITION", help=text)
        add_limit_option(listing)
        self.add_read_options(listing)
        show = self.add_subcommand(
            parser,
            "show",
            self.show,
            "Show everything about one error: counts, whose jobs, a traceback, dead letters, what to do next.",
            "manage.py pgbroker_errors show 1f2c41d06b7e5a38\nmanage.py pgbroker_errors show 1f2c41d06b7e5a38 --json",
        )
        _add_fingerprint(show)
        self.add_read_options(show)

    def _add_job_verbs(self, parser: CommandParser) -> None:
        redrive = self._add(
            parser,
            "redrive",
            self.redrive,
            "Send all dead letters of this error back to their queues, as the same jobs.",
            "1f2c41d06b7e5a38 --dry-run\n1f2c41d06b7e5a38 --per-second 50 --reason 'bank is back' --yes",
        )
        text = "grant one attempt more than were used, instead of all of them anew"
        redrive.add_argument("--keep-attempts", action="store_true", help=text)
        text = "at most so many a second; may be a fraction"
        redrive.add_argument("--per-second", type=float, metavar="N", help=text)
        discard = self._add(
            parser,
            "discard",
            self.discard,
            "End the stay of all dead letters of this error: they are cancelled, and go with the history.",
            "1f2c41d06b7e5a38 --reason 'ordered twice' --yes",
        )
        for each in (redrive, discard):
            add_foreground_option(each)

    def _add(
        self, parser: CommandParser, name: str, run: Callable[[Namespace], None], purpose: str, examples: str
    ) -> CommandParser:
        lines = "\n".join(f"manage.py pgbroker_errors {name} {line}" for line in examples.splitlines())
        own = self.add_subcommand(parser, name, run, purpose, lines)
        _add_fingerprint(own)
        self.add_verb_options(own)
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
            write_rows(self.stdout, ERROR_HEAD, rows, empty="No error matches.", spare=SPARE_COLUMNS)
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

        self.switch(options, verbs.NOTE_ERROR, write, "has this note already")

    def switch(self, options: Namespace, verb: Verb, act: Callable[..., bool], otherwise: str) -> None:
        """Carry out a verb on one error."""
        asking = self.read_asking(options)

        def change() -> VerbReport:
            if not act(options.fingerprint, **asking):
                raise VerbRefused(f"the error {options.fingerprint} {otherwise}: nothing was changed")
            return VerbReport(verb.name, changed=1)

        self.carry_out(options, change, is_many=False, target=options.fingerprint)


def _add_fingerprint(parser: CommandParser) -> None:
    parser.add_argument(
        "fingerprint", type=read_fingerprint_word, metavar="FINGERPRINT", help="of the error: 16 hexadecimal digits"
    )
