"""The admin pages of queues, with their depth, oldest pending job and pause status."""

from typing import TYPE_CHECKING, Any

from django.contrib import admin
from django.db.models import F, QuerySet
from django.http import HttpRequest
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.access import Viewer
from django_pgbroker.admin.actions.base import ActionAdmin, with_actions
from django_pgbroker.admin.audit_entry import audit_sections
from django_pgbroker.admin.base import Rows
from django_pgbroker.admin.display import NOTHING, link, relative_time
from django_pgbroker.admin.pagination import KeysetChangeList
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import PAUSE_QUEUE, RESUME_QUEUE
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.limits.rules import LimitScope
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Breaker, Limit, Queue
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.presenters.values import Section

if TYPE_CHECKING:
    from django_pgbroker.admin.queue_cells import QueueCells


def _cells(queue: Any) -> "QueueCells":
    from django_pgbroker.admin.queue_cells import QueueCells

    cells: QueueCells = queue.cells
    return cells


class QueueChangeList(KeysetChangeList):
    """Lists all queues on one page, longest wait first."""

    def get_ordering(self, request: HttpRequest, queryset: QuerySet[Any, Any]) -> list[Any]:
        return [F("oldest_pending_at").asc(nulls_last=True), "name"]

    def get_results(self, request: HttpRequest) -> None:
        """Read all rows. There are few, because queues are created by developers."""
        from django_pgbroker.admin.queue_cells import read_queue_cells

        self.queryset = self.queryset.order_by(*self.get_ordering(request, self.queryset))
        super().get_results(request)
        self.older_query = self.newer_query = self.newest_query = None
        for cells in read_queue_cells(Viewer(self.model_admin.admin_site, request), self.result_list):
            cells.status.queue.cells = cells
        self.result_list.sort(key=lambda queue: _cells(queue).status.oldest_pending_at or queue.read_at)


@with_actions("queue")
class QueueAdmin(ActionAdmin):
    """Queues with their sampled counts."""

    changelist_class = QueueChangeList
    list_display = (
        "name", "status", "oldest_wait", "pending", "running", "scheduled", "parked", "blocked", "workers", "paused",
    )  # fmt: skip
    list_per_page = 1_000
    search_fields = ()
    note = gettext_lazy("Queues with the longest wait come first. The counts can be a few seconds old.")
    empty_note = gettext_lazy(
        "There are no queues. A queue is created with its first job, or when you declare it in the PGBROKER setting."
    )

    def get_target(self, row: Queue) -> str:
        return row.name

    def get_confirmation_note(self, action: Action, row: Any) -> str:
        """Say if the action doesn't reach the queue's tasks, or which pause it ends or replaces."""
        from django_pgbroker.operations.broker_queues import find_unaffected

        if on_broker := find_unaffected(action, row.name):
            return on_broker.note
        if action in (PAUSE_QUEUE, RESUME_QUEUE) and row.is_paused:
            return format_html(_("It was paused {details}"), details=self.paused(row))
        return ""

    def get_refusal(self, action: Action, row: Any) -> str:
        from django_pgbroker.operations.broker_queues import find_unaffected

        return found.note if (found := find_unaffected(action, row.name)) and not found.is_shared else ""

    def get_permission_scope(self, row: Queue) -> dict[str, str]:
        return {"queue": row.name}

    def get_heading(self, obj: Queue) -> str:
        return _("Queue %(name)s") % {"name": obj.name}

    def get_queryset(self, request: HttpRequest) -> Rows:
        from django_pgbroker.operations.queries.queue_status import with_status

        return with_status(super().get_queryset(request))

    @admin.display(description=gettext_lazy("status"))
    def status(self, queue: Any) -> str:
        return _cells(queue).badge()

    @admin.display(description=gettext_lazy("oldest pending"))
    def oldest_wait(self, queue: Any) -> str:
        return _cells(queue).oldest_pending()

    @admin.display(description=gettext_lazy("pending"))
    def pending(self, queue: Queue) -> str:
        return _cells(queue).depth(JobState.PENDING)

    @admin.display(description=gettext_lazy("running"))
    def running(self, queue: Queue) -> str:
        return _cells(queue).depth(JobState.RUNNING)

    @admin.display(description=gettext_lazy("scheduled"))
    def scheduled(self, queue: Queue) -> str:
        return _cells(queue).depth(JobState.SCHEDULED)

    @admin.display(description=gettext_lazy("parked"))
    def parked(self, queue: Queue) -> str:
        return _cells(queue).depth(JobState.PARKED)

    @admin.display(description=gettext_lazy("blocked"))
    def blocked(self, queue: Queue) -> str:
        return _cells(queue).depth(JobState.BLOCKED)

    @admin.display(description=gettext_lazy("workers"))
    def workers(self, queue: Queue) -> str:
        return _cells(queue).workers()

    @admin.display(description=gettext_lazy("sampled"))
    def sampled(self, queue: Any) -> SafeString | str:
        """Show the age of the counts, with a warning if no maintenance task seems to update them."""
        from django_pgbroker.operations.queries.overview import STALE_AFTER_SECONDS

        if queue.sampled_at is None:
            return format_html('<span class="pgb-warning">{}</span>', _("never"))
        age = relative_time(queue.sampled_at, queue.read_at)
        is_stale = (queue.read_at - queue.sampled_at).total_seconds() > STALE_AFTER_SECONDS
        return format_html('<span class="pgb-warning">{}</span>', age) if is_stale else age

    @admin.display(description=gettext_lazy("paused"))
    def paused(self, queue: Any) -> SafeString | str:
        if queue.paused_at is None:
            return NOTHING
        when = relative_time(queue.paused_at, queue.read_at)
        if queue.paused_by:
            when = format_html(_("{time} by {actor}"), time=when, actor=queue.paused_by)
        return format_html("{}: {}", when, queue.pause_reason) if queue.pause_reason else when

    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        from django_pgbroker.admin.queue_cells import read_queue_cells
        from django_pgbroker.operations.limits.overview import read_usage
        from django_pgbroker.presenters.limits import queue_limits_section

        [obj.cells] = read_queue_cells(Viewer(self.admin_site, request), [obj])
        status = [
            (_("Status"), self.status(obj)),
            (_("Oldest pending"), self.oldest_wait(obj)),
            (_("Workers"), self.workers(obj)),
            (_("Last sampled by a worker"), self.sampled(obj)),
            (_("Ageing"), _("one priority level per %(seconds)s s of waiting") % {"seconds": obj.ageing_seconds}),
            (_("Fair"), _("yes, tenants are served by weight") if obj.is_fair else _("no")),
            (_("Created"), obj.created_at),
        ]
        if breaker := Viewer(self.admin_site, request).rows(Breaker).filter(queue_id=obj.pk).first():
            state = state_label(BreakerState(breaker.state).label)
            status.insert(
                1, (_("Circuit breaker"), link(self.admin_site, Breaker, breaker.pk, f"{breaker.name}: {state}"))
            )
        if on_broker := _cells(obj).on_broker:
            status.insert(1, (_("Broker"), on_broker.note))
        sections = [Section(_("Queue"), status)]
        if obj.is_paused:
            paused = [
                (_("Since"), obj.paused_at),
                (_("By"), obj.paused_by),
                (_("Reason"), obj.pause_reason),
                (_("Resumes at"), obj.resume_at),
            ]
            sections.append(Section(_("Paused"), paused))
        depth = [(name, link) for name, _count, link in _cells(obj).depths()]
        history = audit_sections(request, queue=obj.name)
        limits = read_usage(Limit.objects.filter(scope=LimitScope.QUEUE, target_id=obj.pk))
        return [*sections, Section(_("Jobs"), depth), queue_limits_section(limits), *history]
