"""The manager of every model: it goes where ``PGBROKER["DATABASE"]`` says, as the operations do."""

from contextvars import ContextVar
from typing import Any

from django.db import models

from django_pgbroker.conf import current_database

#: The replica that the current request reads from, if any.
replica_alias: ContextVar[str | None] = ContextVar("pgbroker_replica_alias", default=None)


class BrokerManager(models.Manager[Any]):
    """Rows of the broker's database; ``.using(alias)`` asks another one.

    Screens, commands and user code need not name the alias, and a project needs no router for these tables.
    """

    def contribute_to_class(self, model: type[models.Model], name: str) -> None:
        """Also load related objects and deferred fields, which a router could send to a replica or another database."""
        super().contribute_to_class(model, name)
        model._meta.base_manager_name = name

    def get_queryset(self) -> models.QuerySet[Any, Any]:
        """All rows, in the database of the settings unless the manager was told another or follows an instance.

        Raises:
            ConfigurationError: ``settings.PGBROKER`` is wrong.
        """
        rows = super().get_queryset()
        if self._db:
            return rows
        instance = self._hints.get("instance")  # type: ignore[attr-defined]
        return rows.using((instance and instance._state.db) or replica_alias.get() or current_database())
