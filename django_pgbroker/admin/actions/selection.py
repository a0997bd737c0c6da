"""The target of an action (one row, selected rows or a filter) and its description on the confirmation page."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from django_pgbroker.domain.states import DISCARDED, JobState
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.presenters.text import format_count, format_counted

#: The maximum number of rows that are listed by name.
_NAMED_ROWS = 10


@dataclass(frozen=True)
class Selection:
    """The objects that an action applies to.

    Args:
        target: The argument for the action's function: an ID, a list of IDs, a filter's preview or a name.
        phrase: A description, such as ``3 jobs in queue mail``.
        back_url: The page to return to afterwards.
        subject: The model instance, if there is only one.
        objects: The model instances whose changes make the confirmation outdated.
        rows: The names of the first selected rows.
        short: A short description for the button, such as ``3 jobs``, if there is one.
        remark: An extra note for the confirmation page.
        hidden: The hidden fields that the confirmation must post again.
        is_many: Whether there may be more than one object.
        matches: The value for ``Shown.matches``.
        initial: Initial values for the form.
    """

    target: Any
    phrase: str
    back_url: str
    subject: Any = None
    objects: Sequence[Any] = ()
    rows: Sequence[str] = ()
    short: str = ""
    remark: str = ""
    hidden: Sequence[tuple[str, str]] = ()
    is_many: bool = False
    matches: Sequence[Any] | None = None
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
        in_queue(number, queues.pop()) if len(queues) == 1 else number,
        back_url,
        rows=labels,
        short=number,
        remark=" ".join([describe_states(Counter(map(_name_state, jobs))), *([describe_gone(gone)] if gone else [])]),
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


def describe_states(counts: Mapping[str, int]) -> str:
    """Return the sentence that counts the jobs of an action by the label of their state."""
    labels = {name: _("discarded") if name == "discarded" else state_label(name) for name in counts}
    # Translators: For example, "25 pending".
    parts = [_("%(count)s %(state)s") % {"count": format_count(counts[name]), "state": labels[name]} for name in counts]
    return _("This includes: %(counts)s.") % {"counts": ", ".join(parts)}


def _name_state(job: Any) -> str:
    is_discarded = job.state == JobState.CANCELLED and (job.reason or "").startswith(DISCARDED)
    return "discarded" if is_discarded else JobState(job.state).label


def in_queue(jobs: str, queue: str) -> str:
    # Translators: %(jobs)s is a count with its noun, such as "3 dead letters".
    return _("%(jobs)s in queue %(queue)s") % {"jobs": jobs, "queue": queue}
