"""The command-line options that select jobs by ID or by filter."""

from argparse import BooleanOptionalAction, Namespace
from typing import Any

from django.core.management.base import CommandError, CommandParser

from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.states import JobState
from django_pgbroker.management.options.common import (
    parse_fingerprint,
    parse_id,
    parse_time_or_duration,
    resolve_past_time,
)

_TEXTS = ("queue", "type", "tenant", "error_class", "error", "fingerprint", "search", "group", "worker")
_FLAGS = ("prefetched", "overdue")
_TIMES = ("created_after", "created_before", "finished_after", "finished_before")

FILTER_EXAMPLES = "--state dead --queue mail --error 'no such order' --finished-after 2h"


def add_filter_options(parser: CommandParser) -> None:
    """Add the filter options. A job must match all that are given."""
    group = parser.add_argument_group(
        "filter", "Jobs must match every filter. WHEN is a duration ago (2h) or a time\n(2026-11-30T07:00Z)."
    )
    group.add_argument(
        "--state",
        action="append",
        choices=[state.label for state in JobState],
        metavar="STATE",
        help=f"Match jobs in this state. Can be repeated. One of: {', '.join(state.label for state in JobState)}.",
    )
    group.add_argument("--queue", metavar="NAME", help="Match jobs in this queue.")
    group.add_argument("--type", metavar="NAME", help="Match jobs of this type.")
    group.add_argument("--tenant", metavar="NAME", help="Match jobs of this tenant.")
    group.add_argument("--error-class", metavar="CLASS", help="Match the class of the last error, such as KeyError.")
    group.add_argument("--error", metavar="TEXT", help="Match jobs whose last error contains this text, ignoring case.")
    text = "Match dead letters with this error (see pgbroker_errors), or with --state, jobs that last failed with it."
    group.add_argument("--fingerprint", type=parse_fingerprint, metavar="FINGERPRINT", help=text)
    group.add_argument(
        "--search",
        metavar="TEXT",
        help="Match a search, as the admin does: by ID, queue, order_id=42, or part of a type, tag, error, correlation "
        "ID or argument.",
    )
    group.add_argument("--group", metavar="GROUP", help="Match jobs in this run group (name, ID or #ID).")
    text = "Match jobs that this worker has claimed, or finished jobs that it attempted."
    group.add_argument("--worker", type=parse_id, metavar="ID", help=text)
    text = "Match jobs that a worker has claimed but not started, or all others."
    group.add_argument("--prefetched", action=BooleanOptionalAction, help=text)
    text = "Match jobs that are running long after their timeout."
    group.add_argument("--overdue", action="store_true", default=None, help=text)
    for name in _TIMES:
        event, _, side = name.partition("_")
        help_text = f"Match jobs {event} {'at or after' if side == 'after' else 'before'} this time."
        group.add_argument(f"--{name.replace('_', '-')}", type=parse_time_or_duration, metavar="WHEN", help=help_text)


def add_selection(parser: CommandParser) -> None:
    """Add the positional IDs and the filter options."""
    parser.add_argument("ids", nargs="*", type=parse_id, metavar="ID", help="Job IDs. Omit them to use a filter.")
    add_filter_options(parser)


def read_filter(options: Namespace) -> JobFilter:
    """Return the filter, which can be empty. Durations are relative to the database's clock."""
    times: dict[str, Any] = {name: resolve_past_time(getattr(options, name), options.database) for name in _TIMES}
    return JobFilter(
        states=tuple(options.state or ()),
        queue=options.queue,
        job_type=options.type,
        tenant=options.tenant,
        error_class=options.error_class,
        error=options.error,
        fingerprint=options.fingerprint,
        search=options.search,
        run_group=options.group,
        worker=options.worker,
        prefetched=options.prefetched,
        overdue=options.overdue,
        **times,
    )


def read_selection(options: Namespace) -> list[int] | JobFilter:
    """Return the IDs or the filter. Raise ``CommandError`` unless exactly one of them was given."""
    has_filter = any(getattr(options, name) is not None for name in ("state", *_TEXTS, *_FLAGS, *_TIMES))
    if options.ids and has_filter:
        raise CommandError("Pass either job IDs or a filter, not both.")
    if options.ids:
        return list(dict.fromkeys(options.ids))
    if not has_filter:
        raise CommandError(f"No jobs selected. Pass job IDs or a filter, such as {FILTER_EXAMPLES}.")
    return read_filter(options)
