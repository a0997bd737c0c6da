"""Export, erasure and legal holds under the real database roles and row-level security."""

import pytest
from django.db import connection

from django_pgbroker import tenant
from tests.personal_data.sample_data import ADA, BOB, BY_MATCH, BY_TENANT, erase, hold
from tests.row_level_security.roles import applied_roles, roles

__all__ = ["applied_roles", "roles"]
pytestmark = [pytest.mark.oldest, pytest.mark.slow]


@pytest.mark.parametrize("selector", [BY_TENANT, BY_MATCH])
def test_an_operator_exports_and_the_owner_erases(roles, shop, selector, monkeypatch):
    shop.plant("acme", ADA)
    shop.plant("globex", BOB)
    everything, other = shop.export(*selector)[1], shop.export("--tenant", "globex")[1]
    monkeypatch.setitem(connection.settings_dict["OPTIONS"], "server_side_binding", selector == BY_MATCH)
    with roles.login("operator"):
        assert shop.export(*selector)[1] == everything
        assert hold("acme").status == 0
    with roles.login("owner"):
        assert erase(*selector).json["held_tenants"] == ["acme"]
    with roles.login("operator"):
        assert hold("acme", "release").status == 0
    with roles.login("owner"):
        assert erase(*selector).status == 0
    assert shop.find(ADA) == []
    assert shop.export("--tenant", "globex")[1] == other


def test_other_logins_and_limited_views_are_refused(roles, shop, settings):
    with tenant("acme"):
        shop.echo.enqueue(ADA)
    before = shop.dump()
    for role in ("producer", "worker", "operator", "reader"):
        with roles.login(role):
            assert erase(*BY_MATCH).status == 4
    for role in ("producer", "reader"):
        with roles.login(role):
            assert shop.export(*BY_MATCH)[1] is None
    with roles.login("owner"):
        with tenant("globex"):
            assert erase(*BY_MATCH).status == shop.export(*BY_MATCH)[0].status == 4
        settings.PGBROKER = {**settings.PGBROKER, "TENANCY": False}
        assert erase(*BY_MATCH).status == shop.export(*BY_MATCH)[0].status == hold("acme").status == 4
    assert shop.dump() == before
