"""``manage.py pgbroker_jobs``: list jobs, look at one, and do to them what operators do."""

from argparse import Namespace
from functools import partial

from django.core.management.base import CommandParser

from django_pgbroker.domain import verbs
from django_pgbroker.management.job_page import encode_detail, write_detail
from django_pgbroker.management.job_rows import FINISHED_HEAD, LIVE_HEAD, encode_job, finished_row, live_row
from django_pgbroker.management.job_selection import add_filter_options, add_selection, read_filter
from django_pgbroker.management.job_values import LATER_HELP, place_ahead, read_priority
from django_pgbroker.management.listing import write_json, write_rows
from django_pgbroker.management.moments import read_moment
from django_pgbroker.management.paging import add_paging_options, read_id, tell_more
from django_pgbroker.management.single_job_verbs import SingleJobVerbs
from django_pgbroker.operations import job_verbs
from django_pgbroker.operations.job_detail import read_job
from django_pgbroker.operations.listing import list_jobs

#: Subcommands without options of their own: name, verb, function, purpose, an example.
_PLAIN = (
    ("cancel", verbs.CANCEL_JOB, job_verbs.cancel_jobs, "Cancel jobs. Running jobs are asked to stop.", "4711"),
    (
        "retry",
        verbs.RETRY_JOB,
        job_verbs.retry_jobs,
        "Retry jobs now. Scheduled jobs become due; dead, cancelled and expired jobs return to their queues. Filters "
        "match only scheduled jobs; use pgbroker_redrive for dead letters.",
        "--state scheduled --queue mail --yes",
    ),
    ("run-now", verbs.RUN_JOB_NOW, job_verbs.run_jobs_now, "Make scheduled jobs due now.", "--queue mail --yes"),
    (
        "release",
        verbs.RELEASE_JOB,
        job_verbs.release_jobs,
        "Release parked or blocked jobs. A job may be parked again if the cause remains. Filters match only parked "
        "jobs; release blocked jobs by ID.",
        "--type shop.charge --yes",
    ),
    (
        "discard",
        verbs.DISCARD_JOB,
        job_verbs.discard_jobs,
        "Discard dead letters. They become cancelled jobs, which retention later deletes.",
        "--state dead --finished-before 90d --reason 'too old' --yes",
    ),
)


class Command(SingleJobVerbs):
    """Lists jobs, shows one, and changes them."""

    help = "List, inspect and change jobs. Run `pgbroker_jobs SUBCOMMAND --help` for details."
    examples = """
manage.py pgbroker_jobs list --state running
manage.py pgbroker_jobs show 4711
manage.py pgbroker_jobs cancel 4711 --reason 'ordered twice'
manage.py pgbroker_jobs retry --state scheduled --queue mail --dry-run
"""

    def add_arguments(self, parser: CommandParser) -> None:
        """Declare the subcommands."""
        self._add_reads(parser)
        for name, verb, act, purpose, example in _PLAIN:
            run = partial(self.change_selected, verb=verb, act=act)
            own = self.add_subcommand(parser, name, run, purpose, f"manage.py pgbroker_jobs {name} {example}")
            add_selection(own)
            self.add_verb_options(own, verb)
        self._add_changes(parser)
        self.add_single_verbs(parser)

    def _add_reads(self, parser: CommandParser) -> None:
        listing = self.add_subcommand(
            parser,
            "list",
            self.list_matching,
            "List jobs, newest first. By default, only unfinished jobs are listed.",
            "manage.py pgbroker_jobs list --state running --state pending\n"
            "manage.py pgbroker_jobs list --state dead --type shop.charge --finished-after 24h --json\n"
            "manage.py pgbroker_jobs list --finished --limit 1000 --after 4711\n"
            "manage.py pgbroker_jobs list --group daily-2026-11-30",
        )
        add_filter_options(listing)
        listing.add_argument("--finished", action="store_true", help="List finished jobs instead of unfinished jobs.")
        text = "List the jobs in this run group (name, ID or #ID)."
        listing.add_argument("--group", metavar="GROUP", help=text)
        add_paging_options(listing)
        self.add_read_options(listing)
        show = self.add_subcommand(
            parser,
            "show",
            self.show,
            "Show a job's state, arguments, executions, dependencies and audit log.",
            "manage.py pgbroker_jobs show 4711\nmanage.py pgbroker_jobs show 4711 --json",
        )
        show.add_argument("id", type=read_id, metavar="ID", help="The job ID.")
        self.add_read_options(show)

    def _add_changes(self, parser: CommandParser) -> None:
        postpone = self.add_subcommand(
            parser,
            "postpone",
            self.postpone,
            "Postpone jobs. Jobs that would expire first are refused.",
            "manage.py pgbroker_jobs postpone 4711 --until 2h\n"
            "manage.py pgbroker_jobs postpone --queue bulk --until 2026-12-01T03:00+01:00 --yes",
        )
        add_selection(postpone)
        postpone.add_argument("--until", type=read_moment, metavar="WHEN", required=True, help=LATER_HELP)
        self.add_verb_options(postpone, verbs.POSTPONE_JOB)
        move = self.add_subcommand(
            parser,
            "move",
            self.move,
            "Move waiting jobs to another queue.",
            "manage.py pgbroker_jobs move --queue default --to mail --yes",
        )
        add_selection(move)
        move.add_argument("--to", metavar="QUEUE", required=True, help="Move the jobs to this queue, which must exist.")
        self.add_verb_options(move, verbs.MOVE_JOB)
        priority = self.add_subcommand(
            parser,
            "priority",
            self.set_priority,
            "Change the priority of waiting jobs.",
            "manage.py pgbroker_jobs priority 4711 --to 50\n"
            "manage.py pgbroker_jobs priority --tenant acme --to backfill --yes",
        )
        add_selection(priority)
        text = "Set this priority: -100 to 100 (higher runs first), or a named level."
        priority.add_argument("--to", type=read_priority, metavar="PRIORITY", required=True, help=text)
        self.add_verb_options(priority, verbs.SET_JOB_PRIORITY)

    def list_matching(self, options: Namespace) -> None:
        """Read one page and print it."""
        page = list_jobs(
            read_filter(options),
            is_finished=options.finished,
            before=options.after,
            limit=options.limit,
            group=options.group,
            using=options.database,
        )
        if options.json:
            write_json(self.stdout, {"jobs": [encode_job(job) for job in page.rows], "next_after": page.next_before})
        elif options.finished or any(state in _FINISHED for state in options.state or ()):
            rows = [finished_row(job) for job in page.rows]
            write_rows(self.stdout, FINISHED_HEAD, rows, empty="No finished jobs found.", spare=("created", "attempt"))
        else:
            rows = [live_row(job) for job in page.rows]
            write_rows(self.stdout, LIVE_HEAD, rows, empty="No waiting or running jobs found.", spare=("created",))
        tell_more(self.stderr, page)

    def show(self, options: Namespace) -> None:
        """Read one job and print it."""
        detail = read_job(options.id, using=options.database)
        if options.json:
            write_json(self.stdout, encode_detail(detail))
        else:
            write_detail(self.stdout, detail)

    def postpone(self, options: Namespace) -> None:
        """By a span or until a time."""
        act = partial(job_verbs.postpone_jobs, **place_ahead(options.until))
        self.change_selected(options, verbs.POSTPONE_JOB, act)

    def move(self, options: Namespace) -> None:
        """To a queue."""
        self.change_selected(options, verbs.MOVE_JOB, partial(job_verbs.move_jobs, queue=options.to))

    def set_priority(self, options: Namespace) -> None:
        """To a number or a level."""
        act = partial(job_verbs.set_job_priorities, priority=options.to)
        self.change_selected(options, verbs.SET_JOB_PRIORITY, act)


_FINISHED = {state.label for state in verbs.CLONE_JOB.states if state.is_finished}
