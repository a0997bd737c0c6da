"""Find the permissions and content types that a fixture refers to by an ID that depends on this app's models."""

from collections.abc import Iterator
from typing import Any

from django.apps import apps
from django.core.serializers.base import DeserializedObject
from django.db.models import Min
from django.db.models.signals import post_init

from django_pgbroker.management.overrides import APP_LABEL

#: The fields that name a row of each model.
_NAME_FIELDS = {
    "auth.Permission": ("content_type__app_label", "codename"),
    "contenttypes.ContentType": ("app_label", "model"),
}


class FixtureIds:
    """Django resolves natural keys before it hands an object over. Only the rows that it has loaded show that."""

    def __init__(self) -> None:
        self._models: list[Any] = [each for each in apps.get_models() if each._meta.label in _NAME_FIELDS]
        self._referenced: set[tuple[Any, Any]] = set()
        self._loaded: set[tuple[Any, Any]] = set()

    def __enter__(self) -> None:
        for model in self._models:
            post_init.connect(self._note_loaded, model)
            if clear_cache := getattr(model._meta.default_manager, "clear_cache", None):
                clear_cache()

    def __exit__(self, *_: object) -> None:
        for model in self._models:
            post_init.disconnect(self._note_loaded, model)

    def _note_loaded(self, sender: Any, instance: Any, **_: Any) -> None:
        self._loaded.add((sender, instance.pk))

    def add(self, obj: DeserializedObject) -> None:
        for field in (*obj.object._meta.concrete_fields, *obj.object._meta.many_to_many):
            if field.related_model in self._models:
                ids = (
                    (obj.m2m_data or {}).get(field.name, ())
                    if field.many_to_many
                    else [getattr(obj.object, field.attname)]
                )
                self._referenced |= {(field.related_model, each) for each in ids} - self._loaded
        if type(obj.object) in self._models:  # The fixture gives this ID its meaning.
            self._referenced.discard((type(obj.object), obj.object.pk))

    def list_names(self, alias: str) -> Iterator[str]:
        """Name the rows of this app, and of the apps that follow it."""
        for model in self._models:
            if ids := [each for kind, each in self._referenced if kind is model]:
                rows, fields = model._meta.default_manager.using(alias), _NAME_FIELDS[model._meta.label]
                if first := rows.filter(**{fields[0]: APP_LABEL}).aggregate(first=Min("pk"))["first"]:
                    for pk, app, name in (
                        rows.filter(pk__in=ids, pk__gte=first).order_by("pk").values_list("pk", *fields)
                    ):
                        yield f"{pk} is {app}.{name}"
