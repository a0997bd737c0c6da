"""Hide data from other models that the user has no permission to view."""

from collections.abc import Mapping
from typing import Any, ClassVar

from django.http import HttpRequest


def can_view(request: HttpRequest, model_name: str) -> bool:
    """Whether the user may view a model. As in Django's admin, the change permission includes viewing."""
    return any(request.user.has_perm(f"django_pgbroker.{action}_{model_name}") for action in ("view", "change"))


class RestrictedColumns:
    """A ``ModelAdmin`` mixin that leaves out the list columns of other models that the user may not view."""

    #: The name of the model that each such column shows.
    column_models: ClassVar[Mapping[str, str]] = {}

    def get_list_display(self, request: HttpRequest) -> Any:
        columns = super().get_list_display(request)  # type: ignore[misc]
        hidden = [column for column, model in self.column_models.items() if not can_view(request, model)]
        return tuple(column for column in columns if column not in hidden)
