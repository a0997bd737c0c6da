"""Read large JSON columns one batch of bytes at a time."""

from collections.abc import Sequence
from functools import reduce
from operator import add
from typing import Any

from django.db.models import BigIntegerField, Func, QuerySet


class EstimatedSize(Func):
    """The bytes of a JSON column before compression. See the SQL fragment ``estimated_size``."""

    arity = 1
    output_field = BigIntegerField()
    template = """
        coalesce(CASE WHEN pg_column_compression(%(expressions)s) IS NULL THEN pg_column_size(%(expressions)s)
        WHEN pg_column_size(%(expressions)s) <= 65536 THEN pg_column_size(%(expressions)s #> '{}')
        ELSE pg_column_size(%(expressions)s)::bigint * 100 END, 0)
    """


def without_values(rows: QuerySet[Any, Any], *columns: str) -> QuerySet[Any, Any]:
    """Defer the columns, and annotate their total size as ``value_bytes``."""
    sized: QuerySet[Any, Any] = rows.defer(*columns).annotate(value_bytes=reduce(add, map(EstimatedSize, columns)))
    return sized


def load_values(source: QuerySet[Any, Any], rows: Sequence[Any], *columns: str) -> list[Any]:
    """Read the deferred columns of rows with one query. Return the rows that still exist."""
    found = source.filter(pk__in=[row.pk for row in rows]).values_list("pk", *columns)
    values = {pk: dict(zip(columns, each, strict=True)) for pk, *each in found}
    for row in rows:
        vars(row).update(values.get(row.pk, {}))
    return [row for row in rows if row.pk in values]
