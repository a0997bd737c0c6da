"""The screen of finished jobs."""

from collections.abc import Mapping
from typing import Any, ClassVar

from django.contrib import admin
from django.contrib.admin import SimpleListFilter
from django.http import HttpRequest
from django.utils.safestring import SafeString
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.acting import with_actions
from django_pgbroker.admin.argument_pages import with_argument_pages
from django_pgbroker.admin.display import (
    moment,
)
from django_pgbroker.admin.job import BaseJobScreen
from django_pgbroker.admin.job_list.filters import JOB_FILTERS
from django_pgbroker.admin.reveal import with_reveal
from django_pgbroker.admin.screen import Rows
from django_pgbroker.domain.states import FINISHED_STATES, JobState
from django_pgbroker.models.left import Left


@with_reveal
@with_argument_pages
@with_actions("job")
class ArchivedJobAdmin(BaseJobScreen):
    """Finished jobs, most recently enqueued first."""

    kind = "archived job"
    states = FINISHED_STATES

    filter_order: ClassVar[Mapping[str, str]] = {"run_group": "run_group_id"}
    list_display = ["number", "state_badge", "summary", "queue", "attempts", "finished", "ending"]
    list_filter: ClassVar[tuple[type[SimpleListFilter], ...]] = JOB_FILTERS
    list_defer = ("arguments", "headers", "result", "error_message", "progress")
    empty_note = gettext_lazy("There are no finished jobs.")

    def get_queryset(self, request: HttpRequest) -> Rows:
        rows: Rows = super().get_queryset(request).annotate(error_start=Left("error_message", 200))
        return rows

    def index_serves(self, chosen: Mapping[str, str]) -> bool:
        """Dead letters have their own partition and run groups have an index. Other filters have neither."""
        return chosen == {"state": str(JobState.DEAD.value)} or chosen.keys() == {"run_group"}

    @admin.display(description=gettext_lazy("finished"))
    def finished(self, job: Any) -> SafeString | str:
        return moment(job.finished_at, job.read_at)
