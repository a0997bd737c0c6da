"""``manage.py pgbroker_redrive``: send dead letters back to their queues, as the same jobs."""

from argparse import Namespace
from functools import partial

from django.core.management.base import CommandParser

from django_pgbroker.domain.verbs import REDRIVE_JOB
from django_pgbroker.management.bulk_verb_command import BulkVerbCommand
from django_pgbroker.management.job_selection import add_selection
from django_pgbroker.operations.job_verbs import redrive_jobs


class Command(BulkVerbCommand):
    """Redrives by id or by filter."""

    help = (
        "Return dead letters to their queues. The jobs keep their IDs, history and steps. Filters match dead letters "
        "by default; use --state to redrive cancelled or expired jobs. Large redrives run in a background job that "
        "you can monitor and cancel."
    )
    examples = """
manage.py pgbroker_redrive 4711 4712 --yes
manage.py pgbroker_redrive --state dead --dry-run
manage.py pgbroker_redrive --queue mail --error 'connection refused' --finished-after 2h --yes
manage.py pgbroker_redrive --type shop.charge --per-second 50 --keep-attempts --reason 'bank is back' --yes
"""

    def add_arguments(self, parser: CommandParser) -> None:
        """Declare the options."""
        add_selection(parser)
        parser.add_argument(
            "--keep-attempts",
            action="store_true",
            help="Allow one more attempt instead of resetting the attempt count.",
        )
        parser.add_argument(
            "--per-second", type=float, metavar="N", help="Redrive at most N jobs per second. N can be a fraction."
        )
        self.add_verb_options(parser, REDRIVE_JOB)

    def run(self, options: Namespace) -> None:
        """Redrive."""
        act = partial(redrive_jobs, keep_attempts=options.keep_attempts, per_second=options.per_second)
        self.change_selected(options, REDRIVE_JOB, act)
