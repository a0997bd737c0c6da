"""``manage.py pgbroker_workers``: list workers and send them control commands."""

from argparse import Namespace
from dataclasses import asdict
from functools import partial

from django.core.management.base import CommandParser

from django_pgbroker.domain.action_report import RefusalKind
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.errors import QueueNotServed, WorkerNotFound
from django_pgbroker.domain.formatting import describe_age, describe_seconds
from django_pgbroker.domain.worker_status import describe_queues
from django_pgbroker.management.action_command import ActionCommand, Call
from django_pgbroker.management.options.common import parse_id
from django_pgbroker.management.output.text import write_json, write_rows
from django_pgbroker.operations.actions.results import ResultText, apply_to_each
from django_pgbroker.operations.queries.overview import WorkerOverview, list_workers

_COLUMNS = (
    "id",
    "name",
    "state",
    "heartbeat",
    "running",
    "queues",
    "paused",
    "resize to",
    "host",
    "pid",
    "version",
    "uptime",
)


class Command(ActionCommand):
    subject = "worker"
    help = (
        "List workers and send them control commands. A worker applies a command within one heartbeat, and the "
        "change lasts until its process exits. Run `pgbroker_workers SUBCOMMAND --help` for details."
    )
    examples = """
manage.py pgbroker_workers list
manage.py pgbroker_workers drain 12 13 --reason 'deploy' --yes
manage.py pgbroker_workers set 12 --concurrency 20
manage.py pgbroker_workers pause-queue bulk 12
"""

    def add_arguments(self, parser: CommandParser) -> None:
        purpose = "List running workers, and workers lost in the last hour."
        listing = self.add_subcommand(parser, "list", self.list_all, purpose, ["", "--json"])
        self.add_read_options(listing)
        self.add_actions(parser)

    def add_parameters(self, parser: CommandParser, action: Action) -> None:
        """Add the IDs last, because there can be several."""
        super().add_parameters(parser, action)
        text = "Worker IDs, as shown by the list subcommand."
        parser.add_argument("ids", type=parse_id, nargs="+", metavar="ID", help=text)

    def list_all(self, options: Namespace) -> None:
        workers = list_workers(options.database)
        if options.json:
            write_json(self.stdout, {"workers": [asdict(worker) for worker in workers]})
        else:
            rows = [_row(worker) for worker in workers]
            write_rows(
                self.stdout,
                _COLUMNS,
                rows,
                empty="No workers are running.",
                optional_columns=("version", "pid", "host"),
            )

    def perform(self, options: Namespace, call: Call) -> None:
        ids = sorted(set(options.ids))
        errors = {WorkerNotFound: RefusalKind.NOT_FOUND, QueueNotServed: RefusalKind.WRONG_STATE}
        change = partial(apply_to_each, options.action, call, ids, errors)
        self.run_action(options, change, ResultText(options.action), is_many=len(ids) > 1)


def _row(worker: WorkerOverview) -> tuple[str, ...]:
    return (
        str(worker.id),
        worker.name,
        worker.presence.value,
        describe_age(worker.heartbeat_seconds_ago),
        f"{worker.running}/{worker.concurrency}",
        describe_queues(worker.queues),
        ", ".join(worker.paused_queues),
        "" if worker.ordered_concurrency is None else str(worker.ordered_concurrency),
        worker.hostname,
        str(worker.process_id),
        worker.version,
        describe_seconds(worker.started_seconds_ago),
    )
