"""The base manager of all models."""

from contextvars import ContextVar
from typing import Any

from django.db import models

from django_pgbroker.conf import current_database

#: The replica that the current request reads from, if any.
replica_alias: ContextVar[str | None] = ContextVar("pgbroker_replica_alias", default=None)


class BrokerManager(models.Manager[Any]):
    """Queries the database in ``PGBROKER["DATABASE"]``, so that a project needs no router for these tables.

    Call ``using(alias)`` to query another database.
    """

    def contribute_to_class(self, model: type[models.Model], name: str) -> None:
        """Also load related objects and deferred fields, which a router could send to a replica or another database."""
        super().contribute_to_class(model, name)
        model._meta.base_manager_name = name

    def get_queryset(self) -> models.QuerySet[Any, Any]:
        """Use the configured database, unless the manager is bound to another or belongs to an instance.

        Raises:
            ConfigurationError: ``settings.PGBROKER`` is invalid.
        """
        rows = super().get_queryset()
        if self._db:
            return rows
        instance = self._hints.get("instance")  # type: ignore[attr-defined]
        return rows.using((instance and instance._state.db) or replica_alias.get() or current_database())
