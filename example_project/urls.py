"""URLs of the example project: the admin, the export page and the endpoints of django_pgbroker."""

from django.contrib import admin
from django.urls import include, path
from django.views.generic import RedirectView

from example_project.documents import views

urlpatterns = [
    path("", RedirectView.as_view(pattern_name="admin:index")),
    path("admin/", admin.site.urls),
    path("export/", views.export, name="export"),
    path("export/report.csv", views.download, name="download"),
    path("pgbroker/", include("django_pgbroker.urls")),
]
