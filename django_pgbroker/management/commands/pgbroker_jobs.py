"""``manage.py pgbroker_jobs``: list, show and change jobs."""

from argparse import Namespace
from contextlib import suppress
from functools import partial
from typing import Any

from django.core.management.base import CommandError, CommandParser
from django.db import DatabaseError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain import actions
from django_pgbroker.domain.action_report import ActionReport
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.job_search import SEARCH_DAYS
from django_pgbroker.domain.options import JobOptions
from django_pgbroker.domain.states import FINISHED_STATES
from django_pgbroker.management.action_command import ActionCommand, Call
from django_pgbroker.management.errors import ExitCode
from django_pgbroker.management.options.common import add_paging_options, parse_id, write_next_page_hint
from django_pgbroker.management.options.jobs import add_filter_options, add_selection, read_filter
from django_pgbroker.management.output.job_logs import encode_record, encode_stack, write_records, write_stack
from django_pgbroker.management.output.jobs import (
    FINISHED_COLUMNS,
    LIVE_COLUMNS,
    describe_error,
    encode_job,
    encode_job_detail,
    finished_row,
    live_row,
    write_job_detail,
)
from django_pgbroker.management.output.text import write_json, write_rows
from django_pgbroker.models import Job
from django_pgbroker.operations.actions.results import ResultText
from django_pgbroker.operations.enqueue.prepare import resolve_options
from django_pgbroker.operations.queries.audit_log import AuditQuery, read_audit
from django_pgbroker.operations.queries.job_detail import SHOWN_ROWS, find_job, find_job_secrets, read_job, redact_row
from django_pgbroker.operations.queries.job_finder import has_default_period, read_search, search_jobs
from django_pgbroker.operations.queries.job_list import job_exists, list_jobs
from django_pgbroker.operations.queries.job_logs import fetch_stack, read_records
from django_pgbroker.presenters.job_logs import explain_empty_log
from django_pgbroker.registry import registry

_SEARCH_HINT = (
    "A job must match every word. A word can be part of a job type, error, tag, correlation ID or text argument. "
    "IDs, queues, numbers and terms such as order_id=42 or tag:urgent must match exactly. Hidden arguments are not "
    "searched."
)
_FINISHED = {state.label for state in FINISHED_STATES}


def _search_row(job: Any) -> tuple[str, ...]:
    """Return the cells of a live or finished job for ``FINISHED_COLUMNS``."""
    if not isinstance(job, Job):
        return finished_row(job)
    cells = dict(zip(LIVE_COLUMNS, live_row(job), strict=True))
    cells["error"] = describe_error(vars(job)["error_class"], vars(job)["error_start"])
    return tuple(cells.get(name, "") for name in FINISHED_COLUMNS)


class Command(ActionCommand):
    subject = "job"
    id_options = ("id", "ids", "group")
    help = "List, inspect and change jobs. Run `pgbroker_jobs SUBCOMMAND --help` for details."
    examples = """
manage.py pgbroker_jobs list --state running
manage.py pgbroker_jobs show 4711
manage.py pgbroker_jobs cancel 4711 --reason 'ordered twice'
manage.py pgbroker_jobs retry --state scheduled --queue mail --dry-run
"""

    def add_arguments(self, parser: CommandParser) -> None:
        purpose = "List jobs, newest first. Without --search, only unfinished jobs are listed by default."
        examples = [
            "--state running --state pending",
            "--state dead --type shop.charge --finished-after 24h --json",
            "--finished --limit 1000 --after 4711",
            "--search 'charge order_id=42'",
            "--group daily-2026-11-30",
        ]
        listing = self.add_subcommand(parser, "list", self.list_matching, purpose, examples)
        add_filter_options(listing)
        listing.add_argument("--finished", action="store_true", help="List finished jobs instead of unfinished jobs.")
        add_paging_options(listing)
        self.add_read_options(listing)
        purpose = "Show a job's state, why it is waiting, its arguments, timeline and dependencies."
        self.add_show(parser, self.show, purpose, "4711")
        purpose = "Print what a job's attempts have logged."
        logs = self.add_subcommand(parser, "logs", self.print_log, purpose, ["4711", "4711 --follow"])
        logs.add_argument("-f", "--follow", action="store_true", help="Print new records until the job has finished.")
        purpose = "Print the stack of a running job's handler, or else the last stack that was saved."
        stack = self.add_subcommand(parser, "stack", self.print_stack, purpose, ["4711"])
        for each in (logs, stack):
            self.add_target(each, None)
            self.add_read_options(each)
        self.add_actions(parser)

    def find_ids(self, options: Namespace) -> list[int]:
        """A search for an ID goes to that ID's database. Any other number could be an argument."""
        ids = super().find_ids(options)
        if (text := getattr(options, "search", None)) is None or ids or options.queue:
            return ids
        search = read_search(text)
        term = (search.by_id or search).indexed_term
        with suppress(DatabaseError):  # A search in the default database doesn't depend on the others.
            if term and term.job_id and job_exists(term.job_id, get_settings().database_of_id(term.job_id)):
                return [term.job_id]
        return []

    def find_queue(self, options: Namespace) -> str | None:
        if getattr(options, "action", None) is actions.ENQUEUE_JOB and (job_type := registry.find(options.target)):
            return resolve_options(
                job_type, JobOptions(queue=options.queue, tenant=options.tenant), get_settings()
            ).queue
        return super().find_queue(options)

    def add_target(self, parser: CommandParser, action: Action | None) -> None:
        if action is actions.ENQUEUE_JOB:
            parser.add_argument("target", metavar="TYPE", help="The job type.")
        elif action and action.filter_states:
            add_selection(parser)
        else:
            parser.add_argument("id", type=parse_id, metavar="ID", help="The job ID.")

    def list_matching(self, options: Namespace) -> None:
        job_filter, is_search = read_filter(options), options.search is not None
        find = search_jobs if is_search else list_jobs
        page = find(
            job_filter,
            is_finished=options.finished,
            before=options.after,
            limit=options.limit,
            using=options.database,
        )
        if options.json:
            write_json(self.stdout, {"jobs": [encode_job(job) for job in page.rows], "next_after": page.next_before})
        elif is_search:
            rows = [_search_row(job) for job in page.rows]
            write_rows(
                self.stdout, FINISHED_COLUMNS, rows, empty="No jobs found.", optional_columns=("created", "attempt")
            )
        elif not _FINISHED.isdisjoint(options.state or ()) or (
            not options.state and (options.finished or options.fingerprint is not None)
        ):
            rows = [finished_row(job) for job in page.rows]
            write_rows(
                self.stdout,
                FINISHED_COLUMNS,
                rows,
                empty="No finished jobs found.",
                optional_columns=("created", "attempt"),
            )
        else:
            rows = [live_row(job) for job in page.rows]
            write_rows(
                self.stdout,
                LIVE_COLUMNS,
                rows,
                empty="No waiting or running jobs found.",
                optional_columns=("created",),
            )
        write_next_page_hint(self.stderr, page)
        if is_search and not (page.rows or options.json):
            is_filtered = job_filter != JobFilter(search=options.search) or options.finished
            self.stderr.write(_SEARCH_HINT + (" The other options may also hide results." if is_filtered else ""), str)
        has_finished = not options.state or not (_FINISHED - {"dead"}).isdisjoint(options.state)
        if is_search and has_finished and has_default_period(read_search(options.search), job_filter):
            hint = f"After {SEARCH_DAYS} days, finished jobs other than dead letters match only by ID or whole tag."
            self.stderr.write(f"{hint} To search further back, pass --finished-after, such as 90d.", str)

    def show(self, options: Namespace) -> None:
        detail = read_job(options.id, using=options.database)
        history = read_audit(AuditQuery(job_id=options.id), limit=SHOWN_ROWS, using=options.database).rows
        if options.json:
            write_json(self.stdout, encode_job_detail(detail, history))
        else:
            write_job_detail(self.stdout, detail, history)

    def print_log(self, options: Namespace) -> None:
        if options.json and options.follow:
            raise CommandError("--json prints one object. Remove --follow.", returncode=ExitCode.USAGE)
        job = find_job(options.id, options.database)
        secrets = find_job_secrets(job)
        records = (redact_row(each, secrets) for each in read_records(job.pk, options.database, follow=options.follow))
        if options.json:
            write_json(self.stdout, {"id": job.pk, "records": [encode_record(each) for each in records]})
        elif not write_records(self.stdout, records):
            self.stderr.write(explain_empty_log(job), str)

    def print_stack(self, options: Namespace) -> None:
        stack = fetch_stack(find_job(options.id, options.database))
        if options.json:
            write_json(self.stdout, {"id": options.id, "stack": encode_stack(stack)})
        else:
            write_stack(self.stdout, stack)

    def perform(self, options: Namespace, call: Call) -> None:
        if options.action.filter_states:
            self.change_jobs(options, call)
        else:
            self.run_action(options, partial(call, options.id), ResultText(options.action))

    def perform_clone(self, options: Namespace, call: Call) -> None:
        def clone() -> ActionReport:
            return ActionReport(options.action.name, changed=1, ids=(options.id,), created=(call(options.id).id,))

        self.run_action(options, clone, ResultText(options.action))

    def perform_reveal(self, options: Namespace, call: Call) -> None:
        if options.dry_run:
            raise CommandError("reveal is always audited. Remove --dry-run.", returncode=ExitCode.USAGE)
        values = call(options.id)
        write_json(self.stdout, {"id": options.id, "arguments": values} if options.json else values)

    def perform_enqueue(self, options: Namespace, call: Call) -> None:
        self.run_action(options, partial(call, options.target), ResultText(options.action, f"job {options.target!r}"))
