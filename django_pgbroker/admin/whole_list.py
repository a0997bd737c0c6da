"""Lists that are short enough to stand on one page, in an order that no key has. For breakers and job types."""

from typing import Any

from django.db.models import QuerySet
from django.http import HttpRequest

from django_pgbroker.admin.keyset import KeysetChangeList


class WholeChangeList(KeysetChangeList):
    """Lists all rows of a small table on one page, in the admin's ``unpaginated_order``."""

    def get_ordering(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> list[Any]:
        order: list[Any] = list(self.model_admin.whole_order)  # type: ignore[attr-defined]
        return order

    def get_results(self, request: HttpRequest) -> None:
        self.queryset = self.queryset.order_by(*self.get_ordering(request, self.queryset))
        super().get_results(request)
        self.older_query = self.newer_query = self.newest_query = None
