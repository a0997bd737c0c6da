"""``ReadOnlyAdmin``, the base of all admin classes: search, keyset pagination and a detail page of sections.

Lists load related rows of large tables with ``prefetch_related()`` instead of a join. If a table's statistics were
collected while it was empty, a join would scan all of it for each row of the page.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import reduce, wraps
from operator import or_
from typing import TYPE_CHECKING, Any, ClassVar, override

from django.contrib import admin, messages
from django.contrib.admin import AdminSite, ShowFacets
from django.db.models import Model, Q, QuerySet
from django.forms import Media
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect, QueryDict
from django.urls import URLPattern, reverse
from django.utils.text import capfirst
from django.utils.translation import gettext_lazy as _

from django_pgbroker.admin.access import Viewer, can_access, in_user_tenants, uses_job_tables
from django_pgbroker.admin.databases import follow_searched_id, in_selected_database, read_from_replica, under_database
from django_pgbroker.admin.display import NOTHING, is_id
from django_pgbroker.admin.import_errors import tolerate_import_errors
from django_pgbroker.admin.navigation import NAVIGATION_MEDIA, related_pages, theme_media, title_of
from django_pgbroker.admin.pagination import KeysetChangeList
from django_pgbroker.admin.sites import extend_site
from django_pgbroker.admin.themes import is_theme_replaced
from django_pgbroker.domain.validation import remove_result_key
from django_pgbroker.models.clock import Clock
from django_pgbroker.presenters.text import Text
from django_pgbroker.presenters.values import Section

type Rows = QuerySet[Any, Any]

if TYPE_CHECKING:
    _ModelAdmin = admin.ModelAdmin[Any]
else:
    _ModelAdmin = admin.ModelAdmin


class ReadOnlyAdmin(_ModelAdmin):
    """A list and a detail page for staff with the model's view permission. Rows change only through operations."""

    #: The columns that the list is paginated by, in descending order. An index must start with them.
    key: Sequence[str] = ("id",)
    #: The column that the search box compares with a number.
    search_column = "id"
    #: Maps a filter's parameter to the column that precedes ``key`` in the filter's index.
    filter_order: ClassVar[Mapping[str, str]] = {}
    #: Whether an index has ``tenant_id`` followed by ``key``.
    has_tenant_index = False
    #: Columns that the list does not read.
    list_defer: Sequence[str] = ()
    #: The sentence above the list, and the sentence for an empty list.
    note: Text = ""
    empty_note: Text = _("There is nothing to show.")

    changelist_class: type[KeysetChangeList] = KeysetChangeList
    has_database_urls = True
    actions = None
    sortable_by = ()
    empty_value_display = NOTHING
    list_per_page = 100
    show_full_result_count = False
    show_facets = ShowFacets.NEVER
    #: The text columns that the search box looks in. With ``id`` alone, it finds only IDs.
    search_fields: ClassVar[tuple[str, ...]] = ("id",)
    search_help_text = _("Search by job ID.")
    change_list_template = "django_pgbroker/admin/list.html"
    change_form_template = "django_pgbroker/admin/detail.html"

    @property
    def is_theme_replaced(self) -> bool:
        """Choose the parent of both templates, whichever view renders them."""
        return is_theme_replaced()

    @property
    @override
    def media(self) -> Media:
        return super().media + theme_media() + NAVIGATION_MEDIA

    @property
    @override
    def urls(self) -> list[Any]:
        """Wrap the views here, because django-admin-extra-buttons 2.2.0 skips ``get_urls()`` in other base classes."""
        extend_site(self.admin_site)
        urls = super().urls
        for url in urls:
            if str(getattr(url, "name", "")).endswith("_changelist"):
                url.callback = read_from_replica(url.callback)
            if isinstance(url, URLPattern):
                view = in_user_tenants(self.admin_site, tolerate_import_errors(self._refuse_long_input(url.callback)))
                url.callback = in_selected_database(self.admin_site, self.model, view)
        return [*(under_database(url) for url in urls if isinstance(url, URLPattern)), *urls]

    def _refuse_long_input(self, view: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(view)
        def wrapper(request: HttpRequest, *args: Any, **kwargs: Any) -> Any:
            from django_pgbroker.admin.long_input import describe_long_input

            # The view itself redirects users without admin access to the login page.
            if not (self.admin_site.has_permission(request) and (problem := describe_long_input(request))):
                return view(request, *args, **kwargs)
            self.message_user(request, problem, messages.ERROR, fail_silently=True)
            name = f"admin:{self.opts.app_label}_{self.opts.model_name}_changelist"
            list_url = reverse(name, current_app=self.admin_site.name)
            if request.method != "GET" or request.path != list_url:
                return HttpResponseRedirect(list_url)
            request.GET, request.META["QUERY_STRING"] = QueryDict(), ""
            return view(request, *args, **kwargs)

        return wrapper

    @override
    def changelist_view(self, request: HttpRequest, extra_context: dict[str, Any] | None = None) -> HttpResponse:
        if self.has_view_permission(request) and (redirect := follow_searched_id(self.admin_site, self.model, request)):
            return redirect
        pages = related_pages(Viewer(self.admin_site, request), self.model)
        context = {"title": title_of(self.model), "related_pages": pages, **(extra_context or {})}
        return super().changelist_view(request, context)

    def is_search_indexed(self, term: str) -> bool:
        """Return whether an index serves this search. If not, each page scans a limited number of rows."""
        return not self._is_text_search(term)

    def find_exact_matches(self, queryset: Rows, term: str) -> Rows:
        """Return the rows that an index finds for a text search. They lead the list, however old they are."""
        return queryset.none()

    def _is_text_search(self, term: str) -> bool:
        term = term.strip()
        return self.search_fields not in {(), ("id",)} and not (term.startswith("#") and is_id(term[1:]))

    @override
    def has_module_permission(self, request: HttpRequest) -> bool:
        return uses_job_tables() and super().has_module_permission(request)

    @override
    def has_view_permission(self, request: HttpRequest, obj: Model | None = None) -> bool:
        return super().has_view_permission(request, obj) and can_access(request, self.model)

    def has_add_permission(self, request: HttpRequest, obj: Model | None = None) -> bool:
        return False

    def has_change_permission(self, request: HttpRequest, obj: Model | None = None) -> bool:
        return False

    def has_delete_permission(self, request: HttpRequest, obj: Model | None = None) -> bool:
        return False

    def get_fields(self, request: HttpRequest, obj: Model | None = None) -> tuple[()]:
        """Return no form fields, because the detail page consists of sections."""
        return ()

    def get_changelist(self, request: HttpRequest, **kwargs: Any) -> type[KeysetChangeList]:
        return self.changelist_class

    def get_queryset(self, request: HttpRequest) -> Rows:
        """Annotate the database's clock as ``read_at``, so that ages never mix two clocks."""
        rows: Rows = super().get_queryset(request).annotate(read_at=Clock())
        return rows

    def lookup_allowed(self, lookup: str, value: Any, request: HttpRequest | None = None) -> bool:
        """Allow only the list's own filters. Any other lookup could scan the whole table."""
        return lookup in {getattr(spec, "parameter_name", None) for spec in self.list_filter}

    def is_filter_indexed(self, filters: Mapping[str, str]) -> bool:
        """Return whether an index serves these filter values. If not, each page scans a limited number of rows."""
        return False

    def get_search_results(self, request: HttpRequest, queryset: Rows, search_term: str) -> tuple[Rows, bool]:
        """Find any part of a text in any case, or an exact ID. Django's ``=id`` would scan the whole table."""
        if not (term := search_term.strip()):
            return queryset, False
        if self._is_text_search(term):
            return queryset.filter(reduce(or_, (Q((f"{name}__icontains", term)) for name in self.search_fields))), False
        if not is_id(number := remove_result_key(term.removeprefix("#"))):
            self.message_user(request, str(self.search_help_text), messages.WARNING)
            return queryset.none(), False
        return self.find_by_id(queryset, int(number)), False

    def find_by_id(self, queryset: Rows, number: int) -> Rows:
        return queryset.filter(**{self.search_column: number})

    def get_heading(self, obj: Any) -> str:
        """Return the heading of the detail page."""
        return capfirst(str(obj))

    def html(self, row: Any, value: Any) -> str:
        """Render a presenter's value for the list."""
        from django_pgbroker.admin.rendering import HtmlRenderer

        return HtmlRenderer(self.admin_site, row.read_at).value(value)

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        """Return the content of the detail page."""
        raise NotImplementedError

    @override
    def render_change_form(
        self,
        request: HttpRequest,
        context: dict[str, Any],
        add: bool = False,
        change: bool = False,
        form_url: str = "",
        obj: Any = None,
    ) -> HttpResponse:
        """Pass the sections to the template. Django has already checked the view permission."""
        from django_pgbroker.admin.rendering import DOWNLOAD, HtmlRenderer, download_section

        if obj is not None:
            renderer, sections = HtmlRenderer(self.admin_site, obj.read_at, request), self.sections(request, obj)
            if DOWNLOAD in request.GET:
                prefix = f"{self.opts.model_name}-{obj.pk}"
                return download_section(renderer.visible(sections), request.GET[DOWNLOAD], prefix)
            context |= {"title": self.get_heading(obj), "subtitle": None, "sections": renderer.sections(sections)}
        return super().render_change_form(request, context, add, change, form_url, obj)


class RestrictedColumns:
    """A ``ModelAdmin`` mixin that leaves out the list columns of other models that the user may not view."""

    admin_site: AdminSite
    #: The model that each such column shows.
    column_models: ClassVar[Mapping[str, type[Model]]] = {}

    def get_list_display(self, request: HttpRequest) -> Any:
        columns = super().get_list_display(request)  # type: ignore[misc]
        viewer = Viewer(self.admin_site, request)
        hidden = [column for column, model in self.column_models.items() if not viewer.can_view(model)]
        return tuple(column for column in columns if column not in hidden)
