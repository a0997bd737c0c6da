"""Parts that the detail pages of live, finished and dead jobs share."""

from typing import Any

from django.contrib.admin import AdminSite
from django.http import HttpRequest
from django.utils.translation import gettext as _

from django_pgbroker.admin.display import (
    NOTHING,
    badge,
    duration,
    duration_between,
    job_type,
    link,
    moment,
    pretty_json,
)
from django_pgbroker.admin.section import Section, Table
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import Execution, Queue, RunGroup, Worker
from django_pgbroker.models.clock import Clock
from django_pgbroker.operations.failures.retry_outlook import foresee_retries

#: Executions listed on a job's page; the list of executions, searched by the job, has all.
SHOWN_EXECUTIONS = 50


def describe_job(job: Any) -> str:
    """A job in words for the heading of a page: ``job 7 (shop.send_receipt, queue mail)``."""
    return _("job %(id)s (%(job_type)s, queue %(queue)s)") % {
        "id": job.pk,
        "job_type": job.job_type.name,
        "queue": job.queue.name,
    }


def describe_attempts(job: Any) -> str:
    """Return the used and allowed attempts, such as ``2/3``."""
    return f"{job.attempt}/{job.max_attempts}"


def job_facts(site: AdminSite, job: Any) -> list[tuple[str, Any]]:
    """Return the fields that live and archived jobs have in common."""
    return [
        (_("State"), badge(JobState(job.state).label)),
        (_("Job type"), job_type(job)),
        (_("Queue"), link(site, Queue, job.queue_id, job.queue.name)),
        (_("Priority"), job.priority),
        (_("Attempts"), describe_attempts(job)),
        (_("Worker crashes"), job.deaths),
        (_("Interruptions"), job.interruptions),
    ]


def origin_facts(site: AdminSite, job: Any, carrier: Any) -> list[tuple[str, Any]]:
    """Who asked for the job, in which trace, in which run group.

    Args:
        site: for the link.
        job: a live or archived job.
        carrier: the row with its correlation id and creator: its payload, or the archived job itself; may be ``None``.
    """
    return [
        (_("Tenant"), job.tenant.name),
        (_("Created by"), getattr(carrier, "created_by", None) or NOTHING),
        (_("Correlation ID"), getattr(carrier, "correlation_id", None) or NOTHING),
        (_("Run group"), _link_group(site, job)),
        *((title, text) for title, text in ((_("Name in run group"), job.title), (_("Key"), job.key)) if text),
    ]


def _link_group(site: AdminSite, job: Any) -> Any:
    if job.run_group_id is None:
        return NOTHING
    return link(site, RunGroup, job.run_group_id, job.run_group.name if job.run_group else f"#{job.run_group_id}")


def payload_sections(carrier: Any) -> list[Section]:
    """What the job carries: arguments, and headers where there are any."""
    title = _("Arguments (payload version %(version)s)") % {"version": carrier.version}
    sections = [Section(title, text=pretty_json(carrier.arguments))]
    if carrier.headers:
        sections.append(Section(_("Headers"), text=pretty_json(carrier.headers)))
    return sections


def retry_sections(job: Any, carrier: Any) -> list[Section]:
    """How the job waits when it fails, where that is known."""
    outlook = foresee_retries(job, carrier)
    if outlook is None:
        return []
    facts = [(_("Policy"), outlook.policy)]
    if outlook.waits:
        facts.append((_("Next delays"), outlook.next_waits))
    return [Section(_("Retries"), facts=facts)]


def execution_sections(site: AdminSite, request: HttpRequest, job_id: int) -> list[Section]:
    """The newest executions of a job and the traceback of the last failure, for those who may see executions."""
    if not request.user.has_perm("django_pgbroker.view_execution"):
        return []
    newest_first = Execution.objects.for_job(job_id).order_by("-lease_token")
    rows = newest_first.prefetch_related("worker").annotate(read_at=Clock()).defer("traceback")[: SHOWN_EXECUTIONS + 1]
    executions = list(rows)
    table = Table(
        (_("Attempt"), _("Outcome"), _("Started"), _("Duration"), _("Worker"), _("Error")),
        [_execution_row(site, execution) for execution in executions[:SHOWN_EXECUTIONS]],
    )
    remark = "" if executions else _("No attempt has finished yet.")
    if len(executions) > SHOWN_EXECUTIONS:
        remark = _("Showing the latest %(count)s. Search Executions for the job ID to see all.") % {
            "count": SHOWN_EXECUTIONS
        }
    sections = [Section(_("Executions"), table=table if executions else None, remark=remark)]
    failed = newest_first.filter(traceback__isnull=False).values_list("attempt", "traceback").first()
    if failed:
        sections.insert(0, Section(_("Traceback of attempt %(number)s") % {"number": failed[0]}, text=failed[1]))
    return sections


def _execution_row(site: AdminSite, execution: Any) -> tuple[Any, ...]:
    worker = execution.worker
    return (
        link(
            site,
            Execution,
            f"{execution.job_id}-{execution.lease_token}",
            _("attempt %(number)s") % {"number": execution.attempt},
        ),
        badge(Outcome(execution.outcome).label),
        moment(execution.leased_at, execution.read_at),
        duration(execution.run_microseconds)
        if execution.run_microseconds is not None
        else duration_between(execution.leased_at, execution.finished_at),
        link(site, Worker, worker.pk, worker.name) if worker else NOTHING,
        shorten_error(execution.error_class, execution.error_message) or execution.reason or NOTHING,
    )


def shorten_error(error_class: str | None, message: str | None, length: int = 120) -> str:
    """An error in one line for lists: the class without its module, and the start of the message."""
    if not error_class:
        return ""
    name = error_class.rpartition(".")[2]
    line = " ".join((message or "").split())
    return f"{name}: {line[:length]}{'…' if len(line) > length else ''}" if line else name
