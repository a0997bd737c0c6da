"""Record the last applied migration in the schema itself, because it can outlive the table ``django_migrations``."""

import re
from pathlib import Path

from django.db.backends.base.schema import BaseDatabaseSchemaEditor

from django_pgbroker.operations.setup.installation import read_migration_state, read_schema_comment

_PREFIX = "django_pgbroker migration "


def write_version(schema_editor: BaseDatabaseSchemaEditor, version: int) -> None:
    """Store the number as a comment on a function, which takes no lock that a worker could wait for."""
    schema_editor.execute(f"comment on function pgbroker.clock() is '{_PREFIX}{version}'", params=None)


def read_version(alias: str) -> int | None:
    """Return the number of the last migration in the schema, 0 without tables, or ``None`` if it is unknown."""
    schema = read_schema_comment(alias)
    if schema is None:
        return 0
    comment, is_first_release = schema
    if found := re.fullmatch(rf"{_PREFIX}(\d+)", comment or ""):
        return int(found[1])
    return 8 if is_first_release else None


def is_behind(alias: str) -> bool:
    """Return whether the schema lacks some of this code's migrations."""
    version = read_version(alias)
    return bool(read_migration_state(alias).missing) if version is None else version < _find_latest()


def list_newer_versions(alias: str) -> range:
    """Return the numbers of the schema's migrations that this code doesn't have."""
    return range(_find_latest() + 1, (read_version(alias) or 0) + 1)


def _find_latest() -> int:
    return max(int(path.name[:4]) for path in (Path(__file__).parent / "sql").glob("*.sql"))
