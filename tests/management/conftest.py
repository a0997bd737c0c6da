"""Fixtures that the command tests share with other test packages."""

from tests.maintenance.connections import other_gateway, rows
from tests.operations.conftest import known_job_types, sqlite_alias, unmigrated_alias

__all__ = ["known_job_types", "other_gateway", "rows", "sqlite_alias", "unmigrated_alias"]
