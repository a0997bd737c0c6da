"""One page of a long list: the newest rows before a position, at the same cost however long the list is.

No COUNT and no OFFSET; a filter that no index serves looks at a bounded number of rows. Used by the lists of commands.
"""

from dataclasses import dataclass
from typing import Any

from django.db.models import Min, QuerySet

#: A filter that no index serves looks at this many rows a page, so that a rare value cannot read the whole table.
WINDOW_ROWS = 100_000

#: More rows are never put on one page.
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
    everything: QuerySet[Any, Any],
    wanted: QuerySet[Any, Any],
    *,
    before: int | None,
    limit: int,
    is_served: bool,
    window_rows: int = WINDOW_ROWS,
    order: tuple[str, ...] = ("-pk",),
) -> Page:
    """Read one page.

    Args:
        everything: all rows of the list, which a window is measured on.
        wanted: those of them that are asked for.
        before: only rows with a lower id.
        limit: rows on a page.
        is_served: whether an index finds the wanted rows in the order of their ids, so that no window is needed.
        window_rows: how many rows a page looks at where none does.
        order: of the ids, descending; with what is the same in all rows and leads the index, before it.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    if before is not None:
        everything, wanted = everything.filter(pk__lt=before), wanted.filter(pk__lt=before)
    edge = None
    if not is_served:
        looked_at = everything.select_related(None).order_by(*order).values("pk")[:window_rows]
        edge = looked_at.aggregate(edge=Min("pk"))["edge"]
        wanted = wanted.filter(pk__gte=edge) if edge is not None else wanted.none()
    rows = list(wanted.order_by(*order)[: limit + 1])
    if len(rows) > limit:
        return Page(tuple(rows[:limit]), rows[limit - 1].pk)
    # in order, and so by the index: exists() would drop the order and go through the table
    goes_on = edge is not None and bool(everything.filter(pk__lt=edge).order_by(*order).values("pk")[:1])
    return Page(tuple(rows), edge if goes_on else None)
