"""Refuse a request with overlong input before its view runs. Pages repeat their input in links, fields and messages."""

from collections.abc import Callable
from functools import wraps
from typing import Any

from django.contrib import messages
from django.contrib.admin import AdminSite
from django.http import HttpRequest, HttpResponseRedirect, QueryDict
from django.utils.translation import gettext as _

from django_pgbroker.domain.job_search import MAX_SEARCH_LENGTH
from django_pgbroker.presenters.text import format_count

MAX_FIELD_LENGTH = 10_000
#: Django encodes a list's search a second time in the links to its rows.
_MAX_QUERY_LENGTH = 32 * MAX_SEARCH_LENGTH
_PRESERVED_FILTERS = "_changelist_filters"
#: How the names of the fields start that have the limit of a payload instead.
_PAYLOAD_FIELDS = ("argument", "run_group", "payload")


def refuse_long_input(site: AdminSite, view: Callable[..., Any], back_url: Callable[[], str]) -> Callable[..., Any]:
    """Wrap a view, so that overlong input leads to ``back_url()`` with an error message."""

    @wraps(view)
    def wrapper(request: HttpRequest, *args: Any, **kwargs: Any) -> Any:
        # The view itself redirects users without admin access to the login page.
        if not (problem := _find_problem(request)) or not site.has_permission(request):
            return view(request, *args, **kwargs)
        messages.error(request, problem, fail_silently=True)
        return HttpResponseRedirect(back_url())

    return wrapper


def _find_problem(request: HttpRequest) -> str | None:
    if (
        len(request.path) > MAX_SEARCH_LENGTH
        or len(request.META.get("QUERY_STRING", "")) > _MAX_QUERY_LENGTH
        or _has_longer_value(request.GET, MAX_SEARCH_LENGTH, (_PRESERVED_FILTERS,))
    ):
        message = _("A search, a filter or an ID can have at most %(length)s characters. Enter a shorter one.")
        return message % {"length": format_count(MAX_SEARCH_LENGTH)}
    if _has_longer_value(request.POST, MAX_FIELD_LENGTH, _PAYLOAD_FIELDS):
        message = _("Nothing was changed, because a field had more than %(length)s characters. Enter a shorter value.")
        return message % {"length": format_count(MAX_FIELD_LENGTH)}
    return None


def _has_longer_value(values: QueryDict, limit: int, exempt: tuple[str, ...]) -> bool:
    return any(len(each) > limit for name, listed in values.lists() if not name.startswith(exempt) for each in listed)
