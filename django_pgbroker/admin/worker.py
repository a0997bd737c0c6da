"""The admin pages of workers, with their status, queues and current jobs."""

from collections import Counter, defaultdict
from datetime import datetime
from typing import Any

from django.contrib import admin
from django.db.models import Case, Q, When
from django.db.models.functions import Coalesce
from django.http import HttpRequest
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.access import Viewer
from django_pgbroker.admin.actions.base import ActionAdmin, with_actions
from django_pgbroker.admin.audit_entry import audit_sections
from django_pgbroker.admin.base import RestrictedColumns, Rows
from django_pgbroker.admin.display import (
    NOTHING,
    badge,
    breakable,
    duration_between,
    is_id,
    link,
    list_link,
    relative_time,
    under,
)
from django_pgbroker.admin.filters import BooleanFilter, QueueFilter
from django_pgbroker.admin.pagination import Key, KeysetChangeList
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import PAUSE_ON_WORKER, RESUME_ON_WORKER
from django_pgbroker.domain.formatting import describe_seconds
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.worker_status import describe_queues
from django_pgbroker.models import Job, JobType, Queue, Worker
from django_pgbroker.models.jobs import PREFETCHED, PREFETCHED_HELP
from django_pgbroker.models.managers import IS_LIVE
from django_pgbroker.models.workers import AWAITS_RECOVERY
from django_pgbroker.presenters.text import format_count
from django_pgbroker.presenters.values import ListLink, Section, Table, job_link, joined, limit_remark, name

_SHOWN_JOBS = 100
#: The list names this many running jobs per worker, and reads this many claimed jobs in total.
_NAMED_JOBS, _MAX_CLAIMED = 3, 10_000


def _claimed_jobs(viewer: Viewer) -> Rows:
    # The state and the order lead to the small index of running jobs. The worker's column has no index.
    jobs: Rows = (
        viewer.rows(Job)
        .select_related(None)
        .filter(state=JobState.RUNNING)
        .annotate(since=Coalesce("started_at", "leased_at"))
    )
    return jobs.order_by("id")


class LivenessFilter(BooleanFilter):
    title = gettext_lazy("status")
    parameter_name = "stopped"
    condition = ~IS_LIVE
    labels = (gettext_lazy("stopped or lost"), gettext_lazy("running"))


class ServedQueueFilter(QueueFilter):
    column = "pk"

    def condition(self, value: str, model: Any) -> Q:
        queue = Queue.objects.filter(super().condition(value, Queue)).first()
        return Q(queues__has_key=queue.name) if queue else Q(pk=None)


class WorkerChangeList(KeysetChangeList):
    """Reads the current jobs of all workers on the page at once."""

    def get_results(self, request: HttpRequest) -> None:
        super().get_results(request)
        if "current_jobs" not in self.list_display:
            return
        viewer = Viewer(self.model_admin.admin_site, request)
        claimed = _claimed_jobs(viewer).filter(worker_id__in=[worker.pk for worker in self.result_list])
        columns = ("id", "worker_id", "job_type_id", "since", "prefetched", "awaits_recovery")
        claimed = claimed.annotate(prefetched=PREFETCHED, awaits_recovery=AWAITS_RECOVERY)
        jobs = list(claimed.values_list(*columns, named=True)[:_MAX_CLAIMED])
        unrecovered = Counter(job.worker_id for job in jobs if job.awaits_recovery)
        names = dict(JobType.objects.filter(pk__in={job.job_type_id for job in jobs}).values_list("pk", "name"))
        found = defaultdict(list)
        for job in (each for each in jobs if not each.awaits_recovery):
            found[job.worker_id, job.prefetched].append((job.id, names.get(job.job_type_id, ""), job.since))
        for worker in self.result_list:
            worker.running_jobs, worker.prefetched_jobs = found[worker.pk, False], found[worker.pk, True]
            worker.unrecovered_count = unrecovered[worker.pk]
            worker.may_have_more_jobs = len(jobs) == _MAX_CLAIMED and worker.is_live

    def _parse_key(self, text: str) -> Key:
        """Also accept a worker's ID alone as the position."""
        if is_id(text):
            return int(Worker.objects.running().filter(pk=int(text)).exists()), int(text)
        return super()._parse_key(text)


@with_actions("worker")
class WorkerAdmin(RestrictedColumns, ActionAdmin):
    """Worker processes, live ones first."""

    key = ("is_live", "id")
    changelist_class = WorkerChangeList
    list_display = ("name", "presence", "current_jobs", "running", "queue_names", "heartbeat", "started")
    column_models = {"current_jobs": Job}
    list_filter = (LivenessFilter, ServedQueueFilter)
    search_fields = ()
    note = gettext_lazy(
        "Live workers come first. Busy slots are as of the last heartbeat. Stopped workers are listed for a week."
    )
    empty_note = gettext_lazy("There are no workers. Run “manage.py pgbroker_worker” to start one.")

    def get_queryset(self, request: HttpRequest) -> Rows:
        rows: Rows = super().get_queryset(request).annotate(is_live=Case(When(IS_LIVE, then=1), default=0))
        return rows

    def is_filter_indexed(self, filters: Any) -> bool:
        """Never limit the scan, because the table is small."""
        return True

    def get_version(self, action: Action, row: Any) -> object:
        """Only the audit log tells a queue's pause on a worker from an earlier one."""
        from django_pgbroker.operations.queries.audit_log import AuditQuery, read_audit

        if action != RESUME_ON_WORKER:
            return super().get_version(action, row)
        pauses = read_audit(AuditQuery(action=PAUSE_ON_WORKER.name, worker_id=row.pk), limit=1).rows
        return super().get_version(action, row), [each.pk for each in pauses]

    def get_heading(self, obj: Worker) -> str:
        return _("Worker %(name)s") % {"name": obj.name}

    @admin.display(description=gettext_lazy("status"))
    def presence(self, worker: Any) -> SafeString:
        from django_pgbroker.operations.queries.overview import liveness_of

        status = badge(liveness_of(worker, worker.read_at).value)
        return (
            format_html('{} <span class="pgb-under">{}</span>', status, self.ended(worker))
            if worker.stopped_at
            else status
        )

    @admin.display(description=gettext_lazy("current jobs"))
    def current_jobs(self, worker: Any) -> str:
        lines: list[str] = [
            format_html(
                '{} <span class="pgb-quiet pgb-nowrap">#{} · {}</span>',
                link(self.admin_site, Job, pk, breakable(job_type)),
                pk,
                _time_since(started_at, worker.read_at),
            )
            for pk, job_type, started_at in worker.running_jobs[:_NAMED_JOBS]
        ]
        rest = []
        if unnamed := worker.running_jobs[_NAMED_JOBS:]:
            rest.append(_("%(count)s more running") % {"count": format_count(len(unnamed))})
        if worker.prefetched_jobs:
            prefetched = _("%(count)s prefetched") % {"count": format_count(len(worker.prefetched_jobs))}
            rest.append(format_html('<span title="{}">{}</span>', PREFETCHED_HELP, prefetched))
        if worker.unrecovered_count:
            rest.append(_("%(count)s awaiting recovery") % {"count": format_count(worker.unrecovered_count)})
        if worker.may_have_more_jobs:
            rest = [_("View all claimed jobs")]
        lines += [
            list_link(self.admin_site, Job, text, state=JobState.RUNNING.value, worker=worker.pk) for text in rest
        ]
        return format_html_join("", "<div>{}</div>", ((line,) for line in lines)) or NOTHING

    @admin.display(description=gettext_lazy("heartbeat"))
    def heartbeat(self, worker: Any) -> SafeString | str:
        return relative_time(worker.heartbeat_at, worker.read_at)

    @admin.display(description=gettext_lazy("busy slots"))
    def running(self, worker: Any) -> str:
        return f"{worker.running_count if worker.is_live else 0}/{worker.concurrency}"

    @admin.display(description=gettext_lazy("queues"))
    def queue_names(self, worker: Any) -> str:
        paused = worker.is_live and ", ".join(worker.paused_queues)
        remark = under(paused and _("paused: %(queues)s") % {"queues": paused})
        return format_html("{} {}", describe_queues(worker.queues) or NOTHING, remark)

    @admin.display(description=gettext_lazy("started"))
    def started(self, worker: Any) -> SafeString | str:
        return relative_time(worker.started_at, worker.read_at)

    @admin.display(description=gettext_lazy("stopped"))
    def ended(self, worker: Any) -> SafeString | str:
        return relative_time(worker.stopped_at, worker.read_at)

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        known = JobType.objects.filter(pk__in=obj.job_type_ids).values_list("name", flat=True)
        sections = [
            Section(_("Worker"), self._facts(obj)),
            Section(_("Timing"), self._times(obj)),
            Section(_("Registered job types"), text="\n".join(known) or _("none")),
        ]
        if (viewer := Viewer(self.admin_site, request)).can_view(Job):
            sections[1:1] = self._job_sections(viewer, obj)
        return sections + audit_sections(request, worker_id=obj.pk)

    def _facts(self, worker: Any) -> list[tuple[str, Any]]:
        return [
            (_("Status"), self.presence(worker)),
            (_("Busy slots"), self.running(worker)),
            (_("Queues"), describe_queues(worker.queues)),
            (_("Paused queues"), ", ".join(worker.paused_queues) or NOTHING),
            (_("Requested concurrency"), worker.ordered_concurrency),
            (_("Process"), _("%(host)s, PID %(pid)s") % {"host": worker.hostname, "pid": worker.process_id}),
            (_("Version"), worker.version),
            (
                _("Clock skew"),
                NOTHING if worker.clock_skew_seconds is None else _describe_skew(worker.clock_skew_seconds),
            ),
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

    def _job_sections(self, viewer: Viewer, worker: Any) -> list[Section]:
        claimed = _claimed_jobs(viewer).filter(worker_id=worker.pk).prefetch_related("job_type", "queue")
        unrecovered = _job_table(claimed.filter(AWAITS_RECOVERY), None, worker.read_at)
        recovery = _("The next worker or pgbroker_reaper that runs maintenance reclaims these jobs.")
        claimed = claimed.exclude(AWAITS_RECOVERY)
        running = _job_table(claimed.exclude(PREFETCHED), _("Running for"), worker.read_at)
        prefetched = _job_table(claimed.filter(PREFETCHED), _("Claimed for"), worker.read_at)
        everything = ListLink("job", {"state": JobState.RUNNING.value, "worker": worker.pk}, _("View all claimed jobs"))
        remark = joined(" ", [limit_remark(running.rows, _SHOWN_JOBS), everything])
        explanation = joined(" ", [limit_remark(prefetched.rows, _SHOWN_JOBS), str(PREFETCHED_HELP)])
        recovery_remark = joined(" ", [limit_remark(unrecovered.rows, _SHOWN_JOBS), recovery, everything])
        return [
            Section(
                _("Awaiting recovery"), table=unrecovered, remark=unrecovered.rows and recovery_remark, tone="amber"
            ),
            Section(_("Running jobs"), table=running, remark=remark if running.rows else _("No jobs are running.")),
            Section(_("Prefetched jobs"), table=prefetched, remark=explanation if prefetched.rows else ""),
        ]


def _job_table(jobs: Rows, duration_heading: str | None, now: datetime) -> Table:
    rows = [
        (
            job_link(job.pk),
            name(job.job_type.name),
            job.queue.name,
            *([_time_since(job.since, now)] if duration_heading else []),
            job.lease_expires_at,
        )
        for job in jobs[:_SHOWN_JOBS]
    ]
    return Table((_("Job"), _("Job type"), _("Queue"), *filter(None, [duration_heading]), _("Lease expires")), rows)


def _time_since(start: datetime, now: datetime) -> str:
    """Format the time since ``start``. ``now`` was read with the worker, so a job may have started after it."""
    return duration_between(min(start, now), now)


def _describe_skew(seconds: float) -> str:
    template = _("%(duration)s ahead of the database") if seconds >= 0 else _("%(duration)s behind the database")
    return template % {"duration": describe_seconds(abs(seconds))}
