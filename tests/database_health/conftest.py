import pytest

from django_pgbroker.store import database_health
from tests.row_level_security.roles import applied_roles, roles  # noqa: F401


@pytest.fixture
def small_allowances(monkeypatch):
    """Let a few thousand rows count as bloat."""
    monkeypatch.setattr(database_health, "TABLE_ALLOWANCE_BYTES", 64 * 1024)
    monkeypatch.setattr(database_health, "INDEX_ALLOWANCE_BYTES", 32 * 1024)
