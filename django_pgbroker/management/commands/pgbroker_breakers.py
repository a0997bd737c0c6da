"""``manage.py pgbroker_breakers``: list, show, open and close circuit breakers."""

from argparse import Namespace
from dataclasses import asdict

from django.core.management.base import CommandParser

from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.formatting import counted, describe_seconds
from django_pgbroker.management.action_command import ActionCommand
from django_pgbroker.management.output.text import format_time, write_json, write_rows
from django_pgbroker.operations.failures.breaker_overview import (
    BreakerOverview,
    find_breaker,
    list_breakers,
    read_history,
)

_COLUMNS = ("breaker", "state", "failures", "successes", "since", "probes", "by", "reason")
_HISTORY_COLUMNS = ("when", "from", "to", "by", "reason")


class Command(ActionCommand):
    subject = "breaker"
    noun = "breaker"
    help = (
        "List, open and close circuit breakers. You declare breakers in code with @job(breaker=CircuitBreaker(...)). "
        "Run `pgbroker_breakers SUBCOMMAND --help` for details."
    )
    examples = """
manage.py pgbroker_breakers list
manage.py pgbroker_breakers show resource:stripe
manage.py pgbroker_breakers open resource:stripe --reason 'Stripe maintenance'
manage.py pgbroker_breakers close resource:stripe
"""

    def add_arguments(self, parser: CommandParser) -> None:
        purpose = "List circuit breakers, tripped breakers first, with the counts for their current window."
        listing = self.add_subcommand(parser, "list", self.list_all, purpose, ["", "--json"])
        self.add_read_options(listing)
        purpose = "Show a breaker's rules, job types and recent state changes."
        self.add_show(parser, self.show, purpose, "resource:stripe")
        self.add_actions(parser)

    def find_queue(self, options: Namespace) -> str | None:
        kind, _, name = getattr(options, "target", "").partition(":")
        return name if kind == "queue" else None

    def add_target(self, parser: CommandParser, action: Action | None) -> None:
        text = "The breaker name: type:JOB_TYPE, queue:QUEUE or resource:RESOURCE."
        parser.add_argument("target", metavar="BREAKER", help=text)

    def list_all(self, options: Namespace) -> None:
        breakers = list_breakers(options.database)
        if options.json:
            write_json(self.stdout, {"breakers": [_as_json(each) for each in breakers]})
        else:
            write_rows(
                self.stdout, _COLUMNS, [_row(each) for each in breakers], empty="No circuit breakers are declared."
            )

    def show(self, options: Namespace) -> None:
        breaker = find_breaker(options.target, options.database)
        history = read_history(breaker.id, options.database)
        if options.json:
            write_json(self.stdout, _as_json(breaker) | {"history": [asdict(change) for change in history]})
            return
        write_rows(self.stdout, ("field", "value"), _fields(breaker), full_width=True)
        self.stdout.write("")
        rows = [
            (format_time(each.occurred_at), each.from_state, each.to_state, each.actor or "", each.reason or "")
            for each in history
        ]
        write_rows(self.stdout, _HISTORY_COLUMNS, rows, empty="No state changes yet.")


def _as_json(breaker: BreakerOverview) -> dict[str, object]:
    return asdict(breaker) | {"is_tripped": breaker.is_tripped}


def _row(breaker: BreakerOverview) -> tuple[str, ...]:
    return (
        breaker.name,
        breaker.state,
        str(breaker.failures),
        str(breaker.successes),
        format_time(breaker.changed_at) if breaker.is_tripped else "",
        _describe_probes(breaker),
        breaker.changed_by or "",
        breaker.change_reason or "",
    )


def _describe_probes(breaker: BreakerOverview) -> str:
    if breaker.state == "open":
        return f"from {format_time(breaker.probes_at)}" if breaker.probes_at else "none (opened manually)"
    return ", ".join(map(str, breaker.probe_ids))


def _fields(breaker: BreakerOverview) -> list[tuple[str, str]]:
    rules = (
        f"opens at {counted(breaker.failure_count, 'failure')} and a {breaker.failure_share:.0%} failure rate within "
        f"{describe_seconds(breaker.window_seconds)}; stays open for {describe_seconds(breaker.open_seconds)}; "
        f"{counted(breaker.probe_count, 'probe')}"
    )
    return [
        ("breaker", breaker.name),
        ("state", breaker.state),
        ("since", format_time(breaker.changed_at)),
        ("by", breaker.changed_by or ""),
        ("reason", breaker.change_reason or ""),
        ("probes", _describe_probes(breaker)),
        (
            "current window",
            f"{counted(breaker.failures, 'failure')}, {counted(breaker.successes, 'success', 'successes')}",
        ),
        ("rules", rules),
        ("job types", ", ".join(breaker.job_types)),
        ("queue", breaker.queue or ""),
    ]
