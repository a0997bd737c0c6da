"""Empty the job tables between transactional tests. Django's ``flush`` skips tables outside the search path."""

from collections.abc import Collection, Iterator
from contextlib import contextmanager

from django.db import connections, transaction
from psycopg import sql

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.lazy import lazy_function
from django_pgbroker.operations.databases import ignoring_inline
from django_pgbroker.operations.schedules.sync import sync_schedules
from django_pgbroker.operations.setup.installation import declare_in_database, is_installed, loading_only_schedules
from django_pgbroker.runtime.declarations import sync_limits
from django_pgbroker.runtime.names import declare_names, rolling_back_new_names
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.tenancy import all_tenants
from django_pgbroker.testing.clock import is_frozen, set_clock
from django_pgbroker.testing.database import is_test_database, require_test_databases
from django_pgbroker.testing.migrated_rows import restore_migrated_rows

_FIND_TABLES = """
select relname from pg_class
where relnamespace = 'pgbroker'::regnamespace and relkind in ('r', 'p') and not relispartition
order by oid
"""

# A killed worker leaves its row, and the session of a stopped worker ends a moment later.
_HAS_WORKER = """
select pid from pg_stat_activity
where datname = current_database() and starts_with(application_name, 'pgbroker worker')
  and exists (select from pgbroker.worker where stopped_at is null)
"""

#: A running worker knows the IDs of these rows, and exits if they change.
_KNOWN_TO_WORKERS = ("queue", "job_type", "worker", "job_limit", "breaker")

#: The aliases that ``flush`` has reset. The pytest plugin clears this before each test.
flushed: set[str] = set()

_forget_inline_jobs = lazy_function("django_pgbroker.inline.memory.forget_all")


def reset_broker() -> None:
    """Delete all jobs, history, run groups and other broker data, and recreate what `migrate` creates.

    Use it to start again in the middle of a test. You don't need it between tests: a `TestCase` rolls back, and the
    job tables are emptied after each test of a `TransactionTestCase`.

    Raises:
        ConfigurationError: The database is not a test database.
    """
    if get_settings().inline:
        _forget_inline_jobs()
        return
    for alias in require_test_databases("reset_broker"):
        _reset(alias)


def _reset(alias: str) -> None:
    with _emptied(alias):
        declare_names(alias)
        sync_limits(alias)
        sync_schedules(using=alias)


def reset_for_flush(alias: str) -> None:
    """Like ``reset_broker()``, but tolerate what ``migrate`` does, such as the schema of an earlier migration."""
    with ignoring_inline(), all_tenants(), loading_only_schedules():
        require_test_databases("flush", alias)
        # A test class can start one worker for all its tests.
        with _emptied(alias, _KNOWN_TO_WORKERS if CallerGateway(alias).run_sql(_HAS_WORKER) else ()):
            restore_migrated_rows(alias)
            declare_in_database(alias)
    flushed.add(alias)


@contextmanager
def _emptied(alias: str, also_kept: Collection[str] = ()) -> Iterator[None]:
    """Empty the tables, and run the block in the same transaction."""
    # Keep queues, job types and tenants in a test's transaction. A connection that creates one again would wait for it.
    keeps_names = connections[alias].in_atomic_block or bool(also_kept)
    kept = {"installation", "tenant", *also_kept, *(("queue", "job_type") if keeps_names else ())}
    gateway = CallerGateway(alias)
    with all_tenants(), transaction.atomic(alias), rolling_back_new_names(alias):
        # For a few rows, DELETE is much faster than TRUNCATE.
        deletes = [
            sql.SQL("delete from {}").format(sql.Identifier("pgbroker", table))
            for (table,) in gateway.run_sql(_FIND_TABLES)
            if table not in kept
        ]
        if not keeps_names:
            deletes.append(sql.SQL("delete from pgbroker.tenant where name <> {}").format(DEFAULT_TENANT))
        for each in deletes:
            gateway.run_sql(each.as_string())
        if not is_frozen():
            set_clock(alias, None)  # A killed test run can leave it frozen.
        yield


def forget_inline_jobs() -> None:
    if get_settings().inline:
        _forget_inline_jobs()


def reset_if_installed() -> None:
    """Reset the databases that this test run has set up and ``flush`` has missed, without connecting to any others."""
    if get_settings().inline:
        _forget_inline_jobs()
        return
    for alias in get_settings().databases:
        if alias in flushed or alias not in connections or connections[alias].vendor != "postgresql":
            continue
        if is_test_database(alias, connections[alias].settings_dict["NAME"] or "") and is_installed(alias):
            require_test_databases("reset_broker", alias)
            _reset(alias)
