"""Read a schedule option that has a fixed set of values."""

from enum import StrEnum

from django_pgbroker.domain.errors import InvalidSchedule, show_value


def read_choice[Kind: StrEnum](name: str, value: object, kind: type[Kind]) -> Kind:
    """Validate a schedule option that is a member of the enum ``kind``, or raise ``InvalidSchedule``."""
    # Not kind(value) alone: its error calls repr(), which never ends for a heavily shared structure.
    if isinstance(value, str) and value in kind:
        return kind(value)
    known = ", ".join(repr(each.value) for each in kind)
    raise InvalidSchedule(name, f"Expected one of {known}, got {show_value(value)}.")
