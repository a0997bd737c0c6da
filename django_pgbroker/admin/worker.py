"""The screen of workers: who is alive, what each may run, what it runs now."""

from typing import Any

from django.contrib import admin
from django.http import HttpRequest
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.acting import ActingScreen, with_actions
from django_pgbroker.admin.audit_sections import audit_sections
from django_pgbroker.admin.display import NOTHING, badge, moment
from django_pgbroker.admin.filters import StoppedFilter
from django_pgbroker.domain.durations import describe_seconds
from django_pgbroker.domain.presence import describe_queues
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Job, JobType, Worker
from django_pgbroker.models.clock import Clock
from django_pgbroker.operations.audit_log import AuditQuery
from django_pgbroker.operations.overview import presence_of
from django_pgbroker.presenters.values import Section, Table, job_link

_SHOWN_JOBS = 100


@admin.register(Worker)
@with_actions("worker")
class WorkerScreen(ActingScreen):
    """Worker processes, the latest started first."""

    list_display = ("name", "presence", "heartbeat", "running", "queue_names", "started", "ended")
    list_filter = (StoppedFilter,)
    search_fields = ()
    note = gettext_lazy("Worker processes, most recently started first. Stopped workers are listed for a week.")
    empty_note = gettext_lazy("There are no workers. Run “manage.py pgbroker_worker” to start one.")

    def index_serves(self, chosen: Any) -> bool:
        """The table is small."""
        return True

    def heading_of(self, obj: Worker) -> str:
        return _("Worker %(name)s") % {"name": obj.name}

    @admin.display(description=gettext_lazy("status"))
    def presence(self, worker: Any) -> SafeString:
        return badge(presence_of(worker, worker.read_at).value)

    @admin.display(description=gettext_lazy("heartbeat"))
    def heartbeat(self, worker: Any) -> SafeString | str:
        return moment(worker.heartbeat_at, worker.read_at)

    @admin.display(description=gettext_lazy("running"))
    def running(self, worker: Worker) -> str:
        return f"{worker.running_count}/{worker.concurrency}"

    @admin.display(description=gettext_lazy("queues"))
    def queue_names(self, worker: Worker) -> str:
        return describe_queues(worker.queues) or NOTHING

    @admin.display(description=gettext_lazy("started"))
    def started(self, worker: Any) -> SafeString | str:
        return moment(worker.started_at, worker.read_at)

    @admin.display(description=gettext_lazy("stopped"))
    def ended(self, worker: Any) -> SafeString | str:
        return moment(worker.stopped_at, worker.read_at)

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        known = JobType.objects.filter(pk__in=obj.job_type_ids).values_list("name", flat=True)
        sections = [
            Section(_("Worker"), self._facts(obj)),
            Section(_("Timing"), self._times(obj)),
            Section(_("Registered job types"), text="\n".join(known) or _("none")),
        ]
        if request.user.has_perm("django_pgbroker.view_job"):
            sections.insert(2, self._running_jobs(obj))
        return sections + audit_sections(request, AuditQuery(worker_id=obj.pk))

    def _facts(self, worker: Any) -> list[tuple[str, Any]]:
        return [
            (_("Status"), self.presence(worker)),
            (_("Running"), self.running(worker)),
            (_("Queues"), self.queue_names(worker)),
            (_("Paused queues"), ", ".join(worker.paused_queues) or NOTHING),
            (_("Requested concurrency"), worker.ordered_concurrency),
            (_("Process"), _("%(host)s, PID %(pid)s") % {"host": worker.hostname, "pid": worker.process_id}),
            (_("Version"), worker.version),
            (_("Clock skew"), NOTHING if worker.clock_skew_seconds is None else _skew_words(worker.clock_skew_seconds)),
            (_("Stop reason"), worker.stop_reason),
        ]

    def _times(self, worker: Any) -> list[tuple[str, Any]]:
        return [
            (_("Started"), worker.started_at),
            (_("Last heartbeat"), worker.heartbeat_at),
            (_("Heartbeat interval"), describe_seconds(worker.heartbeat_seconds)),
            (_("Drain requested"), worker.drain_requested_at),
            (_("Stop requested"), worker.stop_requested_at),
            (_("Draining since"), worker.draining_at),
            (_("Stopped"), worker.stopped_at),
        ]

    def _running_jobs(self, worker: Worker) -> Section:
        # The state leads to the small index of running jobs; the worker's column has none.
        running = Job.objects.filter(state=JobState.RUNNING, worker_id=worker.pk).annotate(read_at=Clock())
        jobs = list(running.select_related("job_type", "queue").order_by("id")[:_SHOWN_JOBS])
        rows = [
            (job_link(job.pk), job.job_type.name, job.queue.name, job.read_at - job.leased_at, job.lease_expires_at)
            for job in jobs
        ]
        table = Table((_("Job"), _("Job type"), _("Queue"), _("Lease age"), _("Lease expires")), rows)
        return Section(_("Claimed jobs"), table=table, remark="" if rows else _("This worker has no claimed jobs."))


def _skew_words(seconds: float) -> str:
    words = _("%(duration)s ahead of the database") if seconds >= 0 else _("%(duration)s behind the database")
    return words % {"duration": describe_seconds(abs(seconds))}
