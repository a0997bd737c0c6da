"""A column that holds an instant: aware in Python, whatever the project says by ``USE_TZ``. For all models."""

from datetime import datetime
from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models import DateTimeField
from django.utils import timezone


class Moment(DateTimeField):  # type: ignore[type-arg]
    """A ``timestamptz``. With ``USE_TZ = False`` Django takes the zone off what it reads; here it is put back."""

    def deconstruct(self) -> Any:
        """Migrations know it as Django's own: the column is the same."""
        name, _, args, kwargs = super().deconstruct()
        return name, "django.db.models.DateTimeField", args, kwargs

    def from_db_value(self, value: datetime | None, expression: object, connection: BaseDatabaseWrapper) -> Any:
        """What Python is given; the session has Django's default zone where ``USE_TZ`` is off."""
        if value is None or value.tzinfo is not None:
            return value
        return value.replace(tzinfo=timezone.get_default_timezone())
