"""Run the DDL in ``migrations/sql`` as a migration operation, or all at once if migrations are disabled."""

import re
from collections.abc import Sequence
from contextlib import suppress
from itertools import takewhile
from pathlib import Path

from django.apps import apps
from django.contrib.auth.management import create_permissions
from django.core.management.base import CommandError
from django.db import DatabaseError, connections, router, transaction
from django.db.backends.base.schema import BaseDatabaseSchemaEditor
from django.db.migrations import Migration
from django.db.migrations.operations import AlterModelOptions, CreateModel, RunSQL
from django.db.migrations.operations.base import Operation
from django.db.migrations.recorder import MigrationRecorder
from django.db.migrations.state import ProjectState

from django_pgbroker.domain.dbroles.comparison import Difference
from django_pgbroker.domain.schema_locks import LOCK_TABLES, LOCK_TIMEOUT, MIGRATE_LOCK
from django_pgbroker.migrations._schema_version import list_newer_versions, read_version, write_version
from django_pgbroker.operations.databases import ignoring_inline
from django_pgbroker.operations.setup.database_roles import apply_roles, read_access
from django_pgbroker.operations.setup.partition_indexes import index_partitions, list_ownership_fixes
from django_pgbroker.tenancy import all_tenants

_FOLDER = Path(__file__).parent / "sql"
_REVERSE = ".reverse.sql"

#: For each alias, whether the running ``migrate`` changes the models of an app that is listed before ours.
_migrates_earlier_apps: dict[str, bool] = {}

HOW_TO_DISCARD = "To delete all jobs, run `DROP SCHEMA pgbroker CASCADE;` and migrate again."


class SchemaChange(RunSQL):
    """Run ``sql/<file>.sql`` forwards and ``sql/<file>.reverse.sql`` backwards.

    It does nothing on databases other than PostgreSQL, or if another process has just applied the migration.

    Args:
        migration: The name of the migration that contains this operation.
        state_operations: The matching changes to Django's migration state.
        locks: The existing tables that the change locks, if there is more than one.
    """

    def __init__(
        self, file: str, migration: str, state_operations: Sequence[Operation] = (), locks: Sequence[str] = ()
    ) -> None:
        super().__init__(
            sql=(_FOLDER / f"{file}.sql").read_text(encoding="utf-8"),
            reverse_sql=(_FOLDER / f"{file}{_REVERSE}").read_text(encoding="utf-8"),
            state_operations=list(state_operations),
        )
        self.file = file
        self.migration = migration
        self.number = int(migration[:4])
        self.locks = locks

    def describe(self) -> str:
        return f"Reviewed DDL sql/{self.file}.sql"

    def database_forwards(
        self,
        app_label: str,
        schema_editor: BaseDatabaseSchemaEditor,
        from_state: ProjectState,
        to_state: ProjectState,
    ) -> None:
        if not self._is_due(app_label, schema_editor, applied=False):
            return
        if not self._is_in_schema(schema_editor):
            run_ddl(schema_editor, str(self.sql), self.locks)
            write_version(schema_editor, self.number)
            if not schema_editor.collect_sql:
                restore_roles(schema_editor.connection.alias)
        if not schema_editor.collect_sql:
            add_permissions(app_label, schema_editor.connection.alias)

    def database_backwards(
        self,
        app_label: str,
        schema_editor: BaseDatabaseSchemaEditor,
        from_state: ProjectState,
        to_state: ProjectState,
    ) -> None:
        if self._is_due(app_label, schema_editor, applied=True):
            run_ddl(schema_editor, str(self.reverse_sql), self.locks)
            if self.number > 1:
                write_version(schema_editor, self.number - 1)

    def _is_in_schema(self, schema_editor: BaseDatabaseSchemaEditor) -> bool:
        """Return whether the schema has this change although Django has no record of it."""
        if schema_editor.collect_sql:
            return False
        version = read_version(schema_editor.connection.alias)
        if version is None and self.number == 1:
            raise CommandError(
                "The pgbroker schema already has tables, but django_migrations has no record of them. To keep the "
                "jobs, run `manage.py migrate django_pgbroker NUMBER --fake` with the last migration that was applied, "
                f"then migrate again. {HOW_TO_DISCARD}"
            )
        return version is not None and version >= self.number

    def _is_due(self, app_label: str, schema_editor: BaseDatabaseSchemaEditor, applied: bool) -> bool:
        connection = schema_editor.connection
        if connection.vendor != "postgresql" or not router.allow_migrate(connection.alias, app_label):
            return False
        if schema_editor.collect_sql:
            return True
        schema_editor.execute(f"select pg_advisory_xact_lock({MIGRATE_LOCK})", params=None)
        recorded = (app_label, self.migration) in MigrationRecorder(connection).applied_migrations()
        return recorded is applied


class PartitionedIndexes(SchemaChange):
    """Run a script of ``create index`` statements on partitioned tables, without blocking writes during the builds.

    The migration needs ``atomic = False``. The script still runs in a transaction, where it adopts the indexes that
    were built on the partitions.
    """

    atomic = False

    def database_forwards(
        self,
        app_label: str,
        schema_editor: BaseDatabaseSchemaEditor,
        from_state: ProjectState,
        to_state: ProjectState,
    ) -> None:
        connection = schema_editor.connection
        if (
            not (schema_editor.collect_sql or connection.in_atomic_block)
            and self._is_due(app_label, schema_editor, applied=False)
            and not self._is_in_schema(schema_editor)
        ):
            self._index_partitions(schema_editor)
        with transaction.atomic(connection.alias):
            super().database_forwards(app_label, schema_editor, from_state, to_state)

    def database_backwards(
        self,
        app_label: str,
        schema_editor: BaseDatabaseSchemaEditor,
        from_state: ProjectState,
        to_state: ProjectState,
    ) -> None:
        with transaction.atomic(schema_editor.connection.alias):
            super().database_backwards(app_label, schema_editor, from_state, to_state)

    def _index_partitions(self, schema_editor: BaseDatabaseSchemaEditor) -> None:
        pattern = r"^create (unique )?index (\w+) on (\S+) ([^;]+);"
        for unique, *index in re.findall(pattern, str(self.sql), re.MULTILINE):
            index_partitions(schema_editor.connection, *index, is_unique=bool(unique))


class PartitionedKeys(PartitionedIndexes):
    """For a script that also alters each partition, which only its owner may do."""

    def _index_partitions(self, schema_editor: BaseDatabaseSchemaEditor) -> None:
        if fixes := list_ownership_fixes(schema_editor.connection):
            raise CommandError(
                "Some history partitions belong to the login of the worker that created them. Run this with that "
                "login, then migrate again:\n" + "\n".join(fixes)
            )
        super()._index_partitions(schema_editor)


def run_ddl(schema_editor: BaseDatabaseSchemaEditor, ddl: str, locks: Sequence[str] = ()) -> None:
    """Run a script under a lock timeout, as one string without parameters so that ``%`` means itself."""
    schema_editor.execute(LOCK_TIMEOUT, params=None)
    if locks:
        schema_editor.execute(LOCK_TABLES % ",".join(f"pgbroker.{table}" for table in locks), params=None)
    # With OPTIONS["prepare_threshold"] = 0, psycopg would prepare the script, which fails for several statements.
    schema_editor.connection.ensure_connection()
    raw = schema_editor.connection.connection
    threshold, raw.prepare_threshold = raw.prepare_threshold, None
    try:
        # The setting is needed as well if TENANCY is off, and in the output of sqlmigrate.
        with all_tenants():
            schema_editor.execute("set local pgbroker.tenants = '*'", params=None)
            schema_editor.execute(ddl, params=None)
    finally:
        raw.prepare_threshold = threshold


@ignoring_inline()
def restore_roles(alias: str) -> list[Difference]:
    """If the roles are in use, give new objects their owner, grants and policies. Settings have no effect on this."""
    if "owner" not in read_access(alias).roles:
        return []
    # After a rollback of the code, an older declaration would undo the grants of the newer schema.
    return [] if list_newer_versions(alias) else apply_roles(alias, adds_maintenance=False)


def defer_permissions(app_label: str, alias: str, planned: Sequence[Migration]) -> None:
    """Leave our permissions to the end of this ``migrate`` if an earlier app may get new ones."""
    changed = {
        each.app_label
        for each in planned
        for operation in each.operations
        if isinstance(operation, CreateModel | AlterModelOptions)
    }
    earlier = takewhile(lambda app: app.label != app_label, apps.get_app_configs())
    _migrates_earlier_apps[alias] = any(app.label in changed for app in earlier)


def add_permissions(app_label: str, alias: str, *, after_migrate: bool = False) -> None:
    """Add the content types and permissions of our models, if their tables are ready.

    Django adds them without any lock, and of several migrators at once all but one would fail there. The apps listed
    earlier must get the first IDs, as they do after ``flush``, so a migration adds ours only if they have theirs.
    """
    if _migrates_earlier_apps.get(alias) and not after_migrate:
        return
    with suppress(DatabaseError, LookupError), transaction.atomic(alias):
        if after_migrate or apps.get_model("auth", "Permission").objects.using(alias).exists():
            if connections[alias].vendor == "postgresql":
                with connections[alias].schema_editor(atomic=False) as schema_editor:
                    schema_editor.execute(f"select pg_advisory_xact_lock({MIGRATE_LOCK})", params=None)
            create_permissions(apps.get_app_config(app_label), verbosity=0, interactive=False, using=alias)


def build_schema(schema_editor: BaseDatabaseSchemaEditor, last: int | None = None) -> None:
    """Run the DDL of the migrations up to ``last``, by default of all, in a database without our tables."""
    for path in sorted(_FOLDER.glob("*.sql")):
        number = int(path.name[:4])
        if not path.name.endswith(_REVERSE) and (last is None or number <= last):
            run_ddl(schema_editor, path.read_text(encoding="utf-8"))
            write_version(schema_editor, number)
