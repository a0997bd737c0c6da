"""Build the dashboard from the models that the user can view."""

from typing import Any
from urllib.parse import urlencode

from django.contrib.admin import AdminSite
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest
from django.template.defaultfilters import filesizeformat
from django.template.response import TemplateResponse
from django.urls import reverse
from django.utils import timezone
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.access import Viewer, find_indexed_tenant
from django_pgbroker.admin.actions.shown import Shown, hash_versions
from django_pgbroker.admin.dashboard.charts import build_charts
from django_pgbroker.admin.dashboard.problems import format_problems
from django_pgbroker.admin.databases import read_from_replica
from django_pgbroker.admin.navigation import NAVIGATION_MEDIA, main_pages, theme_media
from django_pgbroker.admin.queue_cells import read_queue_cells
from django_pgbroker.admin.themes import is_theme_replaced
from django_pgbroker.domain.actions import PAUSE_QUEUE, RESUME_QUEUE
from django_pgbroker.domain.activity import RANGES
from django_pgbroker.domain.formatting import describe_seconds
from django_pgbroker.models import ArchivedJob, Breaker, DeadLetter, ErrorGroup, Execution, Job, Queue, Schedule
from django_pgbroker.models.managers import in_tenant, replica_alias
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.problems.detection import list_problems
from django_pgbroker.operations.queries.activity import Latency, read_activity, read_latencies
from django_pgbroker.operations.queries.history_size import read_forecast
from django_pgbroker.operations.queries.overview import list_workers
from django_pgbroker.operations.queries.queue_status import DEPTH_STATES, Depth, with_status
from django_pgbroker.tenancy import active_scope, is_limited

_RANGE_NAMES = {
    "1h": gettext_lazy("1 hour"),
    "6h": gettext_lazy("6 hours"),
    "24h": gettext_lazy("24 hours"),
    "7d": gettext_lazy("7 days"),
}

_COUNTED_DEAD_LETTERS = 10_000


@read_from_replica
def show_dashboard(request: HttpRequest, site: AdminSite, response: TemplateResponse) -> None:
    """Turn the site's index page for this app into the dashboard."""
    viewer = Viewer(site, request)
    sees_history = viewer.can_view(ArchivedJob) and not is_limited()
    # The page requests the forecast once, because it reads too much for every refresh.
    if "X-Pgbroker-History" in request.headers:
        if not sees_history:
            raise PermissionDenied
        response.template_name, response.context_data = "django_pgbroker/admin/dashboard_history.html", _history()
        return
    queues = list(with_status(viewer.rows(Queue)).order_by("name"))
    workers = list_workers(queues[0]._state.db) if queues else None
    cells = read_queue_cells(viewer, queues, workers)
    latencies = read_latencies(queues[0]._state.db) if queues else {}
    problems = list_problems(viewer.rows, [each.status for each in cells], workers, latencies)
    response.context_data = {
        **(response.context_data or {}),
        "title": _("Dashboard"),
        "media": theme_media() + NAVIGATION_MEDIA,
        "is_theme_replaced": is_theme_replaced(),
        "related_pages": main_pages(viewer),
        "updated_at": f"{timezone.localtime(timezone.now().astimezone()):%H:%M:%S %Z}",
        "tenants": ", ".join(active_scope.get().names) if is_limited() else "",
        "replica": replica_alias.get(),
        "search_url": viewer.url(Job),
        "problems": format_problems(viewer, list(problems)),
        "sees_all_problems": all(map(viewer.can_view, (Job, Queue, Breaker, ErrorGroup, Schedule))),
        "dead_letters": _link_dead_letters(viewer),
        "sees_history": sees_history,
        "sees_queues": viewer.can_view(Queue),
        "states": [state_label(state.label) for state in DEPTH_STATES],
        "queues": [
            (each, _pause_button(viewer, each.status.queue), _objective(latencies.get(each.status.queue.name)))
            for each in cells
        ],
        **(_activity(viewer, queues) if viewer.can_view(Execution) else {}),
    }
    # A refresh doesn't render the whole page, which would consume the messages that are meant for another tab.
    if "X-Pgbroker-Refresh" in request.headers:
        response.template_name = "django_pgbroker/admin/dashboard_content.html"
    else:
        response.template_name = ["admin/django_pgbroker/app_index.html", "django_pgbroker/admin/dashboard.html"]


def _history() -> dict[str, Any]:
    forecast = read_forecast(ArchivedJob.objects.all().db)
    return {
        "forecast": forecast,
        "size": filesizeformat(forecast.bytes),
        "observed": describe_seconds(forecast.observed_seconds),
        "causes": [(cause, filesizeformat(cause.bytes)) for cause in forecast.causes],
    }


def _activity(viewer: Viewer, queues: list[Queue]) -> dict[str, Any]:
    params = viewer.request.GET
    since = params["since"] if params.get("since") in RANGES else "1h"
    queue_id = next((queue.pk for queue in queues if str(queue.pk) == params.get("queue")), None)
    activity = read_activity(Execution.objects.all().db, RANGES[since], queue_id)
    return {
        "activity": activity,
        "charts": build_charts(viewer, activity, {"since": since, "queue": queue_id}),
        "ranges": _RANGE_NAMES,
        "since": since,
        "queue_id": queue_id,
    }


def _objective(latency: Latency | None) -> list[str]:
    if latency is None:
        return []
    return [
        _("objective %(duration)s") % {"duration": describe_seconds(latency.objective_seconds)},
        _("burn rate %(rate)s") % {"rate": f"{latency.burn_rate_1h:.1f}"},
    ]


def _link_dead_letters(viewer: Viewer) -> str:
    rows = viewer.rows(DeadLetter).order_by()
    if tenant_id := find_indexed_tenant(rows.db):
        rows = in_tenant(rows, tenant_id).order_by("tenant_id")
    count = rows.values("pk")[: _COUNTED_DEAD_LETTERS + 1].count()
    depth = Depth(min(count, _COUNTED_DEAD_LETTERS), is_exact=count <= _COUNTED_DEAD_LETTERS)
    return viewer.link(_("Dead letters: %(count)s") % {"count": depth}, DeadLetter) if count else ""


def _pause_button(viewer: Viewer, queue: Queue) -> dict[str, str] | None:
    action = RESUME_QUEUE if queue.is_paused else PAUSE_QUEUE
    queue_admin: Any = viewer.site.get_model_admin(Queue)
    # A project may have registered a ModelAdmin of its own, without actions.
    if not hasattr(queue_admin, "is_offered_for_one") or not queue_admin.is_offered_for_one(
        viewer.request, action, queue
    ):
        return None
    url = reverse(f"admin:django_pgbroker_queue_{action.slug}_one", args=[queue.pk], current_app=viewer.site.name)
    return {
        "label": _(action.label),
        "url": f"{url}?{urlencode({'next': viewer.request.get_full_path()})}",
        "shown_input": Shown(hash_versions(queue_admin, action, [queue])).as_input(),
    }
