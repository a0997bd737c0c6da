"""``manage.py pgbroker_signals``: list and send workflow signals."""

from argparse import Namespace
from typing import Any

from django.core.management.base import CommandParser

from django_pgbroker.management.action_command import ActionCommand, Call
from django_pgbroker.management.options.common import add_paging_options, write_next_page_hint
from django_pgbroker.management.output.text import format_time, write_json, write_rows
from django_pgbroker.operations.pages import Page
from django_pgbroker.operations.workflows.signal_overview import (
    MAX_AWAITED,
    Awaited,
    AwaitedSignals,
    check_tenant,
    is_awaited,
    list_awaited_signals,
    list_sent_signals,
)
from django_pgbroker.presenters.dependencies import describe_unstarted

_COLUMNS = ("signal", "tenant", "state", "jobs", "nearest deadline", "sent", "by")

_AWAITED, _SENT = "awaited", "sent"


class Command(ActionCommand):
    subject = "signal"
    noun = "signal"
    help = "List and send workflow signals. Run `pgbroker_signals SUBCOMMAND --help` for details."
    examples = """
manage.py pgbroker_signals list
manage.py pgbroker_signals list --state awaited
manage.py pgbroker_signals send paid-order-7 --payload '{"by": "finance"}'
"""

    def add_arguments(self, parser: CommandParser) -> None:
        purpose = f"List up to {MAX_AWAITED} signals that jobs are waiting for, then sent signals, newest first."
        listing = self.add_subcommand(parser, "list", self.list_all, purpose, ["", "--state awaited --json"])
        text = f"Show only signals in this state: {_AWAITED} or {_SENT}."
        listing.add_argument("--state", choices=(_AWAITED, _SENT), metavar="STATE", help=text)
        add_paging_options(listing)
        self.add_read_options(listing)
        self.add_actions(parser)

    def list_all(self, options: Namespace) -> None:
        awaited, sent = AwaitedSignals((), has_more=False), Page((), None)
        # Only the first page includes awaited signals.
        if options.state != _SENT and options.after is None:
            awaited = list_awaited_signals(options.database)
        if options.state != _AWAITED:
            sent = list_sent_signals(
                before=options.after, limit=options.limit, using=options.database, with_payloads=options.json
            )
        if options.json:
            write_json(
                self.stdout,
                {
                    "awaited": [_encode_awaited(each) for each in awaited.signals],
                    "has_more_awaited": awaited.has_more,
                    "sent": [_encode_sent(each) for each in sent.rows],
                    "next_after": sent.next_before,
                },
            )
        else:
            rows = [*map(_awaited_row, awaited.signals), *map(_sent_row, sent.rows)]
            write_rows(self.stdout, _COLUMNS, rows, empty="No signals found.")
        if awaited.has_more:
            self.stderr.write(
                f"Only the first {MAX_AWAITED} awaited signals are listed, ordered by tenant and name.", str
            )
        write_next_page_hint(self.stderr, sent)

    def perform_send(self, options: Namespace, call: Call) -> None:
        options.target = options.name
        was_awaited = is_awaited(options.name, check_tenant(options.tenant, options.database), options.database)
        self.change_one(options, call)
        if not was_awaited:
            self.stderr.write(
                "No jobs are waiting for this signal. Sent signals are stored for future jobs. To check the name, "
                "run: manage.py pgbroker_signals list --state awaited",
                str,
            )


def _awaited_row(each: Awaited) -> tuple[str, ...]:
    deadline = format_time(each.deadline_at)
    if each.deadline_at is None and each.unstarted_seconds is not None:
        deadline = describe_unstarted(each.unstarted_seconds)
    return (each.name, each.tenant, _AWAITED, each.count, deadline, "", "")


def _sent_row(signal: Any) -> tuple[str, ...]:
    return (signal.name, signal.tenant.name, _SENT, "", "", format_time(signal.sent_at), signal.sent_by or "")


def _encode_awaited(each: Awaited) -> dict[str, Any]:
    return {
        "name": each.name,
        "tenant": each.tenant,
        "jobs": each.jobs,
        "deadline_at": each.deadline_at,
        "unstarted_seconds": each.unstarted_seconds,
    }


def _encode_sent(signal: Any) -> dict[str, Any]:
    return {
        "id": signal.pk,
        "name": signal.name,
        "tenant": signal.tenant.name,
        "payload": signal.payload,
        "sent_at": signal.sent_at,
        "sent_by": signal.sent_by,
    }
