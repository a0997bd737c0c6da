"""Options for durations, times, IDs, fingerprints and pagination."""

from argparse import ArgumentTypeError
from datetime import datetime, timedelta

from django.core.management.base import CommandParser, OutputWrapper

from django_pgbroker.domain.durations import parse_seconds
from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.validation import (
    MAX_DELAY,
    MAX_ID,
    ProjectTime,
    read_fingerprint,
    remove_result_key,
    write_fingerprint,
)
from django_pgbroker.operations.pages import MAX_ROWS, Page
from django_pgbroker.operations.queries.lookups import read_clock

DURATION_HELP = "such as 90s, 15min, 2h or 7d"
TIME_HELP = "a time (2026-11-30T08:00+01:00, 2026-11-30T07:00Z) or a duration (2h)"


def parse_duration(text: str) -> timedelta:
    """Parse an option that is a duration of up to 100 years."""
    seconds = parse_seconds(text)
    if seconds is None or seconds > MAX_DELAY.total_seconds():
        raise ArgumentTypeError(
            f"{text!r} is not a valid duration. Use a number and a unit, {DURATION_HELP}, up to 100 years."
        )
    return timedelta(seconds=seconds)


def parse_time_or_duration(text: str) -> datetime | timedelta:
    """Parse an option that is a time with a time zone, or a duration before or after now."""
    if parse_seconds(text) is not None:
        return parse_duration(text)
    try:
        value = ProjectTime.localize(datetime.fromisoformat(text.strip()))
    except ValueError:
        raise ArgumentTypeError(f"{text!r} is not a valid time or duration. Use {TIME_HELP}.") from None
    if value.utcoffset() is None:
        raise ArgumentTypeError(f"{text!r} has no time zone. Append Z for UTC, or an offset such as +01:00.")
    return value


def resolve_past_time(value: datetime | timedelta | None, database: str) -> datetime | None:
    """Convert a duration to that long ago, by the database's clock. Return a time or ``None`` unchanged."""
    return read_clock(database) - value if isinstance(value, timedelta) else value


def add_paging_options(parser: CommandParser) -> None:
    """Add ``--after`` and ``--limit``."""
    parser.add_argument(
        "--after", type=parse_id, metavar="ID", help="Continue after this ID, the last of the previous page."
    )
    add_limit_option(parser)


def add_limit_option(parser: CommandParser) -> None:
    """Add only ``--limit``, for a list that is not paginated by ID."""
    parser.add_argument(
        "--limit", type=_parse_limit, default=100, metavar="N", help="List at most N rows. Defaults to 100."
    )


def write_next_page_hint(err: OutputWrapper, page: Page) -> None:
    """Print the option for the next page, if there is one."""
    if page.next_before is not None:
        err.write(f"There may be more results. Continue with --after {page.next_before}", lambda text: text)


def parse_id(text: str) -> int:
    """Parse an option that is an ID."""
    number = remove_result_key(text)
    if number.isascii() and number.isdigit() and 0 < int(number[:20]) <= MAX_ID:
        return int(number)
    raise ArgumentTypeError(f"{text!r} is not a valid ID. Use a positive integer.")


def parse_fingerprint(text: str) -> str:
    """Parse an option that is an error fingerprint."""
    try:
        return write_fingerprint(read_fingerprint(text))
    except InvalidOption as error:
        raise ArgumentTypeError(str(error)) from None


def _parse_limit(text: str) -> int:
    if text.isascii() and text.isdigit() and 0 < int(text[:20]) <= MAX_ROWS:
        return int(text)
    raise ArgumentTypeError(f"Expected an integer between 1 and {MAX_ROWS:,}, got {text!r}.")
