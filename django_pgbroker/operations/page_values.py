"""Limit a page by the bytes of its JSON columns."""

from operator import attrgetter
from typing import Any

from django.db.models import QuerySet

from django_pgbroker.domain.batches import split_by_bytes
from django_pgbroker.models.sizes import load_values
from django_pgbroker.operations.pages import Page


def load_page(source: QuerySet[Any, Any], page: Page, *columns: str) -> Page:
    """Read the columns that ``without_values()`` has left out. The page then ends after one batch of bytes."""
    batch = next(split_by_bytes(page.rows, attrgetter("value_bytes")), [])
    next_before = batch[-1].pk if len(batch) < len(page.rows) else page.next_before
    return Page(tuple(load_values(source, batch, *columns)), next_before)
