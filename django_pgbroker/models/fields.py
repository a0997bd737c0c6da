"""The fields and the foreign key helper that the models share."""

from datetime import UTC, datetime
from typing import Any

from django.db import models
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models import DateTimeField
from django.utils import timezone

from django_pgbroker.domain.typed.serialization import without_order


class UTCDateTimeField(DateTimeField):  # type: ignore[type-arg]
    """A ``timestamptz`` that is read in UTC, whatever ``USE_TZ`` and the connection's time zone are."""

    def deconstruct(self) -> Any:
        """Appear as Django's ``DateTimeField`` in migrations, because the column is the same."""
        name, _, args, kwargs = super().deconstruct()
        return name, "django.db.models.DateTimeField", args, kwargs

    def from_db_value(self, value: datetime | None, expression: object, connection: BaseDatabaseWrapper) -> Any:
        """Return the time in UTC. Python compares and subtracts two times of one local zone by their wall clocks."""
        if value is None:
            return None
        return (value if value.tzinfo else value.replace(tzinfo=timezone.get_default_timezone())).astimezone(UTC)


class StoredValueField(models.JSONField):
    """Arguments or a result, whose dicts are read in the order in which they were stored."""

    def deconstruct(self) -> Any:
        """Appear as Django's ``JSONField`` in migrations, because the column is the same."""
        name, _, args, kwargs = super().deconstruct()
        return name, "django.db.models.JSONField", args, kwargs

    def from_db_value(self, value: Any, expression: Any, connection: BaseDatabaseWrapper) -> Any:
        return without_order(super().from_db_value(value, expression, connection))


def foreign_key(model: str, **options: Any) -> "models.ForeignKey[Any, Any]":
    """Return a foreign key for joins only. The busy tables have no constraints, and deletes don't cascade."""
    options.setdefault("related_name", "+")
    return models.ForeignKey(model, on_delete=models.DO_NOTHING, db_constraint=False, db_index=False, **options)
