"""Keep the jobs and schedules of data migrations for ``serialized_rollback``. Django skips unmanaged models.

The copy is a table in the test database, so that the clones of ``--parallel`` have it too.
"""

from typing import Any

from django.apps import AppConfig, apps
from django.db import connections, transaction
from psycopg import sql

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.actions import SYNC_SCHEDULE
from django_pgbroker.models import AuditEntry, Job, RunGroup, Signal
from django_pgbroker.operations.databases import ignoring_inline
from django_pgbroker.operations.setup.installation import is_installed, read_migration_state
from django_pgbroker.runtime.django_internals import is_serialized
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.tenancy import all_tenants
from django_pgbroker.testing.database import is_test_database

_FIND_COLUMNS = """
select relname, array_agg(attname::text) from pg_class join pg_attribute on attrelid = pg_class.oid
where relnamespace = 'pgbroker'::regnamespace and relkind in ('r', 'p') and not relispartition
  and relname not in ('installation', 'worker') and attnum > 0 and not attisdropped and attgenerated = ''
group by relname
"""

_SAVE = sql.SQL("insert into pgbroker_test.migrated_row select {name}, saved::text from {table} as saved")

_RESTORE = sql.SQL("""
with saved as materialized (select content from pgbroker_test.migrated_row where table_name = {name})
insert into {table} ({columns}) overriding system value
select {columns} from (select (content::{table}).* from saved) as restored on conflict do nothing
""")

#: The first ``migrate`` of an alias sets up its test database. Any later one is part of a test.
_migrated: set[str] = set()


@ignoring_inline()
def save_migrated_rows(*, sender: AppConfig, using: str, **_: Any) -> None:
    """Receive ``post_migrate``, and copy the tables after the last app's receivers."""
    if using in _migrated or sender is not [each for each in apps.get_app_configs() if each.models_module][-1]:
        return
    _migrated.add(using)
    if is_serialized(connections[using]):  # A test is migrating, in a process of --parallel.
        return
    if using not in get_settings().databases or connections[using].vendor != "postgresql" or not is_installed(using):
        return
    if not is_test_database(using, connections[using].connection.info.dbname) or read_migration_state(using).missing:
        return
    gateway = CallerGateway(using)
    with all_tenants(), transaction.atomic(using):
        gateway.run_sql("drop schema if exists pgbroker_test cascade")
        actions = AuditEntry.objects.exclude(action=SYNC_SCHEDULE.name)
        if any(each.using(using).exists() for each in (actions, Job.objects, RunGroup.objects, Signal.objects)):
            gateway.run_sql("create schema pgbroker_test create table migrated_row (table_name text, content text)")
            _run_for_each_table(gateway, _SAVE)


def restore_migrated_rows(alias: str) -> None:
    """Fill the emptied tables, if any test of this run uses ``serialized_rollback``."""
    gateway = CallerGateway(alias)
    if is_serialized(connections[alias]) and gateway.run_sql("select to_regclass('pgbroker_test.migrated_row')")[0][0]:
        _run_for_each_table(gateway, _RESTORE)


def _run_for_each_table(gateway: CallerGateway, statement: sql.SQL) -> None:
    for name, columns in gateway.run_sql(_FIND_COLUMNS):
        table, listed = sql.Identifier("pgbroker", name), sql.SQL(", ").join(map(sql.Identifier, columns))
        gateway.run_sql(statement.format(name=name, table=table, columns=listed).as_string())
