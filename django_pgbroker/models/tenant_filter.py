"""Limit querysets to the active tenant, also in a database without row-level security."""

from functools import cache
from typing import Any

from django.core.exceptions import FullResultSet
from django.db import models

from django_pgbroker.tenancy import current_tenant

_TENANT_ID = "(select id from pgbroker.tenant where name = %s)"
_PARENT = "exists (select from {} as parent where parent.id = {{}} and parent.tenant_id = " + _TENANT_ID + ")"

#: The condition for the first of these columns that a table has.
_CONDITIONS = {
    "tenant_id": "{} = " + _TENANT_ID,
    "schedule_id": _PARENT.format("pgbroker.schedule"),
    "job_id": _PARENT.format(
        "(select id, tenant_id from pgbroker.job union all select id, tenant_id from pgbroker.archived_job)"
    ),
}


class _OfActiveTenant(models.Func):
    """Reads the tenant when the query runs, as the policies do. Without one, it adds nothing to the query."""

    output_field = models.BooleanField()

    def as_sql(self, compiler: Any, connection: Any, *_: Any, **__: Any) -> Any:
        if (name := current_tenant()) is None:
            raise FullResultSet
        column, params = compiler.compile(self.source_expressions[0])
        # The planner expects IS NOT NULL to keep nearly all rows, and so chooses the same plan as without it.
        return f"nullif({_CONDITIONS[self.extra['column']].format(column)}, false) is not null", (*params, name)


def limit_to_active_tenant(rows: models.QuerySet[Any, Any]) -> models.QuerySet[Any, Any]:
    column = _find_column(rows.model._meta)
    return rows.filter(_OfActiveTenant(column, column=column)) if column else rows


@cache
def _find_column(options: Any) -> str | None:
    columns = {field.attname for field in options.concrete_fields}
    return next((each for each in _CONDITIONS if each in columns), None)
