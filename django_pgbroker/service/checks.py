"""The checks that the worker, reaper and scheduler run before they start."""

from functools import cache
from importlib import import_module

from django.core.management.base import CommandError
from django.db import Error, InterfaceError, OperationalError, connections

from django_pgbroker import telemetry
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.migrations._schema_version import list_newer_versions
from django_pgbroker.operations.setup.database_roles import require_worker_login
from django_pgbroker.operations.setup.installation import (
    MigrationState,
    read_migration_state,
    require_id_range,
    require_installed,
)
from django_pgbroker.runtime.db.network_timeouts import add_network_timeouts
from django_pgbroker.worker.connection_budget import Budget, make_budget
from django_pgbroker.worker.options import WorkerOptions


def check_database(alias: str, role: str = "worker") -> None:
    """Raise ``CommandError`` if the alias is unknown or not PostgreSQL, rejects this role, or lacks migrations.

    An unreachable database passes, because the process waits for it as in any outage. ``role`` is the least
    privileged database role that can run the process.
    """
    add_network_timeouts()  # Every long-running process starts here, before its first query.
    try:
        require_worker_login(alias, role)
        require_installed(alias)
        _check_migrations(alias)
        require_id_range(alias)
    except (OperationalError, InterfaceError):
        return
    except PgbrokerError as error:
        raise CommandError(str(error)) from error
    except Error as error:
        raise CommandError(f"Cannot use database {alias!r}: {error}".strip()) from error
    finally:
        _disconnect(alias)


def load_lazy_modules() -> None:
    """Import the code that jobs may need later, because a deploy can replace the files under a running worker."""
    package = import_module("django_pgbroker")
    for name in package.__all__:
        getattr(package, name)


def check_connections(options: WorkerOptions, processes: int, *, with_maintenance: bool) -> Budget:
    """Return the connection budget, or raise ``ConfigurationError`` if the processes would exceed a limit.

    The server's limits are ignored if it is unreachable.
    """
    try:
        budget = make_budget(options, processes, with_maintenance=with_maintenance)
    except Error:
        budget = make_budget(options, processes, with_maintenance=with_maintenance, query_limits=False)
    finally:
        _disconnect(options.database)
    budget.check()
    return budget


def _disconnect(alias: str) -> None:
    """Close Django's connection, which is no longer needed because the command opens its own."""
    if alias in connections.settings and not connections[alias].in_atomic_block:
        connections[alias].close()


def _check_migrations(alias: str) -> None:
    """Reject a schema that is older than this code, on which the process would fail repeatedly. Log a newer one."""
    try:
        state = read_migration_state(alias)
    except Error:
        # A role that can run jobs may lack permission to read django_migrations.
        state = MigrationState(is_recorded=False)
    if not state.is_recorded:
        state = MigrationState(unknown=tuple(f"{number:04}" for number in list_newer_versions(alias)))
    if state.missing:
        raise CommandError(
            f"Database {alias!r} has unapplied django_pgbroker migrations: {', '.join(state.missing)}. Run `manage.py "
            f"migrate --database {alias}` before you start this release."
        )
    if state.unknown:
        _warn_of_newer_schema(alias, state)


@cache
def _warn_of_newer_schema(alias: str, state: MigrationState) -> None:
    """Log once per process, although an in-process worker repeats its checks whenever it restarts."""
    telemetry.warning(
        "schema.newer",
        f"{state.describe_unknown()} This is normal during a rolling deploy or a rollback, so this process keeps "
        "running. Otherwise, upgrade django_pgbroker here.",
        database=alias,
    )
