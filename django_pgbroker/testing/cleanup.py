"""Empty the job tables between transactional tests. Django's ``flush`` skips tables outside the search path."""

from django.db import connections
from psycopg import sql

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.lazy import lazy_function
from django_pgbroker.operations.schedules.sync import sync_schedules
from django_pgbroker.operations.setup.installation import is_installed
from django_pgbroker.runtime.declarations import sync_limits
from django_pgbroker.runtime.names import declare_names, rolling_back_new_names
from django_pgbroker.tenancy import all_tenants
from django_pgbroker.testing.clock import is_frozen, set_clock
from django_pgbroker.testing.database import SharedGateway, is_test_database, require_test_databases

_FIND_TABLES = """
select relname from pg_class
where relnamespace = 'pgbroker'::regnamespace and relkind in ('r', 'p') and not relispartition
order by oid
"""

_forget_inline_jobs = lazy_function("django_pgbroker.inline.memory.forget_all")


def reset_broker() -> None:
    """Delete all jobs, history, run groups and other broker data, and recreate what `migrate` creates.

    A `TestCase` doesn't need this, because it rolls back.

    Raises:
        ConfigurationError: The database is not a test database.

    Examples:
        ```python
        class CheckoutTests(TransactionTestCase):
            def setUp(self):
                self.addCleanup(reset_broker)
        ```
    """
    if get_settings().inline:
        _forget_inline_jobs()
        return
    for alias in require_test_databases("reset_broker"):
        _reset(alias)


def _reset(alias: str) -> None:
    # Keep queues, job types and tenants in a test's transaction. A connection that creates one again would wait for it.
    keeps_names = connections[alias].in_atomic_block
    kept = {"installation", "tenant", *(("queue", "job_type") if keeps_names else ())}
    gateway = SharedGateway(alias)
    with all_tenants(), gateway.transaction(), rolling_back_new_names(alias):
        # For a few rows, DELETE is much faster than TRUNCATE.
        for (table,) in gateway.connection.execute(_FIND_TABLES).fetchall():
            if table not in kept:
                gateway.connection.execute(sql.SQL("delete from {}").format(sql.Identifier("pgbroker", table)))
        if not keeps_names:
            gateway.connection.execute("delete from pgbroker.tenant where name <> %s", [DEFAULT_TENANT])
        if not is_frozen():
            set_clock(alias, None)  # A killed test run can leave it frozen.
        declare_names(alias)
        sync_limits(alias)
        sync_schedules(using=alias)


def reset_if_installed() -> None:
    """Call ``reset_broker()`` on the databases that this test run has set up, without connecting to any others."""
    if get_settings().inline:
        _forget_inline_jobs()
        return
    for alias in get_settings().databases:
        if alias not in connections or connections[alias].vendor != "postgresql":
            continue
        if is_test_database(alias, connections[alias].settings_dict["NAME"] or "") and is_installed(alias):
            require_test_databases("reset_broker", alias)
            _reset(alias)
