"""``manage.py pgbroker_redrive``: return dead letters to their queues."""

from argparse import Namespace

from django.core.management.base import CommandParser

from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import REDRIVE_JOB
from django_pgbroker.management.action_command import ActionCommand, Call
from django_pgbroker.management.options.jobs import add_selection


class Command(ActionCommand):
    id_options = ("ids", "group")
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
        self.add_action_arguments(parser, REDRIVE_JOB)

    def add_target(self, parser: CommandParser, action: Action | None) -> None:
        add_selection(parser)

    def perform(self, options: Namespace, call: Call) -> None:
        self.change_jobs(options, call)
