"""``manage.py pgbroker_limits``: list limits, show their usage, and change them at run time."""

from argparse import Namespace
from typing import Any

from django.core.management.base import CommandParser
from django.utils import translation

from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.limits.declared import LimitValue
from django_pgbroker.domain.limits.rules import LimitKind
from django_pgbroker.management.action_command import SHOWN_ENTRIES, ActionCommand
from django_pgbroker.management.output.audit import encode_entry
from django_pgbroker.management.output.rendering import write_page
from django_pgbroker.management.output.text import write_json, write_rows
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.limits.overview import LimitOverview, find_limit, list_limits, read_job_types
from django_pgbroker.operations.queries.audit_log import AuditQuery, read_audit
from django_pgbroker.presenters.limits import describe_busiest, describe_count, limit_sections
from django_pgbroker.presenters.text import describe_value
from django_pgbroker.runtime.declarations import declare_late_types

_COLUMNS = ("limit", "kind", "value", "declared", "by", "usage", "parked")


class Command(ActionCommand):
    subject = "limit"
    noun = "limit"
    help = (
        "List and change concurrency limits, rate limits and tenant weights. Run `pgbroker_limits SUBCOMMAND --help` "
        "for details."
    )
    examples = """
manage.py pgbroker_limits list
manage.py pgbroker_limits show stripe
manage.py pgbroker_limits set stripe --rate 50 --reason 'Stripe is returning 429'
manage.py pgbroker_limits reset stripe
"""

    def add_arguments(self, parser: CommandParser) -> None:
        purpose = "List limits, each with the usage of its busiest key and the number of jobs that it has parked."
        listing = self.add_subcommand(parser, "list", self.list_all, purpose, ["", "--json"])
        self.add_read_options(listing)
        self.add_show(parser, self.show, "Show a limit's values, its busiest keys and its history.", "stripe")
        self.add_actions(parser)

    def add_target(self, parser: CommandParser, action: Action | None) -> None:
        text = "The name of the limit, such as shop.export, queue:mail or tenant:acme."
        parser.add_argument("target", metavar="NAME", help=text)

    def list_all(self, options: Namespace) -> None:
        declare_late_types(open_caller_gateway(options.database))
        overviews = list_limits(options.database)
        if options.json:
            write_json(self.stdout, {"limits": [_encode(each) for each in overviews]})
            return
        with translation.override("en"):
            rows = [_row(each) for each in overviews]
        write_rows(self.stdout, _COLUMNS, rows, empty="No limits are declared or set.", full_width=True)

    def show(self, options: Namespace) -> None:
        declare_late_types(open_caller_gateway(options.database))
        overviews = find_limit(options.target, options.database)
        history = read_audit(AuditQuery(limit=options.target), limit=SHOWN_ENTRIES, using=options.database).rows
        if options.json:
            limits = [_encode(each) | {"job_types": [t.name for t in read_job_types(each.limit)]} for each in overviews]
            write_json(self.stdout, {"limits": limits, "audit": [encode_entry(entry) for entry in history]})
            return
        write_page(
            self.stdout,
            lambda: [section for each in overviews for section in limit_sections(each)],
            identity=[("limit", options.target)],
            history=history,
        )


def _row(overview: LimitOverview) -> tuple[str, ...]:
    limit = overview.limit
    return (
        limit.name,
        overview.kind.label,
        describe_value(limit.value),
        describe_value(limit.declared_value),
        limit.overridden_by or "",
        describe_busiest(overview),
        "" if overview.kind is LimitKind.WEIGHT else describe_count(overview.parked),
    )


def _encode(overview: LimitOverview) -> dict[str, Any]:
    limit = overview.limit
    return {
        "name": limit.name,
        "kind": overview.kind.label,
        "value": _encode_value(limit.value),
        "declared": _encode_value(limit.declared_value),
        "overridden_at": limit.overridden_at,
        "overridden_by": limit.overridden_by,
        "key_count": overview.key_count.number,
        "parked": overview.parked.number,
        "is_exact": overview.parked.is_exact,
        "keys": [
            each._asdict() | {"parked": each.parked.number, "is_exact": each.parked.is_exact} for each in overview.keys
        ],
    }


def _encode_value(value: LimitValue | None) -> dict[str, Any] | None:
    return {"maximum": value.maximum, "per_seconds": value.per_seconds, "burst": value.burst} if value else None
