"""Hide list columns from other models that the user has no permission to view."""

from collections.abc import Mapping
from typing import Any, ClassVar

from django.contrib.admin import AdminSite
from django.db.models import Model
from django.http import HttpRequest

from django_pgbroker.admin.viewer import Viewer


class RestrictedColumns:
    """A ``ModelAdmin`` mixin that leaves out the list columns of other models that the user may not view."""

    admin_site: AdminSite
    #: The model that each such column shows.
    column_models: ClassVar[Mapping[str, type[Model]]] = {}

    def get_list_display(self, request: HttpRequest) -> Any:
        columns = super().get_list_display(request)  # type: ignore[misc]
        viewer = Viewer(self.admin_site, request)
        hidden = [column for column, model in self.column_models.items() if not viewer.can_view(model)]
        return tuple(column for column in columns if column not in hidden)
