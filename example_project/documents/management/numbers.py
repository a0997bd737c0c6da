"""Argument types for the example's commands."""

from argparse import ArgumentTypeError


def at_least_one(text: str) -> int:
    """Parse a positive integer, for ``add_argument(type=...)``."""
    if not text.isdecimal() or int(text) < 1:
        raise ArgumentTypeError(f"Expected a positive integer, got {text!r}.")
    return int(text)
