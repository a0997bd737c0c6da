"""Show the job of a Celery task as a call with its retries. The commands keep printing the stored message."""

from collections.abc import Iterable
from typing import Any

from django.db.models import Func, TextField
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from django_pgbroker.admin.display import shorten
from django_pgbroker.domain.attempt_results import WORKER_LOST
from django_pgbroker.domain.celery_calls import StoredTask
from django_pgbroker.domain.celery_credentials import hide_reprs
from django_pgbroker.domain.internal_headers import CELERY_HEADER
from django_pgbroker.domain.payload import ENCRYPTED_KEY, FILE_KEY
from django_pgbroker.domain.sensitive import list_sensitive
from django_pgbroker.domain.states import FINISHED_STATES, JobState
from django_pgbroker.domain.text import make_printable
from django_pgbroker.models import DeadLetter
from django_pgbroker.models.index_scan import has_id
from django_pgbroker.operations.queries.celery_workers import is_task
from django_pgbroker.operations.queries.job_detail import JobDetail
from django_pgbroker.presenters.jobs import JobSection, TaskView
from django_pgbroker.presenters.text import describe_attempts, format_count, pretty_json
from django_pgbroker.presenters.values import Field, Section, Styled, optional
from django_pgbroker.runtime.encryption import find_sensitive
from django_pgbroker.runtime.hidden_arguments import find_parameters

_PREVIEW_LENGTH = 300
_STEP_LENGTH = 1_000


class TaskEnvelope(Func):
    """The envelope with a task's headers. It is empty for a huge or encrypted message, and NULL for other jobs."""

    output_field = TextField()

    def __init__(self) -> None:
        super().__init__("headers", "arguments")

    def as_sql(self, compiler: Any, connection: Any, *args: Any, **options: Any) -> Any:
        headers, arguments = (compiler.compile(column)[0] for column in self.get_source_expressions())
        sql = f"""
            CASE WHEN {headers} -> %s::text IS NULL THEN NULL
            WHEN pg_column_size({arguments}) > 32768 OR {arguments} -> %s::text IS NOT NULL THEN ''
            ELSE coalesce(left({arguments} ->> 'envelope', 32768), '') END
        """
        return sql, (CELERY_HEADER, ENCRYPTED_KEY)


def read_listed_task(job: Any) -> StoredTask | None:
    """Return the task of a row that has the annotation ``task_envelope``."""
    envelope = getattr(job, "task_envelope", None)
    return None if envelope is None else StoredTask.read(envelope)


def preview_call(job: Any, task: StoredTask) -> str:
    reprs = hide_reprs(str(task.headers.get("task")), task.headers, find_parameters)
    task = StoredTask({**task.envelope, "headers": {**task.headers, **reprs}})
    return make_printable(shorten(task.write_call(job.job_type.name), _PREVIEW_LENGTH))


def count_retries(job: Any, task: StoredTask) -> int:
    """Each attempt that has ended in neither a crash nor the job's end has asked for a retry."""
    is_lost = job.state == JobState.DEAD and job.deaths > 0 and job.error_class == WORKER_LOST
    has_last_attempt = job.state == JobState.RUNNING or (job.state in FINISHED_STATES and not is_lost)
    return task.retries + max(int(job.attempt - job.deaths) - has_last_attempt, 0)


def describe_tries(job: Any, task: StoredTask | None) -> str:
    """Return a task's retries or another job's attempts. A task's limit is only known when it calls ``retry()``."""
    if task is None:
        return describe_attempts(job)
    count = count_retries(job, task)
    return ngettext("%(count)s retry", "%(count)s retries", count) % {"count": format_count(count)}


def describe_dead_letter_tries(jobs: Iterable[Any]) -> dict[int, str]:
    by_id = {job.pk: job for job in jobs}
    envelopes = dict(DeadLetter.objects.filter(has_id(list(by_id))).values_list("pk", TaskEnvelope())) if by_id else {}
    return {
        pk: describe_tries(job, None if envelopes.get(pk) is None else StoredTask.read(envelopes[pk]))
        for pk, job in by_id.items()
    }


def view_task(detail: JobDetail) -> TaskView | None:
    if not is_task(detail.job):
        return None
    stored = arguments if isinstance(arguments := detail.arguments, dict) else {}
    # The envelope repeats the arguments of a sensitive body.
    is_sensitive = list_sensitive(detail.payload_row.arguments, find_sensitive(detail.job.job_type.name))
    task = StoredTask.read(None if is_sensitive else stored.get("envelope"), stored.get("body"))
    call = make_printable(task.write_call(detail.job.job_type.name))
    retry = _read_retry(detail, stored) if task.is_decoded else None
    retry_call = retry and make_printable(retry.write_call(detail.job.job_type.name))
    fields = optional(
        (_("Task ID"), str(stored.get("task_id") or "")),
        (_("Retried as"), _code(retry_call) if retry_call and retry_call != call else None),
        *_list_steps(task),
    )
    remark = ""
    if FILE_KEY in stored:
        remark = _("The message is in PAYLOAD_STORAGE, in the file %(name)s.") % {"name": stored[FILE_KEY]}
    return TaskView(
        (_("Retries"), count_retries(detail.job, task)),
        JobSection(_("Task"), fields, text=call, remark=remark, layout="call"),
        _raw_message(detail, stored, task),
    )


def _read_retry(detail: JobDetail, stored: dict[str, Any]) -> StoredTask | None:
    """The cursor has the parts of the message that the last retry changed. A redrive starts without it."""
    cursor = next((step.result for step in detail.steps if not step.name), None)
    if not (isinstance(cursor, dict) and isinstance(at := cursor.get("attempt"), int) and at <= detail.job.attempt):
        return None
    message = stored | cursor
    return StoredTask.read(message.get("envelope"), message.get("body"))


def _list_steps(task: StoredTask) -> list[Field]:
    chain = task.write_steps("chain")
    steps = {
        _("Next step"): " | ".join(chain[:1]),
        _("Later steps"): " | ".join(chain[1:]),
        _("Chord body"): ", ".join(task.write_steps("chord")),
        _("On success"): ", ".join(task.write_steps("callbacks")),
        _("On failure"): ", ".join(task.write_steps("errbacks")),
    }
    return [(label, _code(text)) for label, text in steps.items() if text]


def _code(text: str) -> Styled:
    return Styled("code", make_printable(shorten(text, _STEP_LENGTH)))


def _raw_message(detail: JobDetail, stored: dict[str, Any], task: StoredTask) -> Section:
    remark = ""
    if not task.is_decoded:
        stored = {
            name: value for name, value in stored.items() if name != "body" and (task.headers or name != "envelope")
        }
        remark = _("The body is left out. Run “manage.py pgbroker_jobs show %(id)s” to see it.") % {"id": detail.job.pk}
    return JobSection(_("Raw message"), text=pretty_json(stored), remark=remark, layout="folded")
