"""The target of an action (one row, selected rows or a filter) and its description on the confirmation page."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any

from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from django_pgbroker.admin.display import is_id
from django_pgbroker.admin.job_list.filters import ANY_TIME, PERIODS
from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.validation import ProjectTime
from django_pgbroker.models import JobType, Queue, Tenant
from django_pgbroker.operations.queries.lookups import read_clock
from django_pgbroker.presenters.text import format_count, format_counted

if TYPE_CHECKING:
    from django_pgbroker.operations.actions.job_selection import Matches

#: The maximum number of rows that are listed by name.
_NAMED_ROWS = 10

#: The list parameters that ``read_filter()`` applies. An action on all matching jobs must refuse any other filter.
BULK_FILTERS = frozenset({"state", "queue", "job_type", "tenant", "since", "fingerprint"})


@dataclass(frozen=True)
class Selection:
    """The objects that an action applies to.

    Args:
        target: The argument for the action's function: an ID, a list of IDs, a filter or a name.
        phrase: A description, such as ``3 jobs in queue mail``.
        back_url: The page to return to afterwards.
        subject: The model instance, if there is only one.
        rows: The names of the first selected rows.
        short: A short description for the button, such as ``3 jobs``, if there is one.
        remark: An extra note for the confirmation page.
        hidden: The hidden fields that the confirmation must post again.
        is_many: Whether there may be more than one object.
        initial: Initial values for the form.
    """

    target: Any
    phrase: str
    back_url: str
    subject: Any = None
    rows: Sequence[str] = ()
    short: str = ""
    remark: str = ""
    hidden: Sequence[tuple[str, str]] = ()
    is_many: bool = False
    initial: dict[str, str] | None = None


def select_jobs(jobs: Sequence[Any], gone: int, name: str, back_url: str, action: str) -> Selection:
    """Return the selection for jobs that were checked in a list.

    Args:
        jobs: The selected jobs that are still in the list, with their queue and job type.
        gone: The number of selected jobs that are no longer in the list.
        name: The untranslated singular noun, such as ``dead letter``.
        back_url: The list's URL.
        action: The name of the admin action, which the confirmation posts again.
    """
    queues = {job.queue.name for job in jobs}
    labels = [
        _("%(id)s: %(job_type)s, queue %(queue)s")
        % {"id": job.pk, "job_type": job.job_type.name, "queue": job.queue.name}
        for job in jobs[:_NAMED_ROWS]
    ]
    if len(jobs) > _NAMED_ROWS:
        labels.append(describe_more(len(jobs) - _NAMED_ROWS))
    number = format_counted(len(jobs), name)
    return Selection(
        [job.pk for job in jobs],
        _in_queue(number, queues.pop()) if len(queues) == 1 else number,
        back_url,
        rows=labels,
        short=number,
        remark=describe_gone(gone) if gone else "",
        hidden=[("action", action), ("index", "0"), *((ACTION_CHECKBOX_NAME, str(job.pk)) for job in jobs)],
        is_many=len(jobs) > 1,
    )


def select_named(rows: Sequence[Any], gone: int, name: str, back_url: str, action: str) -> Selection:
    """Like ``select_jobs()``, for rows that have a name."""
    labels = [row.name for row in rows[:_NAMED_ROWS]]
    if len(rows) > _NAMED_ROWS:
        labels.append(describe_more(len(rows) - _NAMED_ROWS))
    number = format_counted(len(rows), name)
    return Selection(
        [row.pk for row in rows],
        number,
        back_url,
        rows=labels,
        short=number,
        remark=describe_gone(gone) if gone else "",
        hidden=[("action", action), ("index", "0"), *((ACTION_CHECKBOX_NAME, str(row.pk)) for row in rows)],
        is_many=True,
    )


def describe_more(count: int) -> str:
    """Return the last item of a truncated list."""
    return ngettext("and %(count)s more", "and %(count)s more", count) % {"count": format_count(count)}


def describe_gone(count: int) -> str:
    """Return the message for selected rows that are no longer in the list."""
    return ngettext(
        "%(count)s selected item is no longer in this list and is not affected.",
        "%(count)s selected items are no longer in this list and are not affected.",
        count,
    ) % {"count": format_count(count)}


def read_filter(states: frozenset[JobState], filters: dict[str, str]) -> JobFilter:
    """Convert a list's query parameters to a ``JobFilter`` for ``states``, looking up names by ID.

    Raises:
        InvalidOption: An ID or the period is unknown.
        InvalidName: A stored name is no longer valid.
    """
    since = _find_start(filters.get("since", ANY_TIME))
    is_finished = all(state.is_finished for state in states)
    return JobFilter(
        states=tuple(sorted(state.label for state in states)),
        queue=_find_name(Queue, filters.get("queue")),
        job_type=_find_name(JobType, filters.get("job_type")),
        tenant=_find_name(Tenant, filters.get("tenant")),
        fingerprint=filters.get("fingerprint"),
        created_after=None if is_finished else since,
        finished_after=since if is_finished else None,
    )


def describe_filter(job_filter: JobFilter, matches: "Matches", name: str) -> str:
    """Describe the matching jobs: ``3 dead letters in queue mail``, ``more than 2,000 jobs``.

    ``name`` is the untranslated singular noun.
    """
    from django_pgbroker.operations.actions.job_selection import MAX_FOREGROUND_JOBS

    if matches.is_exact:
        jobs = format_counted(matches.count, name)
    elif matches.count > MAX_FOREGROUND_JOBS:
        # Translators: %(jobs)s is a count with its noun, such as "3 dead letters".
        jobs = _("more than %(jobs)s") % {"jobs": format_counted(MAX_FOREGROUND_JOBS, name)}
    elif not matches.count:
        jobs = _("all matching jobs")
    else:
        # The count stopped at the limit on scanned rows.
        jobs = _("at least %(jobs)s") % {"jobs": format_counted(matches.count, name)}
    if job_filter.job_type:
        jobs = _("%(jobs)s of type %(job_type)s") % {"jobs": jobs, "job_type": job_filter.job_type}
    if job_filter.fingerprint:
        jobs = _("%(jobs)s with error %(fingerprint)s") % {"jobs": jobs, "fingerprint": job_filter.fingerprint}
    if job_filter.tenant:
        jobs = _("%(jobs)s of tenant %(tenant)s") % {"jobs": jobs, "tenant": job_filter.tenant}
    if since := job_filter.created_after or job_filter.finished_after:
        template = (
            _("%(jobs)s enqueued since %(time)s") if job_filter.created_after else _("%(jobs)s finished since %(time)s")
        )
        jobs = template % {"jobs": jobs, "time": f"{ProjectTime.in_current_zone(since):%Y-%m-%d %H:%M %Z}"}
    return _in_queue(jobs, job_filter.queue) if job_filter.queue else jobs


def describe_inexact_count(matches: "Matches") -> str:
    """Return a note for the confirmation page if the count of matches is not exact."""
    from django_pgbroker.operations.actions.job_selection import MAX_COUNTED_ROWS

    if matches.is_exact:
        return ""
    if matches.count:
        return _("This action will run as a background job that reports its progress.")
    message = _("No match was found in the first %(count)s jobs. A background job will check the rest.")
    return message % {"count": format_count(MAX_COUNTED_ROWS)}


def _in_queue(jobs: str, queue: str) -> str:
    # Translators: %(jobs)s is a count with its noun, such as "3 dead letters".
    return _("%(jobs)s in queue %(queue)s") % {"jobs": jobs, "queue": queue}


def _find_start(period: str) -> datetime | None:
    if period == ANY_TIME:
        return None
    if period not in PERIODS:
        raise InvalidOption(_("Unknown period. Choose a filter above the list."))
    return read_clock(Tenant.objects.all().db) - PERIODS[period][0]


def _find_name(model: Any, number: str | None) -> str | None:
    if number is None:
        return None
    if not is_id(number):
        message = _("The %(type)s filter must be an ID. Choose a filter above the list.")
        raise InvalidOption(message % {"type": model._meta.verbose_name})
    found: str | None = model.objects.filter(pk=int(number)).values_list("name", flat=True).first()
    if found is None:
        message = _("There is no %(type)s with ID %(id)s. Choose a filter above the list.")
        raise InvalidOption(message % {"type": model._meta.verbose_name, "id": number})
    return found
