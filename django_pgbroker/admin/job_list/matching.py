"""Convert the job list's filters and search to a ``JobFilter`` that selects the same jobs."""

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from django.utils.translation import gettext as _

from django_pgbroker.admin.display import is_id
from django_pgbroker.admin.job_list.filters import ANY_TIME, PERIODS
from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import JobType, Queue, Tenant
from django_pgbroker.operations.queries.lookups import read_clock

#: The list parameters that ``read_filter()`` applies. A subclass of the admin can have others.
KNOWN_FILTERS = frozenset(
    {
        "q",
        "state",
        "queue",
        "job_type",
        "tenant",
        "since",
        "fingerprint",
        "run_group",
        "worker",
        "prefetched",
        "overdue",
    }
)

#: The start of the period "Any time", which a search needs to look beyond its default period.
EARLIEST = datetime(1970, 1, 1, tzinfo=UTC)


def read_filter(states: frozenset[JobState], params: Mapping[str, str]) -> JobFilter:
    """Convert a list's query parameters to a ``JobFilter`` for ``states``, looking up names by ID.

    Raises:
        InvalidOption: A value is unknown.
        InvalidName: A stored name is no longer valid.
    """
    search = params.get("q", "").strip() or None
    since = _find_start(params.get("since", ANY_TIME))
    is_finished = all(state.is_finished for state in states)
    if search and params.get("since") == ANY_TIME:
        since = EARLIEST
    return JobFilter(
        states=tuple(sorted(state.label for state in states)),
        queue=_find_name(Queue, params.get("queue")),
        job_type=_find_name(JobType, params.get("job_type")),
        tenant=_find_name(Tenant, params.get("tenant")),
        fingerprint=params.get("fingerprint"),
        # A search covers all live jobs, whatever the period.
        created_after=None if is_finished or search else since,
        finished_after=since if is_finished else None,
        search=search,
        run_group=_read_id(params.get("run_group"), _("run group")),
        worker=_read_id(params.get("worker"), _("worker")),
        prefetched=_read_flag(params.get("prefetched")),
        overdue=_read_flag(params.get("overdue")),
    )


def _find_start(period: str) -> datetime | None:
    if period == ANY_TIME:
        return None
    if period not in PERIODS:
        raise InvalidOption(_("Unknown period. Choose a filter above the list."))
    return read_clock(Tenant.objects.all().db) - PERIODS[period][0]


def _read_flag(text: str | None) -> bool | None:
    if text not in {None, "0", "1"}:
        raise InvalidOption(_("A filter has an unknown value. Choose a filter above the list."))
    return None if text is None else text == "1"


def _read_id(text: str | None, noun: object) -> int | None:
    if text is not None and not is_id(text):
        raise InvalidOption(_("The %(type)s filter must be an ID. Choose a filter above the list.") % {"type": noun})
    return None if text is None else int(text)


def _find_name(model: Any, text: str | None) -> str | None:
    if (number := _read_id(text, model._meta.verbose_name)) is None:
        return None
    found: str | None = model.objects.filter(pk=number).values_list("name", flat=True).first()
    if found is None:
        message = _("There is no %(type)s with ID %(id)s. Choose a filter above the list.")
        raise InvalidOption(message % {"type": model._meta.verbose_name, "id": number})
    return found
