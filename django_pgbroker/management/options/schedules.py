"""The command-line options for a schedule's definition."""

from argparse import ArgumentTypeError, Namespace
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from django.core.management.base import CommandParser

from django_pgbroker.domain.payload import read_json
from django_pgbroker.domain.schedules.misfire import MisfirePolicy
from django_pgbroker.domain.schedules.recurrence import MAX_LISTED
from django_pgbroker.domain.schedules.spec import Overlap
from django_pgbroker.domain.schedules.targets import JOB_OPTIONS
from django_pgbroker.management.options.common import parse_duration, parse_time_or_duration

#: For each key of a definition, the keys that cannot be combined with it.
_CONFLICTING_KEYS = {
    "cron": {"every", "at", "anchor"},
    "every": {"cron", "at"},
    "at": {"cron", "every", "anchor", "start", "end"},
    "job": {"run_group"},
    "run_group": set(JOB_OPTIONS),
}


def add_definition_options(parser: CommandParser) -> None:
    """Add options for the most common keys. All other keys go into ``--definition``."""
    group = parser.add_argument_group("definition")
    for name, kind, metavar, text in (
        ("job", str, "TYPE", "Enqueue jobs of this type."),
        ("arguments", parse_json_object, "JSON", "Pass these keyword arguments to the handler."),
        ("queue", str, "NAME", "Enqueue the jobs in this queue. Defaults to the job type's queue."),
        ("cron", str, "EXPR", "Run on this five-field cron expression, such as '0 7 * * mon-fri'."),
        ("every", parse_duration, "DURATION", "Run at this fixed interval, such as 6h."),
        ("at", str, "TIME", "Run once at this time, such as 2026-12-24T18:00+01:00."),
        ("tz", str, "ZONE", "Use this time zone, such as Europe/Berlin. A new cron schedule defaults to TIME_ZONE."),
        ("misfire", str, "POLICY", f"Set the policy for missed occurrences: {', '.join(MisfirePolicy)}."),
        ("overlap", str, "POLICY", f"Set the policy for overlapping occurrences: {', '.join(Overlap)}."),
        ("definition", parse_json_object, "JSON", "Set any other schedule options. The flags above take precedence."),
    ):
        group.add_argument(f"--{name}", type=kind, metavar=metavar, help=text)


def read_definition_options(options: Namespace) -> dict[str, Any]:
    """Return the definition keys that were given on the command line."""
    names = ("job", "arguments", "queue", "cron", "every", "at", "tz", "misfire", "overlap")
    given = {name: getattr(options, name) for name in names if getattr(options, name) is not None}
    return {**(options.definition or {}), **given}


def merge_definition(former: Mapping[str, Any], changes: Mapping[str, Any]) -> dict[str, Any]:
    """Apply changes to a definition, and remove the existing keys that conflict with them."""
    conflicting = set().union(*(_CONFLICTING_KEYS.get(key, set()) for key in changes))
    return {**{key: value for key, value in former.items() if key not in conflicting}, **changes}


def parse_json_object(text: str) -> dict[str, Any]:
    """Parse an option that is a JSON object."""
    try:
        loaded = read_json(text)
    except ValueError as error:
        raise ArgumentTypeError(f"Invalid JSON: {error}.") from None
    if not isinstance(loaded, dict):
        raise ArgumentTypeError('Expected a JSON object, such as \'{"text": "x"}\'.')
    return loaded


def parse_time(text: str) -> datetime:
    """Parse an option that is a time with a time zone."""
    value = parse_time_or_duration(text)
    if not isinstance(value, datetime):
        raise ArgumentTypeError(f"{text!r} is not a time. Use a time with a time zone, such as 2026-03-07T00:00Z.")
    return value


def parse_count(text: str) -> int:
    """Parse an option that is a number of occurrences."""
    if text.isascii() and text.isdigit() and 0 < int(text[:20]) <= MAX_LISTED:
        return int(text)
    raise ArgumentTypeError(f"Expected an integer between 1 and {MAX_LISTED:,}, got {text!r}.")
