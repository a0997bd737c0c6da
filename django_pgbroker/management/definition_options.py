"""The words of a schedule's definition as options of a command line. Used by ``pgbroker_schedules``."""

import json
from argparse import ArgumentTypeError, Namespace
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from django.core.management.base import CommandParser

from django_pgbroker.domain.schedules.job_plan import JOB_WORDS
from django_pgbroker.domain.schedules.misfire import MisfirePolicy
from django_pgbroker.domain.schedules.overlap import Overlap
from django_pgbroker.domain.schedules.recurrence import MOST_LISTED
from django_pgbroker.management.moments import read_moment, read_span

#: Words that mean nothing beside another one.
_STRANGERS = {
    "cron": {"every", "at", "anchor"},
    "every": {"cron", "at"},
    "at": {"cron", "every", "anchor", "start", "end"},
    "job": {"run_group"},
    "run_group": set(JOB_WORDS),
}


def add_words(parser: CommandParser) -> None:
    """Declare the words that are used most; all others go into ``--definition``."""
    group = parser.add_argument_group("definition")
    for name, kind, metavar, text in (
        ("job", str, "TYPE", "the job type that runs"),
        ("arguments", read_object, "JSON", "of the handler, by name"),
        ("queue", str, "NAME", "of the jobs; by default as the job type says"),
        ("cron", str, "EXPR", "five fields, as in '0 7 * * mon-fri'"),
        ("every", read_span, "SPAN", "an interval of elapsed time, as in 6h"),
        ("at", str, "TIME", "one instant, as in 2026-12-24T18:00+01:00"),
        ("tz", str, "ZONE", "the place whose clock counts, as in Europe/Berlin, or UTC"),
        ("misfire", str, "POLICY", f"what becomes of missed occurrences: {', '.join(MisfirePolicy)}"),
        ("overlap", str, "POLICY", f"while the one before has not ended: {', '.join(Overlap)}"),
        ("definition", read_object, "JSON", "further words (docs/reference/schedules.md); those above win"),
    ):
        group.add_argument(f"--{name}", type=kind, metavar=metavar, help=text)


def collect_words(options: Namespace) -> dict[str, Any]:
    """The words that were given."""
    names = ("job", "arguments", "queue", "cron", "every", "at", "tz", "misfire", "overlap")
    given = {name: getattr(options, name) for name in names if getattr(options, name) is not None}
    return {**(options.definition or {}), **given}


def merge_words(former: Mapping[str, Any], words: Mapping[str, Any]) -> dict[str, Any]:
    """A definition with some words changed; what means nothing beside them goes."""
    strangers = set().union(*(_STRANGERS.get(word, set()) for word in words))
    return {**{word: value for word, value in former.items() if word not in strangers}, **words}


def read_object(text: str) -> dict[str, Any]:
    """A JSON object, for ``type=`` of an option.

    Raises:
        ArgumentTypeError: it is none.
    """
    try:
        loaded = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise ArgumentTypeError(f"no JSON: {error}") from None
    if not isinstance(loaded, dict):
        raise ArgumentTypeError('must be a JSON object, as in \'{"text": "x"}\'')
    return loaded


def read_instant(text: str) -> datetime:
    """A time with its zone, for ``type=`` of an option.

    Raises:
        ArgumentTypeError: it is none.
    """
    moment = read_moment(text)
    if not isinstance(moment, datetime):
        raise ArgumentTypeError(f"{text!r} is no time; write one with its zone, as in 2026-03-07T00:00Z")
    return moment


def read_count(text: str) -> int:
    """How many instants, for ``type=`` of an option.

    Raises:
        ArgumentTypeError: so many are not listed.
    """
    if text.isascii() and text.isdigit() and 0 < int(text[:20]) <= MOST_LISTED:
        return int(text)
    raise ArgumentTypeError(f"{text!r} is no number of instants: a whole number from 1 to {MOST_LISTED:,}")
