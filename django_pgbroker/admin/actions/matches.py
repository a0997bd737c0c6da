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
from django_pgbroker.models import Job
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.models.workers import AWAITS_RECOVERY
from django_pgbroker.operations.actions.job_matcher import Matches, Preview
from django_pgbroker.operations.actions.job_selection import MAX_FOREGROUND_JOBS, preview_jobs
from django_pgbroker.operations.actions.results import describe_unchecked
from django_pgbroker.presenters.text import format_counted

#: How long a confirmation counts jobs. A million take less, unless it has to search their arguments.
COUNT_SECONDS = 3.0


def select_matches(request: HttpRequest, action: Action, job_filter: JobFilter, kind: str, back_url: str) -> Selection:
    """Return the jobs that match now or, if the request posts a confirmation, those that it showed.

    Args:
        kind: The untranslated singular noun, such as ``dead letter``.

    Raises:
        Outdated: No job matches.
    """
    if shown := Shown.read(request).matches:
        preview, count, is_exact, remark = Preview.from_json(**shown[0]), *shown[1:]
        matches = Matches(count, is_exact)
    else:
        preview, matches = preview_jobs(action, job_filter, user=request.user, seconds=COUNT_SECONDS)
        remark = " ".join(_list_remarks(preview, matches))
    if matches == Matches(0, is_exact=True):
        message = _("No jobs match the filters. Nothing was changed. This action applies to these states: %(states)s.")
        raise Outdated(message % {"states": _name_states(preview.job_filter)})
    return Selection(
        preview,
        _describe_filter(preview.job_filter, matches, kind),
        back_url,
        short=format_counted(matches.count, kind) if matches.is_exact else "",
        remark=remark,
        is_many=True,
        matches=[preview.as_json(), matches.count, matches.is_exact, remark],
    )


def _name_states(job_filter: JobFilter) -> str:
    return ", ".join(str(state_label(state.label)) for state in sorted(job_filter.chosen_states))


def _list_remarks(preview: Preview, matches: Matches) -> Iterator[str]:
    if matches.is_exact:
        yield describe_states({state.label: count for state, count in matches.states.items()})
    else:
        yield _("This includes jobs in these states: %(states)s.") % {"states": _name_states(preview.job_filter)}
    if JobState.RUNNING in matches.states and Job.objects.filter(AWAITS_RECOVERY).order_by("pk").values("pk")[:1]:
        yield _("A job whose worker is lost ends when it has been recovered.")
    if JobState.CANCELLED in preview.job_filter.chosen_states:
        yield _("Discarded jobs are left out. To redrive one, select it in the list.")
    if preview.unchecked:
        yield describe_unchecked(preview.unchecked)
    if preview.unchecked or matches.count > MAX_FOREGROUND_JOBS:
        yield _("This action will run as a background job that reports its progress.")


def _describe_filter(job_filter: JobFilter, matches: Matches, kind: str) -> str:
    """Describe the matching jobs: ``3 dead letters in queue mail``, ``more than 2,000 jobs``."""
    if matches.is_exact:
        jobs = format_counted(matches.count, kind)
    elif not matches.count:
        jobs = _("all matching jobs")
    else:
        # Translators: %(jobs)s is a count with its noun, such as "3 dead letters".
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
