"""``manage.py pgbroker_groups``: list, show, draw, cancel, redrive and seal run groups."""

from argparse import BooleanOptionalAction, Namespace
from functools import partial

from django.core.management.base import CommandError, CommandParser

from django_pgbroker.domain import actions
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.domain.workflows.group_filter import GroupFilter
from django_pgbroker.management.action_command import SHOWN_ENTRIES, ActionCommand, Call
from django_pgbroker.management.options.common import add_paging_options, parse_id, write_next_page_hint
from django_pgbroker.management.output.graph import draw_graph, encode_graph
from django_pgbroker.management.output.run_groups import (
    GROUP_COLUMNS,
    encode_group,
    encode_group_detail,
    group_row,
    write_group_detail,
)
from django_pgbroker.management.output.text import write_json, write_rows
from django_pgbroker.operations.actions.job_matcher import Matches
from django_pgbroker.operations.queries.audit_log import AuditQuery, read_audit
from django_pgbroker.operations.queries.lookups import read_clock
from django_pgbroker.operations.workflows.dependency_graph import MAX_NODES, read_group_graph, read_job_graph
from django_pgbroker.operations.workflows.group_overview import find_group, list_groups


class Command(ActionCommand):
    subject = "run_group"
    noun = "run group"
    id_options = ("target", "group", "job")
    help = "List, inspect, cancel, redrive and seal run groups. Run `pgbroker_groups SUBCOMMAND --help` for details."
    examples = """
manage.py pgbroker_groups list --state failed
manage.py pgbroker_groups show daily-2026-11-30
manage.py pgbroker_groups graph daily-2026-11-30
manage.py pgbroker_groups redrive daily-2026-11-30 --dry-run
"""

    def add_arguments(self, parser: CommandParser) -> None:
        self._add_listing(parser)
        purpose = "Show a run group's progress, members and dependent jobs."
        self.add_show(parser, self.show, purpose, "daily-2026-11-30")
        self._add_graph(parser)
        self.add_actions(parser)

    def add_target(self, parser: CommandParser, action: Action | None) -> None:
        parser.add_argument("target", metavar="GROUP", help="The group's name, ID or #ID.")
        _add_tenant(parser)

    def _add_listing(self, parser: CommandParser) -> None:
        purpose = "List run groups, newest first."
        examples = ["--state failed", "--overdue --json", "--text daily --limit 20"]
        listing = self.add_subcommand(parser, "list", self.list_matching, purpose, examples)
        states = [state.label for state in GroupState]
        listing.add_argument(
            "--state", choices=states, metavar="STATE", help=f"Show groups in this state: {', '.join(states)}."
        )
        for name, description in (
            ("unsealed", "that still accept jobs"),
            ("overdue", "that are past their seal deadline"),
        ):
            text = f"Show only groups {description}. Use --no-{name} to exclude them."
            listing.add_argument(f"--{name}", action=BooleanOptionalAction, help=text)
        listing.add_argument("--tenant", metavar="NAME", help="Show groups of this tenant.")
        listing.add_argument("--text", metavar="TEXT", help="Show groups whose name contains this text, ignoring case.")
        add_paging_options(listing)
        self.add_read_options(listing)

    def _add_graph(self, parser: CommandParser) -> None:
        purpose = f"Draw the dependency graph of a run group or a job, up to {MAX_NODES} jobs."
        examples = ["daily-2026-11-30", "--job 4711", "daily-2026-11-30 --ascii"]
        graph = self.add_subcommand(parser, "graph", self.graph, purpose, examples)
        graph.add_argument(
            "group", nargs="?", metavar="GROUP", help="The group's name, ID or #ID. Omit it to use --job."
        )
        graph.add_argument("--job", type=parse_id, metavar="ID", help="Draw the graph around this job.")
        _add_tenant(graph)
        graph.add_argument("--ascii", action="store_true", help="Use only ASCII characters.")
        self.add_read_options(graph)

    def list_matching(self, options: Namespace) -> None:
        group_filter = GroupFilter(
            state=options.state,
            unsealed=options.unsealed,
            overdue=options.overdue,
            tenant=options.tenant,
            text=options.text,
        )
        page = list_groups(group_filter, before=options.after, limit=options.limit, using=options.database)
        if options.json:
            groups = [encode_group(each) for each in page.rows]
            write_json(self.stdout, {"groups": groups, "next_after": page.next_before})
        else:
            write_rows(
                self.stdout,
                GROUP_COLUMNS,
                [group_row(each) for each in page.rows],
                empty="No run groups found.",
            )
        write_next_page_hint(self.stderr, page)

    def show(self, options: Namespace) -> None:
        detail = find_group(options.target, tenant=options.tenant, using=options.database)
        query = AuditQuery(run_group=detail.overview.pk)
        history = read_audit(query, limit=SHOWN_ENTRIES, using=options.database).rows
        if options.json:
            write_json(self.stdout, encode_group_detail(detail, history))
        else:
            write_group_detail(self.stdout, detail, history)

    def graph(self, options: Namespace) -> None:
        """Draw the dependency graph of a run group or a job."""
        if (options.group is None) == (options.job is None):
            raise CommandError("Pass exactly one of GROUP and --job.")
        group_id = None
        if options.job is not None:
            graph = read_job_graph(options.job, using=options.database)
        else:
            overview = find_group(options.group, tenant=options.tenant, using=options.database).overview
            group_id = overview.pk
            graph = read_group_graph(group_id, using=options.database)
        if options.json:
            write_json(self.stdout, encode_graph(graph))
            return
        paint = self._paint if self.stdout.isatty() else str
        drawn = draw_graph(graph, is_plain=options.ascii, group_id=group_id, paint=paint)
        self.stdout.write("\n".join(drawn or ["The run group has no members."]))

    def perform(self, options: Namespace, call: Call) -> None:
        call = partial(call, options.target, tenant=options.tenant)
        if not options.action.states:
            self.change_one(options, call)
            return
        if options.action.takes_cutoff:
            call = partial(call, finished_before=read_clock(options.database))
        counts = find_group(options.target, tenant=options.tenant, using=options.database).overview.counts
        count = counts.open if options.action is actions.CANCEL_GROUP else counts.finished - counts.completed
        self.change_many(options, call, lambda: Matches(count, counts.is_exact), self.describe_target(options))

    def _paint(self, state: str) -> str:
        if state in {"completed", "sent"}:
            return str(self.style.SUCCESS(state))
        if state in {"dead", "failed", "gone"}:
            return str(self.style.ERROR(state))
        return str(self.style.WARNING(state)) if state in {"cancelled", "expired", "blocked", "awaited"} else state


def _add_tenant(parser: CommandParser) -> None:
    parser.add_argument("--tenant", metavar="NAME", help="Select the tenant if several have a group with this name.")
