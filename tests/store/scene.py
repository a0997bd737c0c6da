"""Set up tables and connections for query plan tests."""

from collections.abc import Callable, Collection

from django.db import connection

from django_pgbroker.runtime.connections import open_gateway
from django_pgbroker.store.gateway import Gateway
from tests.fixtures.statistics import analyse_broker_tables
from tests.maintenance.rows import Rows
from tests.store.plans import Plan, explain
from tests.store.statistics import HONEST, SMALL, STATES, TABLES, Fields, Size, Work, add_work

#: Planner settings that are on for application connections and off for internal ones.
PLAIN = {"enable_seqscan": "on", "enable_bitmapscan": "on", "enable_sort": "on"}

#: Settings for the session that fills the tables.
PATIENT = {"statement_timeout": "0", "synchronous_commit": "off"}


class Scene:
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
        before: Callable[["Scene"], None] = lambda scene: None,
    ) -> None:
        self.name = name
        assert connection.settings_dict["NAME"].startswith("test_"), "these tests empty the tables"
        self.insured = open_gateway("default", "test plans")
        self.plain = open_gateway("default", "test plain", **PLAIN)
        self.rows = Rows(open_gateway("default", "test rows", **PLAIN, **PATIENT))
        self.fields = Fields(self.insured, self.rows, size, empties)
        before(self)
        STATES[name](self.fields)
        self.work: Work = add_work(self.fields)
        if name in HONEST:
            analyse_broker_tables()
        self.running = self.rows.one("select count(*) from pgbroker.job where state = 1")

    def explain(self, gateway: Gateway, name: str, mode: str) -> Plan:
        """Run a statement with a ``custom`` or ``generic`` plan, roll it back and return the plan."""
        gateway.connection.execute(f"set plan_cache_mode = force_{mode}_plan")
        return explain(gateway, name, self.work.params[name])

    def close(self) -> None:
        """Empty the live tables, reset their statistics and disconnect."""
        self.fields.restore()
        for each in (self.insured, self.plain, self.rows.gateway):
            each.connection.close()
