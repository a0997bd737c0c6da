"""Read ``PGBROKER["QUEUE_DATABASES"]``, and give each of its databases a range of IDs (decision 37)."""

from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Any
from zlib import crc32

from django_pgbroker.domain.errors import ConfigurationError, InvalidName, show_value
from django_pgbroker.domain.names import FORWARD_PREFIX, OUTBOX_QUEUE, check_job_type_name, check_queue_name
from django_pgbroker.domain.plain import plain

#: Stored IDs depend on these two values. All ranges are below 2**53, so JavaScript can represent every ID.
IDS_PER_DATABASE = 10**13
_RANGES = 899

_SETTING = "PGBROKER['QUEUE_DATABASES']"


def read_queue_databases(value: Any) -> Mapping[str, str]:
    if not isinstance(value, Mapping) or not all(isinstance(text, str) for item in value.items() for text in item):
        raise ConfigurationError(
            f"{_SETTING} must be a dict that maps queues to database aliases, such as {{'reports': 'jobs'}}, got "
            f"{show_value(value)}."
        )
    if OUTBOX_QUEUE in value:
        raise ConfigurationError(f"{_SETTING} cannot contain {OUTBOX_QUEUE!r}. Every database has that queue.")
    try:
        for pattern in value:
            check_queue_name(pattern.replace("*", "_"))
    except InvalidName as error:
        raise ConfigurationError(f"{_SETTING}: {error}") from None
    return MappingProxyType({plain(pattern): plain(alias) for pattern, alias in value.items()})


def id_range_of(alias: str) -> range:
    """Return the range of job and run group IDs of a database other than ``PGBROKER["DATABASE"]``."""
    start = (crc32(alias.encode()) % _RANGES + 1) * IDS_PER_DATABASE
    return range(start, start + IDS_PER_DATABASE)


def check_database_aliases(aliases: Sequence[str]) -> None:
    """Reject aliases that can't be part of a job type's name, or that would share an ID range."""
    owners: dict[range, str] = {}
    for alias in aliases:
        try:
            check_job_type_name(FORWARD_PREFIX + alias)
        except InvalidName:
            raise ConfigurationError(
                f"{_SETTING} can't be used with the alias {alias!r}. Use only letters, digits and _ . : - in aliases."
            ) from None
        if (owner := owners.setdefault(id_range_of(alias), alias)) != alias:
            raise ConfigurationError(
                f"{_SETTING}: The databases {owner!r} and {alias!r} would use the same job IDs. Choose another alias "
                "for the new database."
            )
