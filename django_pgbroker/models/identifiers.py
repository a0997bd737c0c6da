"""A field for a list of IDs. Django's ``ArrayField`` would require ``django.contrib.postgres`` in every project."""

import json
from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models import Field


class IdentifierList(Field):  # type: ignore[type-arg]
    """A ``bigint[]`` column, which is a list of ints in Python."""

    description = "List of IDs"

    def db_type(self, connection: BaseDatabaseWrapper) -> str:
        return "bigint[]"

    def get_prep_value(self, value: Any) -> list[int] | None:
        return None if value is None else [int(item) for item in value]

    def to_python(self, value: Any) -> Any:
        """A fixture has the list as text."""
        return json.loads(value) if isinstance(value, str) else value
