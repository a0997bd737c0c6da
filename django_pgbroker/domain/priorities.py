"""Priorities as numbers and as named levels. Used by the settings, the job types and enqueue."""

from collections.abc import Mapping

from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.plain import plain

LOWEST_PRIORITY = -100
HIGHEST_PRIORITY = 100


def resolve_priority(priority: int | str, levels: Mapping[str, int]) -> int:
    """Return the number for a priority from -100 to 100 or for the name of a level. Higher priorities run first."""
    priority = plain(priority)
    if isinstance(priority, str):
        if priority not in levels:
            raise InvalidOption(
                f"priority {priority!r} is not defined in PGBROKER['PRIORITY_LEVELS']. "
                f"{suggest(priority, levels)}".rstrip()
            )
        return levels[priority]
    if type(priority) is not int or not LOWEST_PRIORITY <= priority <= HIGHEST_PRIORITY:
        named = f" or one of the levels {', '.join(map(repr, sorted(levels)))}" if levels else ""
        raise InvalidOption(
            f"priority must be an integer between {LOWEST_PRIORITY} and {HIGHEST_PRIORITY}{named}, got "
            f"{show_value(priority)}."
        )
    return priority
