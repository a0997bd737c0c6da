"""``manage.py pgbroker_types``: list job types, show one, put them into quarantine and release them."""

from argparse import Namespace
from collections.abc import Callable
from dataclasses import asdict

from django.core.management.base import CommandParser

from django_pgbroker.domain import verbs
from django_pgbroker.domain.errors import VerbRefused
from django_pgbroker.domain.verb_report import VerbReport
from django_pgbroker.domain.verbs import Verb
from django_pgbroker.management.listing import write_json, write_moment, write_rows
from django_pgbroker.management.verb_command import VerbCommand
from django_pgbroker.operations.failures.quarantine import quarantine_job_type, release_job_type
from django_pgbroker.operations.type_overview import TypeOverview, find_type, list_types

_HEAD = ("job type", "quarantined", "by", "reason", "deaths", "breakers", "declared")


class Command(VerbCommand):
    """Lists job types and changes them."""

    help = "List, quarantine and release job types. Run `pgbroker_types SUBCOMMAND --help` for details."
    examples = """
manage.py pgbroker_types list
manage.py pgbroker_types quarantine shop.charge --reason 'it charges twice'
manage.py pgbroker_types release shop.charge
"""

    def add_arguments(self, parser: CommandParser) -> None:
        """Declare the subcommands."""
        listing = self.add_subcommand(
            parser,
            "list",
            self.list_all,
            "List job types, quarantined types first.",
            "manage.py pgbroker_types list\nmanage.py pgbroker_types list --quarantined --json",
        )
        listing.add_argument("--quarantined", action="store_true", help="Show only quarantined job types.")
        self.add_read_options(listing)
        show = self._add(parser, "show", self.show, "Show a job type's quarantine status and circuit breakers.")
        self.add_read_options(show)
        quarantine = self._add(
            parser,
            "quarantine",
            self.quarantine,
            "Quarantine a job type. Its jobs wait until you release it; running jobs continue.",
        )
        self.add_verb_options(quarantine, verbs.QUARANTINE_TYPE)
        release = self._add(parser, "release", self.release, "Release a job type from quarantine.")
        self.add_verb_options(release, verbs.RELEASE_TYPE)

    def _add(self, parser: CommandParser, name: str, run: Callable[[Namespace], None], purpose: str) -> CommandParser:
        own = self.add_subcommand(parser, name, run, purpose, f"manage.py pgbroker_types {name} shop.charge")
        own.add_argument("job_type", metavar="JOB_TYPE", help="The job type.")
        return own

    def list_all(self, options: Namespace) -> None:
        """Read all and print them."""
        types = list_types(options.database, quarantined_only=options.quarantined)
        if options.json:
            write_json(self.stdout, {"job_types": [_as_json(each) for each in types]})
        else:
            empty = "No job types are quarantined." if options.quarantined else "No job types yet."
            write_rows(self.stdout, _HEAD, [_row(each) for each in types], empty=empty)

    def show(self, options: Namespace) -> None:
        """Read one and print it."""
        found = find_type(options.job_type, options.database)
        if options.json:
            write_json(self.stdout, _as_json(found))
        else:
            write_rows(self.stdout, ("field", "value"), list(zip(_HEAD, _row(found), strict=True)), is_whole=True)

    def quarantine(self, options: Namespace) -> None:
        """Quarantine one."""
        self._decide(options, verbs.QUARANTINE_TYPE, quarantine_job_type, "is already quarantined")

    def release(self, options: Namespace) -> None:
        """Release one."""
        self._decide(options, verbs.RELEASE_TYPE, release_job_type, "is not quarantined")

    def _decide(self, options: Namespace, verb: Verb, act: Callable[..., bool], otherwise: str) -> None:
        asking = self.read_asking(options)

        def decide() -> VerbReport:
            if not act(options.job_type, **asking):
                raise VerbRefused(f"Job type {options.job_type!r} {otherwise}. Nothing was changed.")
            return VerbReport(verb.name, changed=1)

        self.carry_out(options, decide, is_many=False, target=options.job_type)


def _as_json(job_type: TypeOverview) -> dict[str, object]:
    return asdict(job_type) | {"is_quarantined": job_type.is_quarantined}


def _row(job_type: TypeOverview) -> tuple[str, ...]:
    return (
        job_type.name,
        write_moment(job_type.quarantined_at),
        job_type.quarantined_by or "",
        job_type.quarantine_reason or "",
        str(job_type.deaths or ""),
        ", ".join(job_type.breakers),
        "yes" if job_type.is_declared else "",
    )
