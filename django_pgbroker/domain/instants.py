"""Times as whole numbers, for positions in lists that are ordered by time."""

from datetime import UTC, datetime, timedelta

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_LATEST = (datetime.max.replace(tzinfo=UTC) - _EPOCH) // timedelta(microseconds=1)


def to_microseconds(when: datetime) -> int:
    """Microseconds from 1970 to an aware time."""
    return (when - _EPOCH) // timedelta(microseconds=1)


def from_microseconds(number: int) -> datetime:
    """The time that ``to_microseconds`` wrote, or the nearest one that exists."""
    return _EPOCH + timedelta(microseconds=min(max(number, 0), _LATEST))
