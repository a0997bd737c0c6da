"""Keyset pagination, which costs the same for every page because it uses neither COUNT nor OFFSET."""

from dataclasses import dataclass
from typing import Any

from django.db.models import Min, QuerySet

#: A filter without an index scans this many rows per page, so that a rare value cannot cause a full table scan.
WINDOW_ROWS = 100_000

#: The maximum page size.
MAX_ROWS = 10_000


@dataclass(frozen=True, slots=True)
class Page:
    """One page of a list, newest first.

    Attributes:
        rows: The items on this page. A filtered page can be short or empty even if more pages follow.
        next_before: The value to pass as `before` to get the next page, or `None` on the last page.
    """

    rows: tuple[Any, ...]
    next_before: int | str | None


def read_page(
    all_rows: QuerySet[Any, Any],
    matching: QuerySet[Any, Any],
    *,
    before: int | None,
    limit: int,
    is_indexed: bool,
    window_rows: int = WINDOW_ROWS,
    order: tuple[str, ...] = ("-pk",),
) -> Page:
    """Return one page of ``matching``, newest first.

    Args:
        all_rows: The unfiltered queryset, on which the window is measured.
        matching: The filtered queryset.
        before: Return only rows with a lower ID.
        is_indexed: Whether an index returns the matching rows in ID order, so that no window is needed.
        window_rows: The number of rows to scan otherwise.
        order: Descending ID, preceded by any leading index columns that are the same in all rows.
    """
    if before is not None:
        all_rows, matching = all_rows.filter(pk__lt=before), matching.filter(pk__lt=before)
    window_end = None
    if not is_indexed:
        window = all_rows.select_related(None).order_by(*order).values("pk")[:window_rows]
        window_end = window.aggregate(edge=Min("pk"))["edge"]
        matching = matching.filter(pk__gte=window_end) if window_end is not None else matching.none()
    rows = list(matching.order_by(*order)[: limit + 1])
    if len(rows) > limit:
        return Page(tuple(rows[:limit]), rows[limit - 1].pk)
    # exists() would drop the ordering and scan the table instead of the index.
    has_more = window_end is not None and bool(all_rows.filter(pk__lt=window_end).order_by(*order).values("pk")[:1])
    return Page(tuple(rows), window_end if has_more else None)
