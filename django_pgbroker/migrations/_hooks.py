"""Receivers for ``pre_migrate`` and ``post_migrate``.

They create a missing schema, repair roles, create partitions, and sync queues, job types, limits and schedules.
"""

import sys
from collections.abc import Sequence
from typing import Any, TextIO

from django.apps import AppConfig
from django.conf import settings
from django.core.checks import run_checks
from django.db import connections, router
from django.db.migrations import Migration, RunPython
from django.db.migrations.loader import MigrationLoader
from django.db.migrations.recorder import MigrationRecorder
from django.db.models.signals import post_migrate

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.schema_locks import MIGRATE_LOCK
from django_pgbroker.lazy import lazy_function
from django_pgbroker.migrations._schema_change import HOW_TO_DISCARD, build_schema, defer_permissions, restore_roles
from django_pgbroker.migrations._schema_version import is_behind, read_version
from django_pgbroker.operations.databases import ignoring_inline
from django_pgbroker.operations.schedules.sync_report import describe_sync
from django_pgbroker.operations.setup.database_roles import read_access
from django_pgbroker.operations.setup.installation import (
    count_unfinished_work,
    has_stored_work,
    is_installed,
    loading_only_schedules,
    prepare_database,
)
from django_pgbroker.runtime.django_internals import are_tests_running
from django_pgbroker.runtime.lifecycle import database_migrated
from django_pgbroker.tenancy import all_tenants

_forget_inline_jobs = lazy_function("django_pgbroker.inline.memory.forget_all")
_save_migrated_rows = lazy_function("django_pgbroker.testing.migrated_rows.save_migrated_rows")


def reconcile_schema(*, sender: AppConfig, using: str, plan: Sequence[tuple[Migration, bool]] = (), **_: Any) -> None:
    """Create the tables if no migration will in time, and warn if the schema disagrees with ``django_migrations``.

    No migration creates them if ours are switched off (``--nomigrations``, ``MIGRATION_MODULES``), or if they are
    recorded as applied and the schema was dropped.
    """
    if not _is_ours(sender, using):
        return
    planned = [migration for migration, is_backwards in plan or () if not is_backwards]
    defer_permissions(sender.label, using, planned)
    if are_tests_running():
        post_migrate.connect(_save_migrated_rows)  # Only now, so that it follows the project's receivers.
    is_migrated = (
        sender.label not in settings.MIGRATION_MODULES
        or sender.label in MigrationLoader(None, ignore_no_migrations=True).migrated_apps
    )
    with connections[using].schema_editor() as schema_editor:
        schema_editor.execute(f"select pg_advisory_xact_lock({MIGRATE_LOCK})", params=None)
        if not is_migrated:
            if not is_installed(using):
                build_schema(schema_editor)
            return
        applied = MigrationRecorder(connections[using]).applied_migrations()
        recorded = [int(name[:4]) for label, name in applied if label == sender.label and name[:4].isdigit()]
        if recorded and not is_installed(using):
            build_schema(schema_editor, last=max(recorded))
            sys.stderr.write(
                "The django_pgbroker tables were missing, so empty tables were created. To get earlier jobs back, "
                "restore the pgbroker schema from a backup.\n"
            )
        elif not recorded and read_version(using) and has_stored_work(using):
            sys.stderr.write(
                "django_migrations has no record of the pgbroker schema. Its jobs and schedules are kept, and workers "
                f"will run them. {HOW_TO_DISCARD}\n"
            )
        elif (last := _find_version_for_data_migrations(sender.label, planned)) and not is_installed(using):
            build_schema(schema_editor, last=last)


def announce_removal(
    *,
    sender: AppConfig,
    using: str,
    plan: Sequence[tuple[Migration, bool]] = (),
    verbosity: int = 1,
    stdout: TextIO | None = None,
    **_: Any,
) -> None:
    """Print what ``migrate django_pgbroker zero`` deletes. A loss of jobs is reported at any verbosity."""
    undone = [(each.app_label, each.name) for each, is_backwards in plan or () if is_backwards]
    if (sender.label, "0001_initial") not in undone or not _is_ours(sender, using):
        return
    if (counts := count_unfinished_work(using)) is None:
        return
    line = (
        f"Dropping the django_pgbroker tables deletes {counted(counts[0], 'unfinished job')} and "
        f"{counted(counts[1], 'dead letter')}.\n"
    )
    if verbosity:
        (stdout or sys.stdout).write(line)
    elif any(counts):
        sys.stderr.write(line)


def _find_version_for_data_migrations(label: str, planned: Sequence[Migration]) -> int | None:
    """Return the number of our last planned migration, if a data migration, which may enqueue, would run before it.

    The project can't add a dependency to a migration that it has applied elsewhere, because Django would refuse that
    history. So a new database gets the schema first, and our migrations find their changes already in it.
    """
    if label in settings.MIGRATION_MODULES or any(app == label for each in planned for app, _ in each.run_before):
        return None
    version, may_enqueue = None, False
    for each in planned:
        if each.app_label == label:
            version = int(each.name[:4]) if may_enqueue else None
        elif not each.__module__.startswith("django."):
            may_enqueue |= any(isinstance(operation, RunPython) for operation in each.operations)
    return version


@ignoring_inline()
def prepare_migrated_schema(
    *, sender: AppConfig, using: str, verbosity: int = 1, stdout: TextIO | None = None, **_: Any
) -> None:
    """Prepare the database for workers. Do nothing if our tables are missing, as after migrating to zero."""
    defer_permissions(sender.label, using, ())
    if get_settings().inline:
        _forget_inline_jobs()  # The signal also follows the flush at the end of a transactional test.
    if not (_is_ours(sender, using) and is_installed(using)):
        return

    def write(line: str) -> None:
        if verbosity:
            (stdout or sys.stdout).write(f"  {line}\n")

    for each in restore_roles(using):
        write(f"Fixed: {each.message}")
    if is_behind(using):  # The release that belongs to this schema syncs it.
        return
    if problem := read_access(using).explain_hidden_rows(tenancy=get_settings().tenancy):
        sys.stderr.write(f"Queues, limits and schedules were not synced. {' '.join(problem)}\n")
        return
    with loading_only_schedules(), all_tenants():
        report = prepare_database(using, on_sync_error=write)
        database_migrated.send(None, using=using)
    for line in describe_sync(report):
        write(line)
    if get_settings().celery_beat:
        for message in run_checks(tags=["pgbroker_beat"], include_deployment_checks=True):
            if not message.is_silenced():
                write(f"{message.msg} {message.hint}")


def _is_ours(sender: AppConfig, using: str) -> bool:
    return connections[using].vendor == "postgresql" and router.allow_migrate(using, sender.label)
