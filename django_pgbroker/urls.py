"""The URLs for monitoring, the HTTP API and progress bars. They refuse every request that lacks a credential.

Add ``path("pgbroker/", include("django_pgbroker.urls"))`` to your URLconf.
"""

from django.urls import path, re_path

from django_pgbroker import views
from django_pgbroker.http import jobs, progress

app_name = "pgbroker"

urlpatterns = [
    re_path(r"^metrics/?\Z", views.metrics, name="metrics"),
    re_path(r"^backlog/?\Z", views.backlog, name="backlog"),
    re_path(r"^health/?\Z", views.health, name="health"),
    path("enqueue/<path:job_type>", jobs.enqueue, name="enqueue"),
    path("jobs/<job_id>", jobs.status, name="status"),
    path("jobs/<job_id>/result", jobs.result, name="result"),
    path("jobs/<job_id>/cancel", jobs.cancel, name="cancel"),
    path("jobs/<job_id>/retry", jobs.retry, name="retry"),
    path("progress/<token>", progress.progress, name="progress"),
]
