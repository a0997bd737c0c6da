"""The selection for the jobs that match a filter: it counts them, names their states and remembers which they are."""

from collections.abc import Iterator
from datetime import datetime

from django.http import HttpRequest
from django.utils import timezone
from django.utils.translation import gettext as _

from django_pgbroker.admin.actions.selection import Selection, describe_states, in_queue
from django_pgbroker.admin.actions.shown import Outdated, Shown
from django_pgbroker.admin.display import shorten
from django_pgbroker.admin.job_list.matching import EARLIEST
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.states import JobState
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.actions.job_matcher import Matches, Preview
from django_pgbroker.operations.actions.job_selection import MAX_FOREGROUND_JOBS, count_rows, preview_jobs
from django_pgbroker.presenters.text import format_count, format_counted


def select_matches(request: HttpRequest, action: Action, job_filter: JobFilter, kind: str, back_url: str) -> Selection:
    """Return the jobs that match now or, if the request posts a confirmation, those that it showed.

    Args:
        kind: The untranslated singular noun, such as ``dead letter``.

    Raises:
        Outdated: No job matches.
    """
    shown = Shown.read(request).preview
    chosen = Preview.from_json(**shown) if shown else job_filter
    preview, matches = preview_jobs(action, chosen, user=request.user)
    states = ", ".join(str(state_label(state.label)) for state in sorted(preview.job_filter.chosen_states))
    if matches == Matches(0, is_exact=True):
        if shown:
            raise Outdated(
                _("Nothing was changed, because the jobs have finished or changed since you opened the page.")
            )
        message = _("No jobs match the filters. Nothing was changed.")
        raise Outdated(f"{message} {_('This action applies to these states: %(states)s.') % {'states': states}}")
    if matches.is_exact:
        remarks = [describe_states({state.label: count for state, count in matches.states.items()})]
    else:
        remarks = [_("This includes jobs in these states: %(states)s.") % {"states": states}]
    return Selection(
        # The report accounts for every job that was shown, even if it no longer matches.
        chosen if isinstance(chosen, Preview) else preview,
        _describe_filter(preview.job_filter, matches, kind),
        back_url,
        short=format_counted(matches.count, kind) if matches.is_exact else "",
        remark=" ".join([*remarks, *_list_remarks(preview.job_filter, matches)]),
        is_many=True,
    )


def _list_remarks(job_filter: JobFilter, matches: Matches) -> Iterator[str]:
    if JobState.CANCELLED in job_filter.chosen_states:
        yield _("Discarded jobs are left out. To redrive one, select it in the list.")
    if matches.is_exact:
        return
    yield _("Jobs that are enqueued or finish from now on are left out.")
    if matches.count:
        yield _("This action will run as a background job that reports its progress.")
    else:
        message = _("No match was found in the newest %(count)s jobs. A background job will check the rest.")
        yield message % {"count": format_count(count_rows(job_filter))}


def _describe_filter(job_filter: JobFilter, matches: Matches, kind: str) -> str:
    """Describe the matching jobs: ``3 dead letters in queue mail``, ``more than 2,000 jobs``."""
    if matches.is_exact:
        jobs = format_counted(matches.count, kind)
    elif matches.count > MAX_FOREGROUND_JOBS:
        # Translators: %(jobs)s is a count with its noun, such as "3 dead letters".
        jobs = _("more than %(jobs)s") % {"jobs": format_counted(MAX_FOREGROUND_JOBS, kind)}
    elif not matches.count:
        jobs = _("all matching jobs")
    else:
        # The count stopped at the limit on scanned rows.
        jobs = _("at least %(jobs)s") % {"jobs": format_counted(matches.count, kind)}
    conditions = (
        (job_filter.job_type, _("%(jobs)s of type %(value)s")),
        (job_filter.search and shorten(job_filter.search, 60), _("%(jobs)s matching “%(value)s”")),
        (job_filter.fingerprint, _("%(jobs)s with error %(value)s")),
        (job_filter.tenant, _("%(jobs)s of tenant %(value)s")),
        (job_filter.run_group, _("%(jobs)s in run group #%(value)s")),
        (job_filter.worker, _("%(jobs)s on worker #%(value)s")),
        (job_filter.prefetched, _("%(jobs)s (prefetched)")),
        (job_filter.overdue, _("%(jobs)s (overdue)")),
        (_write_start(job_filter.created_after), _("%(jobs)s enqueued since %(value)s")),
        (_write_start(job_filter.finished_after), _("%(jobs)s finished since %(value)s")),
    )
    for value, template in conditions:
        if value:
            jobs = template % {"jobs": jobs, "value": value}
    return in_queue(jobs, job_filter.queue) if job_filter.queue else jobs


def _write_start(time: datetime | None) -> str:
    return "" if time is None or time == EARLIEST else f"{timezone.localtime(time):%Y-%m-%d %H:%M %Z}"
