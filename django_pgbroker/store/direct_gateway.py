"""Run a worker's own statement on a connection that belongs to a job."""

from typing import Any

from psycopg import ClientCursor, sql

from django_pgbroker.store.gateway import Params, run_directly
from django_pgbroker.store.statement import statement

_SETTINGS = "set local transaction_isolation = 'read committed'; set local jit = off; set local pgbroker.tenants = '*'"


class DirectGateway:
    """Commits a statement in one round trip, past Django's cursors, and leaves the session as it was.

    ``wrapper`` is an open Django connection. Errors are psycopg's.
    """

    def __init__(self, wrapper: Any) -> None:
        self._raw = wrapper.connection
        role = wrapper.settings_dict["OPTIONS"].get("assume_role")
        self._settings = f"{_SETTINGS}; set local role {sql.quote(role)}" if role else _SETTINGS

    def fetch(self, name: str, params: Params) -> list[tuple[int]]:
        """Run a statement that returns IDs."""
        self._raw.commit()  # Without autocommit, a receiver of connection_created can leave a transaction open.
        text = ClientCursor(self._raw).mogrify(statement(name).text, params)
        result = run_directly(self._raw, f"{self._settings}; {text}")
        return [(int(result.get_value(row, 0) or 0),) for row in range(result.ntuples)]
