"""``manage.py pgbroker_queues``: list, pause, resume, configure and purge queues."""

from argparse import Namespace
from dataclasses import asdict
from typing import Any

from django.core.management.base import CommandError, CommandParser

from django_pgbroker.domain import actions
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.errors import UnknownQueue
from django_pgbroker.domain.formatting import describe_seconds
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.text import make_printable
from django_pgbroker.management.action_command import ActionCommand, Call
from django_pgbroker.management.errors import ExitCode
from django_pgbroker.management.output.text import format_time, write_json, write_rows
from django_pgbroker.operations.actions.permissions import require
from django_pgbroker.operations.actions.queues import QueueChange, read_ageing
from django_pgbroker.operations.actions.results import ResultText
from django_pgbroker.operations.actors import read_actor
from django_pgbroker.operations.queries.overview import QueueOverview, describe_count, list_queues

_COLUMNS = (
    "queue",
    "pending",
    "oldest",
    "running",
    "scheduled",
    "parked",
    "blocked",
    "ageing",
    "paused",
    "until",
    "reason",
)


class Command(ActionCommand):
    subject = "queue"
    noun = "queue"
    help = "List, pause, resume, configure and purge queues. Run `pgbroker_queues SUBCOMMAND --help` for details."
    examples = """
manage.py pgbroker_queues list
manage.py pgbroker_queues pause mail --reason 'the relay is down' --until 2h
manage.py pgbroker_queues set mail --ageing 10
manage.py pgbroker_queues purge mail --dry-run
"""

    def add_arguments(self, parser: CommandParser) -> None:
        listing = self.add_subcommand(
            parser,
            "list",
            self.list_all,
            "List queues, longest wait first. Counts are sampled every few seconds; pgbroker_status shows their age.",
            ["", "--json"],
        )
        listing.set_defaults(covers_all_databases=True)
        self.add_read_options(listing)
        self.add_actions(parser)

    def find_queue(self, options: Namespace) -> str | None:
        return str(options.target)

    def add_target(self, parser: CommandParser, action: Action | None) -> None:
        parser.add_argument("target", metavar="QUEUE", help="The queue name.")

    def list_all(self, options: Namespace) -> None:
        queues = list_queues(options.database)
        if options.json:
            write_json(self.stdout, {"queues": [asdict(queue) | {"is_paused": queue.is_paused} for queue in queues]})
        else:
            write_rows(self.stdout, _COLUMNS, [_row(queue) for queue in queues], empty="No queues yet.")

    def perform_set(self, options: Namespace, call: Call) -> None:
        """Change the ageing. A dry run only compares it, because reordering in a transaction would block the jobs."""
        if options.dry_run:
            require(read_actor(options.actor, "command", options.reason), options.action, queue=options.target)
            read_ageing(options.ageing)
            change = QueueChange(_find(options).ageing_seconds != options.ageing, 0, is_complete=False)
        else:
            change = call(options.target)
        self._print_change(options, change)

    def encode_no_change(self, options: Namespace) -> dict[str, Any]:
        """Use the JSON keys of ``set`` for that subcommand."""
        if options.action is actions.SET_QUEUE:
            return _encode_change(QueueChange(is_changed=False, reordered=0, is_complete=False), options)
        return super().encode_no_change(options)

    def _print_change(self, options: Namespace, change: QueueChange) -> None:
        is_partial = not options.dry_run and not change.is_complete
        is_unchanged = not (change.is_changed or change.reordered)
        would = "would be " if options.dry_run else ""
        text = ResultText(
            options.action, f"{self.describe_target(options)} (ageing {options.ageing} s)", is_dry_run=options.dry_run
        )
        sentence = " ".join(message.text for message in text.describe(change))
        if options.json:
            self.write_result(_encode_change(change, options))
        elif self.stdout.isatty():
            if not (is_partial or is_unchanged):
                self.stdout.write(make_printable(sentence))
        else:
            rows = [
                (options.target, f"{would}{'changed' if change.is_changed else 'unchanged'}", str(change.reordered))
            ]
            write_rows(self.stdout, ("object", "outcome", "reordered"), rows)
        if is_partial:
            raise CommandError(sentence, returncode=ExitCode.PARTIAL)
        if is_unchanged:
            raise CommandError(f"{sentence} Nothing was changed.", returncode=ExitCode.NOTHING)


def _encode_change(change: QueueChange, options: Namespace) -> dict[str, Any]:
    return change._asdict() | {"verb": actions.SET_QUEUE.name, "is_dry_run": options.dry_run}


def _find(options: Namespace) -> QueueOverview:
    queues = {queue.name: queue for queue in list_queues(options.database)}
    if options.target not in queues:
        raise UnknownQueue(f"Unknown queue {options.target!r}. {suggest(options.target, queues)}".rstrip())
    return queues[options.target]


def _row(queue: QueueOverview) -> tuple[str, ...]:
    oldest = queue.oldest_pending_seconds
    counts = (queue.running, queue.scheduled, queue.parked, queue.blocked)
    return (
        queue.name,
        describe_count(queue.pending),
        "" if oldest is None else describe_seconds(oldest),
        *map(describe_count, counts),
        f"{queue.ageing_seconds} s",
        f"by {queue.paused_by}" if queue.is_paused else "",
        format_time(queue.resume_at),
        queue.pause_reason or "",
    )
