"""The ``--after`` and ``--limit`` options of list commands."""

from argparse import ArgumentTypeError

from django.core.management.base import CommandParser, OutputWrapper

from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.options import MAX_ID, read_fingerprint, write_fingerprint
from django_pgbroker.operations.pages import MAX_ROWS, Page


def add_paging_options(parser: CommandParser) -> None:
    """Add ``--after`` and ``--limit``."""
    parser.add_argument(
        "--after", type=read_id, metavar="ID", help="Continue after this ID, the last of the previous page."
    )
    add_limit_option(parser)


def add_limit_option(parser: CommandParser) -> None:
    """Add only ``--limit``, for a list that is not paginated by ID."""
    parser.add_argument(
        "--limit", type=_read_limit, default=100, metavar="N", help="List at most N rows. Defaults to 100."
    )


def tell_more(err: OutputWrapper, page: Page) -> None:
    """Print the option for the next page, if there is one."""
    if page.next_before is not None:
        err.write(f"There may be more results. Continue with --after {page.next_before}", lambda text: text)


def read_id(text: str) -> int:
    """Parse an option that is an ID."""
    if text.isascii() and text.isdigit() and 0 < int(text[:20]) <= MAX_ID:
        return int(text)
    raise ArgumentTypeError(f"{text!r} is not a valid ID. Use a positive integer.")


def read_fingerprint_word(text: str) -> str:
    """Parse an option that is an error fingerprint."""
    try:
        return write_fingerprint(read_fingerprint(text))
    except InvalidOption as error:
        raise ArgumentTypeError(str(error)) from None


def _read_limit(text: str) -> int:
    if text.isascii() and text.isdigit() and 0 < int(text[:20]) <= MAX_ROWS:
        return int(text)
    raise ArgumentTypeError(f"Expected an integer between 1 and {MAX_ROWS:,}, got {text!r}.")
