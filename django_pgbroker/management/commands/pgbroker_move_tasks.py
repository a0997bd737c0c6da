"""``manage.py pgbroker_move_tasks``: move Celery's waiting tasks between ``pgbroker://`` and another broker."""

import threading
import time
from argparse import Namespace
from collections.abc import Sequence
from contextlib import nullcontext
from importlib.util import find_spec
from typing import Any

from django.core.management.base import CommandError, CommandParser

from django_pgbroker.domain.destinations import OWN_BROKER
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.text import make_printable
from django_pgbroker.lazy import lazy_function
from django_pgbroker.management.all_databases_command import AllDatabasesCommand
from django_pgbroker.management.errors import ExitCode
from django_pgbroker.runtime.stopping import Stopping

_make_move = lazy_function("django_pgbroker.contrib.celery.moving.move.Move")
_run_move = lazy_function("django_pgbroker.contrib.celery.moving.runner.run_move")

_PROGRESS_SECONDS = 1.0


class Command(AllDatabasesCommand):
    help = (
        "Move Celery's waiting tasks from Redis or RabbitMQ to pgbroker://, or back, and list what is left. A task "
        "leaves its source only after the target has stored it. If the command fails or is killed, run it again: it "
        "recognizes the tasks that are already stored. The exit status is 0 if a final count finds no unfinished "
        "task, and 3 otherwise."
    )
    examples = """
manage.py pgbroker_move_tasks redis://localhost:6379/0 pgbroker://
manage.py pgbroker_move_tasks pgbroker:// amqp://localhost --queues mail,reports
"""

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("source", help="The URL of the broker that has the tasks.")
        parser.add_argument("target", help="The URL of the broker that gets them. One of the two is pgbroker://.")
        parser.add_argument(
            "--queues",
            "-Q",
            default="",
            metavar="NAMES",
            help="Move only these of Celery's queues, separated by commas. Defaults to those that your project names.",
        )
        parser.add_argument(
            "--unacked",
            action="store_true",
            help="Also move the tasks that Redis holds for workers. Use it only if all of them have stopped or were "
            "killed, or those tasks run twice.",
        )

    def choose_databases(self, options: Namespace) -> Sequence[str]:
        if options.source.startswith(OWN_BROKER) == options.target.startswith(OWN_BROKER):
            raise CommandError(f"Pass {OWN_BROKER} as either the source or the target.")
        if not find_spec("celery"):
            raise CommandError("This command needs Celery. Run: pip install 'django-pgbroker[celery]'")
        return super().choose_databases(options)

    def run_on_databases(self, options: Namespace, aliases: Sequence[str]) -> None:
        stopping = Stopping()
        self._shown_at = time.monotonic() if options.verbosity else float("inf")
        queues = frozenset(filter(None, map(str.strip, options.queues.split(","))))
        move = _make_move(queues, stopping.drain, self._show_progress)
        # Ctrl-C and SIGTERM wait for the end of the batch, so that no task is in both brokers.
        with stopping.on_signals() if threading.current_thread() is threading.main_thread() else nullcontext():
            try:
                _run_move(move, options.source, options.target, takes_unacked=options.unacked)
            finally:
                self.stdout.write(f"Moved {counted(move.moved, 'task')}.")
        left = move.list_left()
        self.stdout.write("Left in the source:" if left else "Nothing is left.")
        for each in left:
            self.stdout.write(f"  {make_printable(each.text)}")
        if stopping.drain.is_set() or any(each.is_unfinished for each in left):
            raise CommandError("The move isn't complete. Keep the source until it is.", returncode=ExitCode.PARTIAL)

    def _show_progress(self, move: Any) -> None:
        if move.moved and time.monotonic() - self._shown_at >= _PROGRESS_SECONDS:
            self._shown_at = time.monotonic()
            self.stderr.write(f"Moved {move.moved:,} of {counted(move.total, 'task')}.", str)
