"""Format a queue's status and counts as HTML, for the dashboard and the queue pages."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from django.utils.html import format_html
from django.utils.text import capfirst
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from django_pgbroker.admin.access import Viewer
from django_pgbroker.admin.databases import database_url
from django_pgbroker.admin.display import NOTHING, badge, duration_between, under
from django_pgbroker.conf import current_database, get_settings
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Job, Queue, Worker
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.broker_queues import BrokerQueue, find_broker_queue
from django_pgbroker.operations.queries.overview import WorkerOverview, list_workers
from django_pgbroker.operations.queries.queue_status import QueueStatus, read_queue_statuses
from django_pgbroker.presenters.text import format_count


@dataclass(frozen=True)
class QueueCells:
    viewer: Viewer
    status: QueueStatus

    @cached_property
    def on_broker(self) -> BrokerQueue | None:
        return find_broker_queue(self.status.queue.name)

    def name(self) -> str:
        return self.viewer.link(self.status.queue.name, Queue, self.status.queue.pk)

    def badge(self) -> str:
        if not self.status.has_jobs and (alias := find_other_database(self.status.queue)):
            url = database_url(self.viewer.site, Queue, alias)
            return format_html('<a href="{}">{}</a>', url, _("in “%(database)s”") % {"database": alias})
        # The broker may have tasks although there are no jobs.
        label = "no_worker" if self.on_broker and self.status.label == "unused" else self.status.label
        status = badge(label.removesuffix("_on_workers"), "failed" if label == "no_worker" else "")
        place = self.on_broker and _("tasks on %(broker)s") % {"broker": self.on_broker.broker}
        remarks = under(self._link_pausing_workers(), place)
        return format_html("{} {}", status, remarks) if remarks else status

    def _link_pausing_workers(self) -> str:
        if not (ids := self.status.paused_on):
            return ""
        text = ngettext("paused on %(count)s worker", "paused on %(count)s workers", len(ids)) % {"count": len(ids)}
        if len(ids) == 1:
            return self.viewer.link(text, Worker, ids[0])
        return self.viewer.link(text, Worker, stopped=0, queue=self.status.queue.pk)

    def oldest_pending(self) -> str:
        if self.status.oldest_pending_at is None:
            return NOTHING
        age = duration_between(self.status.oldest_pending_at, self.status.queue.read_at)
        return self._link_jobs(age, JobState.PENDING)

    def depth(self, state: JobState) -> str:
        if self.on_broker and not (self.on_broker.is_shared or self.status.has_jobs):
            return NOTHING
        count = str(self.status.depths[state])
        if state is not JobState.RUNNING or not (self.status.prefetched or self.status.unrecovered):
            return self._link_jobs(count, state)
        prefetched = _("%(count)s prefetched") % {"count": format_count(self.status.prefetched)}
        unrecovered = _("%(count)s awaiting recovery") % {"count": format_count(self.status.unrecovered)}
        others = under(
            self.status.prefetched and self._link_jobs(prefetched, state, prefetched=1),
            self.status.unrecovered and self._link_jobs(unrecovered, state),
        )
        return format_html("{} {}", self._link_jobs(count, state, prefetched=0), others)

    def depths(self) -> list[tuple[str, int, str]]:
        """Return the name, count and link of each state."""
        unrecovered = {JobState.RUNNING: self.status.unrecovered}
        return [
            (capfirst(state_label(state.label)), depth.jobs + unrecovered.get(state, 0), self.depth(state))
            for state, depth in self.status.depths.items()
        ]

    def workers(self) -> str:
        if not self.viewer.can_view(Worker):
            return NOTHING
        return self.viewer.link(self.status.workers, Worker, stopped=0, queue=self.status.queue.pk)

    def _link_jobs(self, text: str, state: JobState, **filters: int) -> str:
        return self.viewer.link(text, Job, state=state.value, queue=self.status.queue.pk, **filters)


def find_other_database(queue: Queue) -> str | None:
    """Return the database that gets the queue's new jobs, unless it is the selected one."""
    alias = get_settings().database_of(queue.name, current_database())
    return None if alias == current_database() else alias


def read_queue_cells(
    viewer: Viewer, queues: Sequence[Any], workers: Sequence[WorkerOverview] | None = None
) -> list[QueueCells]:
    if workers is None:
        workers = list_workers(queues[0]._state.db) if queues else []
    return [QueueCells(viewer, status) for status in read_queue_statuses(queues, workers)]
