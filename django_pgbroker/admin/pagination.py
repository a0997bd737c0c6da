"""Keyset pagination for admin lists. A page costs the same at any depth: no COUNT, no OFFSET and bounded scans."""

from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any, Literal, NamedTuple, Protocol, cast

from django.contrib.admin import SimpleListFilter
from django.contrib.admin.options import IncorrectLookupParameters
from django.contrib.admin.views.main import ChangeList
from django.db.models import Max, Min, Q, QuerySet
from django.http import HttpRequest
from django.utils.text import capfirst

from django_pgbroker.admin.access import find_indexed_tenant
from django_pgbroker.domain.validation import MAX_ID
from django_pgbroker.models.managers import in_tenant

type Key = tuple[int, ...]

BEFORE, AFTER = "before", "after"

#: A filter without an index scans at most this many rows per page, so a rare value can't read the whole table.
WINDOW_ROWS = 20_000

#: "Search further back" checks this many times more rows than a normal page.
FURTHER_SCALE = 25
FURTHER = "further"


class KeysetAdmin(Protocol):
    """The attributes that ``KeysetChangeList`` needs on its ``ModelAdmin``."""

    key: Sequence[str]
    list_defer: Sequence[str]
    filter_order: Mapping[str, str]
    has_tenant_index: bool

    def is_search_indexed(self, term: str) -> bool:
        """Return whether an index serves this search, so that it needs no window."""

    def find_exact_matches(self, queryset: QuerySet[Any, Any], term: str) -> QuerySet[Any, Any]:
        """Return the rows that an index finds for a search that otherwise needs a window."""

    def is_filter_indexed(self, active_filters: Mapping[str, str]) -> bool:
        """Return whether an index serves these filters, so that they need no window."""


class Window(NamedTuple):
    """The rows that one page scans, up to the leading key ``edge``. ``has_more`` is set if there are rows beyond it."""

    edge: int | None
    has_more: bool


class KeysetChangeList(ChangeList):
    """Lists the newest rows first. ``?before=KEY`` and ``?after=KEY`` select older and newer pages."""

    newer_query: str | None = None
    older_query: str | None = None
    order: Sequence[str] = ()
    #: The columns that precede the key in the index that the list reads.
    leading: Sequence[str] = ()
    newest_query: str | None = None
    #: Continues with a larger window. Set if the window ended before the page was full.
    further_query: str | None = None
    #: The text after ``~`` in the position, which says how to continue a scan.
    resume = ""
    is_windowed = False
    window_rows = WINDOW_ROWS

    def __init__(self, request: HttpRequest, *args: Any, **kwargs: Any) -> None:
        super().__init__(request, *args, **kwargs)
        self.title = capfirst(str(self.opts.verbose_name_plural))

    def get_queryset(self, request: HttpRequest, exclude_parameters: Any = None) -> QuerySet[Any, Any]:
        """Take the position out of the parameters, so that a new filter or search starts at the newest rows."""
        positions = {}
        for name in (BEFORE, AFTER):
            self.filter_params.pop(name, None)
            if (text := self.params.pop(name, None)) is not None:
                key, _, self.resume = text.partition("~")
                positions[name] = self._parse_key(key)
        self.before: Key | None = positions.get(BEFORE)
        self.after: Key | None = None if self.before else positions.get(AFTER)
        self.leading = [column for name, column in self.keyset_admin.filter_order.items() if request.GET.get(name)]
        if self.keyset_admin.has_tenant_index and not self.leading and self.tenant_id:
            self.leading, self.root_queryset = ["tenant_id"], in_tenant(self.root_queryset, self.tenant_id)
        queryset = super().get_queryset(request, exclude_parameters)
        return queryset.defer(*self.keyset_admin.list_defer) if self.keyset_admin.list_defer else queryset

    @property
    def keyset_admin(self) -> KeysetAdmin:
        return cast("KeysetAdmin", self.model_admin)

    @cached_property
    def tenant_id(self) -> int | None:
        return find_indexed_tenant(self.root_queryset.db)

    def describe_filters(self) -> str:
        """Return the titles of the active filters, for an empty list."""
        return ", ".join(str(spec.title) for spec in self.filter_specs if spec.used_parameters)

    def get_ordering(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> list[Any]:
        """Order only by an index, because any other order would sort the table."""
        # The filtered columns are the same in all rows, but including them makes the order match the index.
        self.order = [*self.leading, *self.keyset_admin.key]
        return [f"-{name}" for name in self.order]

    def get_ordering_field_columns(self) -> dict[int, Literal["asc", "desc"]]:
        """Show no column as sortable."""
        return {}

    def get_results(self, request: HttpRequest) -> None:
        """Read one page without counting the table."""
        exact = self._read_exact_matches(request)
        if exact:
            self.queryset = self.queryset.exclude(pk__in=[row.pk for row in exact])
        rows = self.read_page()
        if not (self.before or self.newer_query):
            rows = exact + rows
        self.newest_query = self.get_query_string() if self.before or self.newer_query else None
        self.result_list = rows
        self.result_count = self.full_result_count = len(rows)
        self.show_full_result_count = self.show_all = self.can_show_all = self.multi_page = False
        self.show_admin_actions = bool(rows)
        self.paginator = self.model_admin.get_paginator(request, cast("Any", rows), self.list_per_page)
        self.page_num = 1

    def _read_exact_matches(self, request: HttpRequest) -> list[Any]:
        if not self.query or self.keyset_admin.is_search_indexed(self.query):
            return []
        matches = self.keyset_admin.find_exact_matches(self.root_queryset, self.query.strip())
        if matches.query.is_empty():
            return []
        for spec in self.filter_specs:
            matches = spec.queryset(request, matches)  # type: ignore[assignment]
        return list(matches.defer(*self.keyset_admin.list_defer).order_by("-pk"))

    def read_page(self) -> list[Any]:
        """Return the rows of this page, and set the links to the pages around it."""
        if self.resume == FURTHER:
            self.window_rows *= FURTHER_SCALE
        return self._read_newer(self.after) if self.after else self._read_older(self.before)

    @property
    def active_filters(self) -> dict[str, str]:
        """The value of each active filter, by parameter."""
        specs = [spec for spec in self.filter_specs if isinstance(spec, SimpleListFilter)]
        return {str(spec.parameter_name): value for spec in specs if (value := spec.value()) is not None}

    def _read_older(self, before: Key | None) -> list[Any]:
        from_position = self._beyond(before, "lt") if before else Q()
        window = self._find_window(from_position, "lt")
        within = Q() if window.edge is None else Q(**{f"{self._lead}__gte": window.edge})
        rows = list(self.queryset.filter(from_position, within)[: self.list_per_page + 1])
        shown = rows[: self.list_per_page]
        if len(rows) > len(shown):
            self._link_older(self._key_of(shown[-1]))
        elif window.has_more:
            edge = (window.edge or 0, *[0] * (len(self.keyset_admin.key) - 1))
            self._link_older(edge)
            self.further_query = self.position_query(BEFORE, edge, FURTHER)
        if before:
            self._link_newer(self._key_of(shown[0]) if shown else before)
        return shown

    def _read_newer(self, after: Key) -> list[Any]:
        from_position = self._beyond(after, "gt")
        window = self._find_window(from_position, "gt")
        within = Q() if window.edge is None else Q(**{f"{self._lead}__lte": window.edge})
        rows = list(self.queryset.filter(from_position, within).order_by(*self.order)[: self.list_per_page + 1])
        shown = rows[: self.list_per_page][::-1]
        if len(rows) > len(shown):
            self._link_newer(self._key_of(shown[0]))
        elif window.has_more:
            self._link_newer((window.edge or 0, *[MAX_ID] * (len(self.keyset_admin.key) - 1)))
        self._link_older(self._key_of(shown[-1]) if shown else after)
        return shown

    def _find_window(self, from_position: Q, direction: str) -> Window:
        """Limit the rows that a filter without an index may scan, starting from the page's position."""
        active_filters = self.active_filters
        if self.query:
            self.is_windowed = not self.keyset_admin.is_search_indexed(self.query)
        else:
            self.is_windowed = bool(active_filters) and not self.keyset_admin.is_filter_indexed(active_filters)
        if not self.is_windowed:
            return Window(None, has_more=False)
        order, outermost = ("-", Min(self._lead)) if direction == "lt" else ("", Max(self._lead))
        everything = self.root_queryset.select_related(None).order_by(*[order + name for name in self._scan_order])
        scanned = everything.filter(from_position).values(self._lead)[: self.window_rows]
        edge = scanned.aggregate(edge=outermost)["edge"]
        past_edge = Q(**{f"{self._lead}__{direction}": edge})
        # Slice in index order. exists() would drop the order and scan the table.
        return Window(edge, has_more=edge is not None and bool(everything.filter(past_edge).values(self._lead)[:1]))

    @property
    def _scan_order(self) -> Sequence[str]:
        """The columns of the index that a window scans ``root_queryset`` by."""
        return self.order if "tenant_id" in self.leading else self.keyset_admin.key

    @property
    def _lead(self) -> str:
        return str(self.keyset_admin.key[0])

    def _beyond(self, key: Key, direction: str) -> Q:
        """Return the condition for rows on one side of ``key``. The leading column alone bounds the index scan."""
        names = self.keyset_admin.key
        if len(names) == 1:
            return Q(**{f"{names[0]}__{direction}": key[0]})
        nearer = Q(**{f"{names[0]}__{direction}": key[0]}) | Q(**{f"{names[1]}__{direction}": key[1]})
        return Q(**{f"{names[0]}__{direction}e": key[0]}) & nearer

    def _key_of(self, row: Any) -> Key:
        return tuple(getattr(row, name) for name in self.keyset_admin.key)

    def position_query(self, name: str, key: Key, resume: str = "") -> str:
        """Return the query string of the page that is ``BEFORE`` or ``AFTER`` a key."""
        return self.get_query_string({name: "-".join(map(str, key)) + (f"~{resume}" if resume else "")})

    def _link_older(self, key: Key) -> None:
        self.older_query = self.position_query(BEFORE, key)

    def _link_newer(self, key: Key) -> None:
        self.newer_query = self.position_query(AFTER, key)

    def _parse_key(self, text: str) -> Key:
        parts = text.split("-")
        if len(parts) != len(self.keyset_admin.key) or not all(part.isascii() and part.isdigit() for part in parts):
            raise IncorrectLookupParameters(f"Invalid page position: {text!r}.")
        return tuple(min(int(part), MAX_ID) if len(part) < 25 else MAX_ID for part in parts)


class UnpaginatedChangeList(KeysetChangeList):
    """Lists all rows of a small table on one page, in the admin's ``unpaginated_order``."""

    def describe_filters(self) -> str:
        """Return the titles of the active filters, for an empty list."""
        return ", ".join(str(spec.title) for spec in self.filter_specs if spec.used_parameters)

    def get_ordering(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> list[Any]:
        order: list[Any] = list(self.model_admin.unpaginated_order)  # type: ignore[attr-defined]
        return order

    def get_results(self, request: HttpRequest) -> None:
        self.queryset = self.queryset.order_by(*self.get_ordering(request, self.queryset))
        super().get_results(request)
        self.older_query = self.newer_query = self.newest_query = None
