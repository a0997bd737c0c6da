"""Find overlong input in a request before its view runs. Pages repeat their input in links, fields and messages."""

from django.http import HttpRequest, QueryDict
from django.utils.translation import gettext as _

from django_pgbroker.admin.actions.shown import SHOWN
from django_pgbroker.domain.job_search import MAX_SEARCH_LENGTH
from django_pgbroker.presenters.text import format_count

MAX_FIELD_LENGTH = 10_000
#: Django encodes a list's search a second time in the links to its rows.
_MAX_QUERY_LENGTH = 32 * MAX_SEARCH_LENGTH
_PRESERVED_FILTERS = "_changelist_filters"
#: How the names of the fields start that have the limit of a payload instead.
_PAYLOAD_FIELDS = ("argument", "run_group", "payload", SHOWN)


def describe_long_input(request: HttpRequest) -> str | None:
    """Return an error message if any input is too long."""
    if (
        len(request.path) > MAX_SEARCH_LENGTH
        or len(request.META.get("QUERY_STRING", "")) > _MAX_QUERY_LENGTH
        or _has_longer_value(request.GET, MAX_SEARCH_LENGTH, (_PRESERVED_FILTERS,))
    ):
        message = _("A search, a filter or an ID was ignored, because it had more than %(length)s characters.")
        return message % {"length": format_count(MAX_SEARCH_LENGTH)}
    if _has_longer_value(request.POST, MAX_FIELD_LENGTH, _PAYLOAD_FIELDS):
        message = _("Nothing was changed, because a field had more than %(length)s characters. Enter a shorter value.")
        return message % {"length": format_count(MAX_FIELD_LENGTH)}
    return None


def _has_longer_value(values: QueryDict, limit: int, exempt: tuple[str, ...]) -> bool:
    return any(len(each) > limit for name, listed in values.lists() if not name.startswith(exempt) for each in listed)
