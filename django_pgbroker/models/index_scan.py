"""Search a large table by checking a bounded number of rows in index order, whatever the planner's statistics say.

The search conditions go in the select list. In ``WHERE``, a rare value would make the query read the whole table.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from typing import Any, NamedTuple

from django.db import connections, transaction
from django.db.models import (
    BooleanField,
    Case,
    F,
    Field,
    Func,
    JSONField,
    QuerySet,
    RowRange,
    Subquery,
    Sum,
    TextField,
    Value,
    When,
    Window,
)
from django.db.models.functions import Cast, Coalesce
from django.db.models.lookups import GreaterThan, LessThan
from django.db.models.sql import Query

from django_pgbroker.jit import without_jit

#: The label of a row that doesn't match.
NO_MATCH = -1

#: A scan stops early if its rows are larger than this on average, or in total.
_BYTES_PER_ROW = 500
_MAX_BYTES = 64 * 1_048_576

# The planner assumes that a LIMIT it can't evaluate keeps a tenth of the rows. That makes it walk the index instead
# of sorting.
_LIMITED = "(%(subquery)s LIMIT (SELECT %(limit)s)) AS scanned"


@dataclass(frozen=True, kw_only=True)
class IndexScan:
    """A walk along one index, backward unless ``is_ascending``.

    Attributes:
        rows: The rows, filtered only by conditions that the index serves.
        label: An integer expression that classifies a row, or ``NO_MATCH``.
        limit: The maximum number of rows to check.
        pinned: The leading columns of the index, which have the same value in all ``rows``.
        key: The other columns of the index.
        start: The ``last_key`` of the scan to continue.
        size: An expression for the number of bytes that ``label`` reads, if they can be many.
    """

    rows: QuerySet[Any, Any]
    label: Any
    limit: int
    pinned: Sequence[str] = ()
    key: Sequence[str] = ("id",)
    id_column: str = "id"
    start: Sequence[Any] = ()
    size: Any = None
    is_ascending: bool = False

    def as_subquery(self) -> Subquery:
        rows, label = self.rows, self.label
        order = [name if self.is_ascending else f"-{name}" for name in (*self.pinned, *self.key)]
        if self.start:
            fields = map(rows.model._meta.get_field, self.key)
            start = [Cast(Value(value), field) for value, field in zip(self.start, fields, strict=True)]
            rows = rows.filter((GreaterThan if self.is_ascending else LessThan)(_row(self.key), _row(start)))
        if self.size is not None:
            bytes_read = Coalesce(Window(Sum(self.size), order_by=order, frame=RowRange(end=-1)), 0)
            label = Case(When(LessThan(bytes_read, min(self.limit * _BYTES_PER_ROW, _MAX_BYTES)), then=label))
        key = {f"key_{number}": F(name) for number, name in enumerate(self.key)}
        results = [
            "count(label) = count(*) AND count(*) < %(limit)s",
            "count(label)",
            *(f"array_agg({name}) FILTER (WHERE label <> {NO_MATCH})" for name in ("row_id", "label")),
            "(array_agg(row_time))[count(label)]",
            *(
                f"json_build_array({', '.join(f'(array_agg({name}))[{at}]' for name in key)})"
                for at in (1, "count(label)")
            ),
        ]
        return Subquery(
            rows.order_by(*order).values(row_id=F(self.id_column), row_time=F("created_at"), label=label, **key),
            template=f"(SELECT json_build_array({', '.join(results)})::text FROM {_LIMITED})",  # noqa: S608
            limit=self.limit,
            output_field=JSONField(),
        )


class ScanResult(NamedTuple):
    #: The label of each matching row, by ID.
    labels: dict[int, int]
    is_complete: bool
    checked: int
    #: These describe the first and last rows that were checked, as JSON values.
    last_created_at: str
    first_key: list[Any]
    last_key: list[Any]

    @property
    def restart(self) -> list[Any]:
        """The ``start`` that repeats the scan without rows added since. Every key ends with the ID."""
        return [*self.first_key[:-1], self.first_key[-1] + 1] if self.checked and self.first_key else []


def run_scans(scans: Mapping[str, IndexScan]) -> dict[str, ScanResult]:
    """Run the scans in one query, so that a job that moves between tables is seen once."""
    if not scans:
        return {}
    query = Query(None)
    for name, scan in scans.items():
        query.add_annotation(scan.as_subquery(), name)
    alias = next(iter(scans.values())).rows.db
    is_by_type = any("job_type_id" in scan.pinned for scan in scans.values())
    with without_sorting(alias) if is_by_type else nullcontext(), without_jit(connections[alias]):
        [row] = query.get_compiler(alias).results_iter()
    results = {}
    for name, values in zip(scans, row, strict=True):
        # Django turns the subquery into NULL if the queryset is none().
        is_complete, checked, ids, labels, *ends = values or (True, 0, None, None, "", [], [])
        results[name] = ScanResult(dict(zip(ids or (), labels or (), strict=True)), is_complete, checked, *ends)
    return results


@contextmanager
def without_sorting(alias: str) -> Iterator[None]:
    """Make the block's queries read in index order. The block is rolled back, which restores the setting.

    Without statistics, the planner expects one dead letter of each job type, and would read and sort them all.
    """
    query = Query(None)
    query.add_annotation(Func(template="set_config('enable_sort', 'off', true)", output_field=TextField()), "setting")
    with transaction.atomic(alias):
        list(query.get_compiler(alias).results_iter())
        yield
        transaction.set_rollback(True, alias)


def has_id(ids: list[int]) -> Func:
    """Like ``pk__in``. Without statistics, the planner expects 100 listed IDs to match half of a partition."""
    template = "%(expressions)s::bigint[])::bigint[])"
    return Func("pk", Value(ids), template=template, arg_joiner=" = ANY ((SELECT ", output_field=BooleanField())


def _row(columns: Sequence[Any]) -> Func:
    return Func(*columns, template="(%(expressions)s)", output_field=Field())
