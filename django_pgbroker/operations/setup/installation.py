"""Check that a database is installed and has this release's migrations, and prepare it after ``migrate``."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass

from django.db import DatabaseError, connections, transaction
from django.db.migrations.loader import MigrationLoader
from django.db.migrations.recorder import MigrationRecorder
from psycopg.errors import LockNotAvailable

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError, PgbrokerError
from django_pgbroker.domain.queue_settings import IDS_PER_DATABASE, id_range_of
from django_pgbroker.domain.schema_locks import LOCK_TIMEOUT
from django_pgbroker.lazy import lazy_function
from django_pgbroker.models import DeadLetter, Job, Schedule
from django_pgbroker.operations.databases import is_same_database, open_caller_gateway
from django_pgbroker.operations.schedules.sync_report import SyncReport
from django_pgbroker.registry import declares_schedules, registry
from django_pgbroker.runtime.declarations import sync_limits
from django_pgbroker.runtime.names import declare_names
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.partitions import ensure_partitions
from django_pgbroker.tenancy import all_tenants

_APP_LABEL = "django_pgbroker"

_sync: Callable[..., SyncReport] = lazy_function("django_pgbroker.operations.schedules.sync.sync_schedules")


def is_installed(alias: str) -> bool:
    """Return whether the database has the tables of django_pgbroker."""
    return bool(CallerGateway(alias).fetch("is_installed")[0][0])


def read_schema_comment(alias: str) -> tuple[str | None, bool] | None:
    """Return the comment that migrations leave and whether the schema is that of 0.1.0, or ``None`` without tables."""
    rows = CallerGateway(alias).fetch("read_schema_comment")
    return (rows[0][0], rows[0][1]) if rows else None


def has_stored_work(alias: str) -> bool:
    """Return whether the database has live jobs, dead letters or schedules that this role can read."""
    if alias not in connections or connections[alias].vendor != "postgresql":
        return False
    try:
        with all_tenants(), transaction.atomic(alias):
            CallerGateway(alias).run_sql("set local pgbroker.tenants = '*'")  # In case TENANCY is off.
            return any(model.objects.using(alias).exists() for model in (Job, DeadLetter, Schedule))
    except DatabaseError:
        return False


def count_unfinished_work(alias: str) -> tuple[int, int] | None:
    """Return the numbers of unfinished jobs and dead letters, or ``None`` if they can't be read. Any schema will do."""
    try:
        with all_tenants(), transaction.atomic(alias):
            CallerGateway(alias).run_sql(LOCK_TIMEOUT)
            CallerGateway(alias).run_sql("set local pgbroker.tenants = '*'")  # In case TENANCY is off.
            return Job.objects.using(alias).count(), DeadLetter.objects.using(alias).count()
    except DatabaseError:
        return None


def require_installed(alias: str) -> None:
    """Raise ``ConfigurationError`` if the alias does not exist, is not PostgreSQL or has not been migrated."""
    open_caller_gateway(alias)
    if not is_installed(alias):
        raise ConfigurationError(
            f"The database {alias!r} has no django_pgbroker tables. Run 'manage.py migrate --database {alias}' first."
        )


def require_id_range(alias: str) -> None:
    """Raise ``ConfigurationError`` if a database in ``QUEUE_DATABASES`` would issue the job IDs of another."""
    if alias not in get_settings().databases[1:]:
        return
    [(last_id,)] = CallerGateway(alias).fetch("read_last_job_id")
    if last_id is None or last_id in id_range_of(alias):
        return
    if last_id < IDS_PER_DATABASE:
        raise ConfigurationError(
            f"The database {alias!r} has no job IDs of its own yet. Run 'manage.py migrate django_pgbroker "
            f"--database {alias}'."
        )
    raise ConfigurationError(
        f"The database {alias!r} has the job IDs of another alias. Use the alias that it was first migrated with."
    )


def prepare_database(alias: str, on_sync_error: Callable[[str], object] = lambda message: None) -> SyncReport:
    """Create missing names, limits and partitions, and sync the declared schedules. This runs after every migrate."""
    with all_tenants():
        _start_ids(alias)
        _prepare_partitions(alias)
        return declare_in_database(alias, on_sync_error)


def declare_in_database(alias: str, on_sync_error: Callable[[str], object] = lambda message: None) -> SyncReport:
    """Store the names, limits and schedules that the code declares."""
    declare_names(alias)
    sync_limits(alias)
    return try_to_sync_schedules(alias, on_sync_error)


def loading_only_schedules() -> AbstractContextManager[object]:
    """Import Celery's task modules only for periodic tasks. Workers declare the names and limits of the others."""
    return nullcontext() if get_settings().celery_beat else registry.without_loading()


def _start_ids(alias: str) -> None:
    """Move the ID sequences to the database's range. Migrations can use a separate alias with the owner's login."""
    main, *others = get_settings().databases
    for mapped in others:
        if is_same_database(alias, mapped) and not is_same_database(alias, main):
            CallerGateway(alias).execute("start_ids", {"start": id_range_of(mapped).start, "below": IDS_PER_DATABASE})


def try_to_sync_schedules(
    alias: str, on_error: Callable[[str], object] = lambda message: None, sync: Callable[..., SyncReport] = _sync
) -> SyncReport:
    """Log a failure instead of raising it, because an invalid schedule must not stop a deploy or a worker."""
    try:
        if alias in get_settings().databases and (declares_schedules() or _has_synced_schedules(alias)):
            return sync(using=alias)
    except (PgbrokerError, DatabaseError) as error:
        message = f"Schedules declared in code were not synced: {error}"
        telemetry.warning("schedule.not_synced", message, database=alias)
        on_error(message)
    return SyncReport()


def _has_synced_schedules(alias: str) -> bool:
    return Schedule.objects.using(alias).filter(owner=get_settings().schedule_owner, removed_at=None).exists()


def _prepare_partitions(alias: str) -> None:
    settings = get_settings()
    connection = connections[alias]
    connection.ensure_connection()
    try:
        ensure_partitions(Gateway(connection.connection), settings.partition_period, settings.partition_days_ahead)
    except LockNotAvailable:
        telemetry.warning(
            "partitions.delayed",
            "Partitions were not created because a long transaction is using the history tables. Workers will "
            "create them later.",
            database=alias,
        )


@dataclass(frozen=True, slots=True)
class MigrationState:
    """The difference between the migrations in the code and in the database.

    Attributes:
        missing: The sorted names of unapplied migrations.
        unknown: The sorted names of applied migrations that belong to a newer release.
        is_disabled: Whether ``MIGRATION_MODULES`` disables the migrations. Both tuples are then empty.
        is_recorded: Whether any migration is applied. A test database built without migrations has none.
    """

    missing: tuple[str, ...] = ()
    unknown: tuple[str, ...] = ()
    is_disabled: bool = False
    is_recorded: bool = True

    def describe_unknown(self) -> str:
        return f"The database has migrations from a newer release: {', '.join(self.unknown)}."


def read_migration_state(database: str) -> MigrationState:
    """Compare this code's migrations with ``database``. The role must be able to read ``django_migrations``."""
    loader = MigrationLoader(None, ignore_no_migrations=True)
    if _APP_LABEL in loader.unmigrated_apps:
        return MigrationState(is_disabled=True)
    known = {name for label, name in loader.disk_migrations if label == _APP_LABEL}
    recorder = MigrationRecorder(connections[database])
    applied = {name for label, name in recorder.applied_migrations() if label == _APP_LABEL}
    return MigrationState(tuple(sorted(known - applied)), tuple(sorted(applied - known)), is_recorded=bool(applied))
