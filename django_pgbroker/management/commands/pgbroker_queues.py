"""``manage.py pgbroker_queues``: list queues, pause and resume them, change their ageing, purge what is pending."""

from argparse import Namespace
from collections.abc import Callable
from dataclasses import asdict
from functools import partial
from typing import Any

from django.core.management.base import CommandError, CommandParser

from django_pgbroker.domain import verbs
from django_pgbroker.domain.durations import describe_seconds
from django_pgbroker.domain.errors import UnknownQueue, VerbRefused
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.plurals import counted
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.verb_report import VerbReport
from django_pgbroker.domain.verbs import Verb
from django_pgbroker.management.exit_codes import ExitCode
from django_pgbroker.management.job_selection import MOST_COUNTED, ROWS_COUNTED, add_foreground_option
from django_pgbroker.management.listing import write_json, write_moment, write_rows
from django_pgbroker.management.moments import MOMENT_HELP, read_moment
from django_pgbroker.management.verb_command import VerbCommand
from django_pgbroker.operations.actors import read_actor
from django_pgbroker.operations.job_changes import Asking, count_matching
from django_pgbroker.operations.job_verbs import purge_queue
from django_pgbroker.operations.overview import QueueOverview, describe_count, list_queues
from django_pgbroker.operations.permissions import require
from django_pgbroker.operations.queues import (
    QueueChange,
    pause_queue,
    read_ageing,
    resume_queue,
    set_queue,
)

_HEAD = (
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


class Command(VerbCommand):
    """Lists queues and changes them."""

    help = "List, pause, resume, configure and purge queues. Run `pgbroker_queues SUBCOMMAND --help` for details."
    examples = """
manage.py pgbroker_queues list
manage.py pgbroker_queues pause mail --reason 'the relay is down' --until 2h
manage.py pgbroker_queues set mail --ageing 10
manage.py pgbroker_queues purge mail --dry-run
"""

    def add_arguments(self, parser: CommandParser) -> None:
        """Declare the subcommands."""
        listing = self.add_subcommand(
            parser,
            "list",
            self.list_all,
            "List queues, longest wait first. Counts are sampled every few seconds; pgbroker_status shows their age.",
            "manage.py pgbroker_queues list\nmanage.py pgbroker_queues list --json",
        )
        self.add_read_options(listing)
        pause = self._add(
            parser,
            "pause",
            self.pause,
            "Pause a queue. Running jobs continue. Pausing again replaces the previous reason and end time.",
            "mail --reason 'the relay is down'\nmail --until 2h --as ada",
            verb=verbs.PAUSE_QUEUE,
        )
        text = f"Resume automatically at {MOMENT_HELP} from now. By default, the queue stays paused."
        pause.add_argument("--until", type=read_moment, metavar="WHEN", help=text)
        self._add(parser, "resume", self.resume, "Resume a paused queue.", "mail", verb=verbs.RESUME_QUEUE)
        change = self._add(
            parser,
            "set",
            self.set,
            "Change a queue's priority ageing and reorder its jobs.",
            "mail --ageing 10",
            verb=verbs.SET_QUEUE,
        )
        text = "Treat a job as one priority level higher for every SECONDS it waits. Use 0 to ignore priorities."
        change.add_argument("--ageing", type=int, metavar="SECONDS", required=True, help=text)
        purge = self._add(
            parser,
            "purge",
            self.purge,
            "Cancel all pending jobs in a queue. Scheduled, blocked, parked and running jobs are not affected.",
            "mail --dry-run\nmail --reason 'enqueued by mistake' --yes",
            verb=verbs.PURGE_QUEUE,
        )
        add_foreground_option(purge)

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
        lines = "\n".join(f"manage.py pgbroker_queues {name} {line}" for line in examples.splitlines())
        own = self.add_subcommand(parser, name, run, purpose, lines)
        own.add_argument("queue", metavar="QUEUE", help="The queue name.")
        self.add_verb_options(own, verb)
        return own

    def list_all(self, options: Namespace) -> None:
        """Read all and print them."""
        queues = list_queues(options.database)
        if options.json:
            write_json(self.stdout, {"queues": [asdict(queue) | {"is_paused": queue.is_paused} for queue in queues]})
        else:
            write_rows(self.stdout, _HEAD, [_row(queue) for queue in queues], empty="No queues yet.")

    def pause(self, options: Namespace) -> None:
        """Pause one."""
        self._switch(
            options,
            verbs.PAUSE_QUEUE,
            partial(pause_queue, until=options.until),
            "is already paused with these options",
        )

    def resume(self, options: Namespace) -> None:
        """Resume one."""
        self._switch(options, verbs.RESUME_QUEUE, resume_queue, "is not paused")

    def _switch(self, options: Namespace, verb: Verb, act: Callable[..., bool], otherwise: str) -> None:
        asking = self.read_asking(options)

        def switch() -> VerbReport:
            if not act(options.queue, **asking):
                raise VerbRefused(f"Queue {options.queue!r} {otherwise}. Nothing was changed.")
            return VerbReport(verb.name, changed=1)

        self.carry_out(options, switch, is_many=False, target=options.queue)

    def set(self, options: Namespace) -> None:
        """Change the ageing of one. A trial looks at the setting alone: it must not hold the jobs up."""
        asking: dict[str, Any] = {**self.read_asking(options)}
        if options.dry_run:
            require(read_actor(asking["actor"], "command", options.reason), verbs.SET_QUEUE, queue=options.queue)
            read_ageing(options.ageing)
            queue = _find(options)
            change = QueueChange(queue.ageing_seconds != options.ageing, 0, is_complete=False)
        else:
            change = set_queue(options.queue, ageing_seconds=options.ageing, **asking)
        self._print_change(options, change)

    def encode_no_change(self, options: Namespace) -> dict[str, Any]:
        """Use the JSON keys of ``set`` for that subcommand."""
        if options.verb is verbs.SET_QUEUE:
            return _encode_change(QueueChange(is_changed=False, reordered=0, is_complete=False), options)
        return super().encode_no_change(options)

    def _print_change(self, options: Namespace, change: QueueChange) -> None:
        is_partial = not options.dry_run and not change.is_complete
        is_unchanged = not (change.is_changed or change.reordered)
        would = "would be " if options.dry_run else ""
        status = f"{would or 'was '}changed to" if change.is_changed else "is already"
        sentence = f"The ageing of queue {options.queue!r} {status} {options.ageing} s."
        if change.reordered:
            sentence += f" {counted(change.reordered, 'job was', 'jobs were')} reordered."
        if options.json:
            self.write_result(_encode_change(change, options))
        elif self.stdout.isatty():
            if not (is_partial or is_unchanged):
                self.stdout.write(sentence)
        else:
            rows = [(options.queue, f"{would}{'changed' if change.is_changed else 'unchanged'}", str(change.reordered))]
            write_rows(self.stdout, ("object", "outcome", "reordered"), rows)
        if is_partial:
            raise CommandError(
                f"{sentence} Some jobs may still be in the old order because an enqueuing transaction is open. Run "
                "this command again later with the same value.",
                returncode=ExitCode.IN_PART,
            )
        if is_unchanged:
            raise CommandError(f"{sentence} Nothing was changed.", returncode=ExitCode.NOTHING)

    def purge(self, options: Namespace) -> None:
        """Cancel what is pending."""
        asking = self.read_asking(options)
        once = partial(purge_queue, options.queue, **asking)
        wholly = Asking(**asking, in_background=False) if options.foreground else asking
        chosen = JobFilter(states=(JobState.PENDING.label,), queue=options.queue)
        self.carry_out(
            options,
            partial(purge_queue, options.queue, **wholly),
            is_many=True,
            noun="job",
            trial=once,
            matches=partial(
                count_matching, verbs.PURGE_QUEUE, chosen, most=MOST_COUNTED, rows=ROWS_COUNTED, using=options.database
            ),
        )


def _encode_change(change: QueueChange, options: Namespace) -> dict[str, Any]:
    return change._asdict() | {"verb": verbs.SET_QUEUE.name, "is_dry_run": options.dry_run}


def _find(options: Namespace) -> QueueOverview:
    queues = {queue.name: queue for queue in list_queues(options.database)}
    if options.queue not in queues:
        raise UnknownQueue(f"Unknown queue {options.queue!r}. {suggest(options.queue, queues)}".rstrip())
    return queues[options.queue]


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
        write_moment(queue.resume_at),
        queue.pause_reason or "",
    )
