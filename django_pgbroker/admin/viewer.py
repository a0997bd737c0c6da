"""The pages that the user of a request can open on an admin site."""

from dataclasses import dataclass
from typing import Any
from urllib.parse import urlencode

from django.contrib.admin import AdminSite
from django.db.models import Model, QuerySet
from django.http import HttpRequest
from django.urls import reverse
from django.utils.html import format_html


@dataclass(frozen=True)
class Viewer:
    site: AdminSite
    request: HttpRequest

    def can_view(self, model: type[Model]) -> bool:
        return self.site.is_registered(model) and self.site.get_model_admin(model).has_view_permission(self.request)

    def rows(self, model: type[Model]) -> QuerySet[Any, Any]:
        """Return the rows that the model's list would show to this user."""
        if not self.can_view(model):
            return model._default_manager.none()
        return self.site.get_model_admin(model).get_queryset(self.request).prefetch_related(None)

    def url(self, model: type[Model], pk: object = None, **filters: object) -> str:
        """Return the URL of an object or a filtered list, or an empty string if the user can't open it."""
        if not self.can_view(model):
            return ""
        page, args = ("changelist", []) if pk is None else ("change", [pk])
        url = reverse(f"admin:django_pgbroker_{model._meta.model_name}_{page}", args=args, current_app=self.site.name)
        query = urlencode({name: value for name, value in filters.items() if value is not None})
        return f"{url}?{query}" if query else url

    def link(self, text: object, model: type[Model], pk: object = None, **filters: object) -> str:
        url = self.url(model, pk, **filters)
        return format_html('<a href="{}">{}</a>', url, text) if url else str(text)
