"""Set up tables and connections for query plan tests."""

from collections.abc import Callable, Collection

from django.db import connection

from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.gateway import Gateway
from tests.fixtures.statistics import analyse_broker_tables
from tests.maintenance.rows import Rows
from tests.store.plans import Plan, explain
from tests.store.statistics import ACCURATE_STATES, SMALL, STATES, TABLES, Size, Tables, Work, add_work

#: Planner settings that are on for application connections and off for internal ones.
PLAIN = {"enable_seqscan": "on", "enable_bitmapscan": "on", "enable_sort": "on"}

#: Settings for the session that fills the tables.
BULK_LOAD = {"statement_timeout": "0", "synchronous_commit": "off"}


class PlanEnvironment:
    """Tables in a given statistics state, with connections that do and don't have the internal planner settings.

    Args:
        name: The name of the state, a key of ``STATES``.
        size: The size of the tables.
        empties: The tables to truncate first.
        before: A callback that runs while the tables are still empty.
    """

    def __init__(
        self,
        name: str,
        *,
        size: Size = SMALL,
        empties: Collection[str] = TABLES,
        before: Callable[["PlanEnvironment"], None] = lambda environment: None,
    ) -> None:
        self.name = name
        assert connection.settings_dict["NAME"].startswith("test_"), "these tests empty the tables"
        self.internal = open_gateway("default", "test plans")
        self.plain = open_gateway("default", "test plain", **PLAIN)
        self.rows = Rows(open_gateway("default", "test rows", **PLAIN, **BULK_LOAD))
        self.tables = Tables(self.internal, self.rows, size, empties)
        before(self)
        STATES[name](self.tables)
        self.work: Work = add_work(self.tables)
        if name in ACCURATE_STATES:
            analyse_broker_tables()
        self.running = self.rows.one("select count(*) from pgbroker.job where state = 1")

    def explain(self, gateway: Gateway, name: str, mode: str) -> Plan:
        """Run a statement with a ``custom`` or ``generic`` plan, roll it back and return the plan."""
        gateway.connection.execute(f"set plan_cache_mode = force_{mode}_plan")
        return explain(gateway, name, self.work.params[name])

    def close(self) -> None:
        """Empty the live tables, reset their statistics and disconnect."""
        self.tables.restore()
        for each in (self.internal, self.plain, self.rows.gateway):
            each.connection.close()
