"""Compare the applied migrations with the migrations of this release."""

from dataclasses import dataclass

from django.db import connections
from django.db.migrations.loader import MigrationLoader
from django.db.migrations.recorder import MigrationRecorder

_LABEL = "django_pgbroker"


@dataclass(frozen=True, slots=True)
class MigrationState:
    """The difference between the migrations in the code and in the database.

    Attributes:
        missing: The sorted names of unapplied migrations.
        unknown: The sorted names of applied migrations that belong to a newer release.
        is_switched_off: Whether ``MIGRATION_MODULES`` disables the migrations. Both tuples are then empty.
        is_recorded: Whether any migration is applied. A test database built without migrations has none.
    """

    missing: tuple[str, ...] = ()
    unknown: tuple[str, ...] = ()
    is_switched_off: bool = False
    is_recorded: bool = True


def read_migration_state(database: str) -> MigrationState:
    """Compare this code's migrations with ``database``. The role must be able to read ``django_migrations``."""
    loader = MigrationLoader(None, ignore_no_migrations=True)
    if _LABEL in loader.unmigrated_apps:
        return MigrationState(is_switched_off=True)
    known = {name for label, name in loader.disk_migrations if label == _LABEL}
    recorder = MigrationRecorder(connections[database])
    applied = {name for label, name in recorder.applied_migrations() if label == _LABEL}
    return MigrationState(tuple(sorted(known - applied)), tuple(sorted(applied - known)), is_recorded=bool(applied))
