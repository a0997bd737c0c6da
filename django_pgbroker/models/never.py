"""A timestamp field that can mean "never". The table stores ``infinity``, which Python can't represent."""

from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper

from django_pgbroker.models.fields import UTCDateTimeField


class TimestampOrNever(UTCDateTimeField):
    """A ``timestamptz not null`` whose ``infinity`` reads as ``None`` and whose ``None`` is stored as ``infinity``."""

    def select_format(self, compiler: Any, sql: str, params: Any) -> tuple[str, Any]:
        """Convert ``infinity`` to NULL in the query, because psycopg can't load it."""
        return f"nullif({sql}, 'infinity')", params

    def get_db_prep_value(self, value: Any, connection: BaseDatabaseWrapper, prepared: bool = False) -> Any:
        if value is None:
            return "infinity"
        return super().get_db_prep_value(value, connection, prepared)
