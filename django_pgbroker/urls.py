"""The URLs for monitoring, the HTTP API and progress bars. They refuse every request that lacks a credential.

Add ``path("pgbroker/", include("django_pgbroker.urls"))`` to your URLconf.
"""

from django.urls import path, re_path

from django_pgbroker import views
from django_pgbroker.http.responses import View, json_view
from django_pgbroker.lazy import lazy_function

app_name = "pgbroker"


def _api_view(method: str, name: str) -> View:
    """Return a view that is imported by its first request."""
    return json_view(method)(lazy_function(f"django_pgbroker.http.{name}"))


urlpatterns = [
    re_path(r"^metrics/?\Z", views.metrics, name="metrics"),
    re_path(r"^backlog/?\Z", views.backlog, name="backlog"),
    re_path(r"^health/?\Z", views.health, name="health"),
    path("enqueue/<path:job_type>", _api_view("POST", "jobs.enqueue"), name="enqueue"),
    path("jobs/<job_id>", _api_view("GET", "jobs.status"), name="status"),
    path("jobs/<job_id>/result", _api_view("GET", "jobs.result"), name="result"),
    path("jobs/<job_id>/cancel", _api_view("POST", "jobs.cancel"), name="cancel"),
    path("jobs/<job_id>/retry", _api_view("POST", "jobs.retry"), name="retry"),
    path("progress/<token>", _api_view("GET", "progress.progress"), name="progress"),
]
