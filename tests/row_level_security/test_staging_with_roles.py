"""``pgbroker_staging`` covers every tenant, or changes nothing."""

import pytest

from django_pgbroker import all_tenants, tenant
from tests.factories import JobFactory, TenantFactory
from tests.management.commands import run
from tests.row_level_security.roles import run_sql

pytestmark = pytest.mark.slow


def test_it_needs_the_owner_and_all_tenants(roles):
    with all_tenants():
        for name in ("acme", "globex"):
            JobFactory(tenant=TenantFactory(name=name))
    with roles.login("operator"):
        assert run("pgbroker_staging", "--noinput").status == 4
    with roles.login("owner"), tenant("acme"):
        assert run("pgbroker_staging", "--noinput").status == 4
    assert run_sql("select count(*) from pgbroker.job") == [(2,)]

    with roles.login("owner"):
        assert run("pgbroker_staging", "--noinput").status == 0

    assert run_sql("select count(*) from pgbroker.job") == [(0,)]
