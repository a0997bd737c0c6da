"""The log and the stack of a job."""

from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.job_logs import LONG_SECONDS, StackCause
from django_pgbroker.operations.queries.celery_workers import is_run_by_celery, is_task
from django_pgbroker.presenters.text import format_count


class Marker(NamedTuple):
    """A line between records: the start of an attempt, or a gap."""

    text: str


def with_markers(records: Iterable[Any]) -> Iterator[Any]:
    """Yield ``JobLog`` rows, with a ``Marker`` before each attempt and each gap."""
    token = number = 0
    for record in records:
        if record.lease_token != token:
            token, number = record.lease_token, 0
            yield Marker(_("Attempt %(number)s") % {"number": record.attempt})
        if missing := record.number - number - 1:
            text = ngettext("%(count)s record is not shown.", "%(count)s records are not shown.", missing)
            yield Marker(text % {"count": format_count(missing)})
        number = record.number
        yield record


def explain_empty_log(job: Any, worker: Any = None) -> str:
    """Pass the worker of the job's last attempt, if it is known."""
    if is_run_by_celery(job, worker):
        return _("No records. A task that runs in Celery's worker logs to that worker's output.")
    mode = get_settings().job_logs
    if mode == "off":
        return _("No records. PGBROKER['JOB_LOGS'] is off.")
    kept = _("Logs are kept for attempts that fail or run for %(seconds)s seconds or more.") % {"seconds": LONG_SECONDS}
    how = _("To save messages here, use ctx.logger, or add the handler django_pgbroker.JobLogHandler to LOGGING.")
    if is_task(job):
        how = _("To save messages here, add the handler django_pgbroker.JobLogHandler to LOGGING.")
    return " ".join([_("No records."), *([] if mode == "all" else [kept]), how])


def describe_stack(stack: Any) -> str:
    """Return a sentence that says why a stack was saved."""
    texts: dict[str, str] = {
        StackCause.TIMED_OUT: _("The handler was here when it timed out."),
        StackCause.ABANDONED: _("The handler was here when it was abandoned."),
    }
    return texts.get(stack.source) or _("The handler was here when the stack was requested.")
