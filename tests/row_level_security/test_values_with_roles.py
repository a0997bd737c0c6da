"""Values keep their types and order under row-level security, with Django's connection pool."""

import pytest

from tests.row_level_security.roles import run_sql
from tests.typed_arguments.relay.scenario import each_size, relay
from tests.worker_processes.processes import database_of_this_run

pytestmark = pytest.mark.slow


@each_size
def test_a_producer_and_a_worker_pass_values_as_their_tenant(roles, names):
    pooled = {**database_of_this_run(), "PASSWORD": roles.password, "OPTIONS": {"pool": True}}
    producer, worker = ({"default": {**pooled, "USER": roles.user(role)}} for role in ("producer", "worker"))
    relay(names, producer, {"TENANCY": True}, worker_databases=worker)

    owners = "select distinct tenant.name from pgbroker.archived_job join pgbroker.tenant on tenant.id = tenant_id"
    assert run_sql(owners) == [("acme",)]
