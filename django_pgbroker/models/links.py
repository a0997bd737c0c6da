"""Foreign keys without constraints."""

from typing import Any

from django.db import models


def link_to(model: str, **options: Any) -> "models.ForeignKey[Any, Any]":
    """Return a foreign key for joins only. The busy tables have no constraints, and deletes don't cascade."""
    options.setdefault("related_name", "+")
    return models.ForeignKey(model, on_delete=models.DO_NOTHING, db_constraint=False, db_index=False, **options)
