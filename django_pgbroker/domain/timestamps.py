"""Convert datetimes to and from integers, for the pagination cursors of lists that are ordered by time."""

from datetime import UTC, datetime, timedelta

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_LATEST = (datetime.max.replace(tzinfo=UTC) - _EPOCH) // timedelta(microseconds=1)


def to_microseconds(when: datetime) -> int:
    """Return the microseconds since 1970 of an aware datetime."""
    return (when - _EPOCH) // timedelta(microseconds=1)


def from_microseconds(number: int) -> datetime:
    """Reverse ``to_microseconds()``. A number that is out of range gives the nearest valid time."""
    return _EPOCH + timedelta(microseconds=min(max(number, 0), _LATEST))
