"""The row-level security policies, tested with a plain SQL client."""

import psycopg
import pytest

from django_pgbroker.domain.dbroles.declaration import TABLES
from tests.row_level_security.roles import ROLES, run_sql

pytestmark = pytest.mark.oldest

#: List a table here only if it has no tenant data.
SHARED = {"queue", "job_type", "installation", "worker", "breaker", "breaker_change", "limit_job_type"}
COMBINED = {"error_group", "retention_pass", "stat_minute", "stat_summary", "stat_total", "stat_delta"}
COMBINED |= {"alert", "alert_channel", "enqueue_quota", "celery_message", "celery_subscription"}
PER_TENANT = sorted(set(TABLES) - SHARED - COMBINED)

ACME, GLOBEX = 2, 3


def write_insert(table, number, **given):
    """Return an INSERT of a row whose required IDs and names are all ``number``."""
    values = {"timestamp with time zone": "now()", "uuid": "gen_random_uuid()", "boolean": "true"}
    required = run_sql(
        "select attname, atttypid::regtype::text from pg_attribute where attrelid = %s::regclass and attnum > 0"
        " and (attnotnull and not atthasdef or attname in ('tenant_id', 'job_id'))",
        [f"pgbroker.{table}"],
    )
    special = {
        "archived_job": {"state": 10},
        "job": {"state": 0},
        "job_dependency": {"signal": "'paid'"},
        "job_limit": {"kind": 1, "scope": 3, "target_id": number},
    }
    row = {name: values.get(kind, f"'{number}'") for name, kind in required} | special.get(table, {}) | given
    names, literals = ", ".join(row), ", ".join(map(str, row.values()))
    return f"insert into pgbroker.{table} ({names}) overriding system value values ({literals})"


@pytest.fixture
def filled(roles):
    for table in (*PER_TENANT, *COMBINED):
        run_sql(";".join(write_insert(table, number) for number in (ACME, GLOBEX)))
    run_sql("select setval('pgbroker.job_id_seq', 50), setval('pgbroker.run_group_id_seq', 50)")
    return roles


def count_rows(client, tables):
    readable = [
        each
        for each in tables
        if client.execute("select has_table_privilege(%s, 'select')", [f"pgbroker.{each}"]).fetchone()[0]
    ]
    return {client.execute(f"table pgbroker.{table}").rowcount for table in readable}


def test_every_table_and_partition_is_declared_and_has_a_forced_policy(roles):
    tables = run_sql(
        "select relname, relispartition, relrowsecurity and relforcerowsecurity"
        " and exists (select from pg_policy where polrelid = pg_class.oid)"
        " from pg_class where relnamespace = 'pgbroker'::regnamespace and relkind in ('r', 'p')"
    )
    assert {name for name, is_partition, _ in tables if not is_partition} == set(TABLES)
    assert {name for name, _, is_protected in tables if not is_protected} == SHARED


@pytest.mark.parametrize("role", ROLES)
def test_only_the_rows_of_active_tenants_are_visible(filled, role):
    with filled.connect(role) as client:
        assert count_rows(client, [*PER_TENANT, *COMBINED]) == {0}
        for setting, rows in [("tenant = '2'", 1), ("tenants = '{2,3}'", 2), ("tenant = '*'", 0), ("tenant = ''", 0)]:
            with client.transaction():
                client.execute(f"set local pgbroker.{setting}")
                assert count_rows(client, [*PER_TENANT, "archived_job_finished"]) == {rows}
                assert count_rows(client, COMBINED) <= {0}
        client.execute("set pgbroker.tenants = '*'")
        assert count_rows(client, {*PER_TENANT, *COMBINED} - {"tenant"}) == {0 if role == "producer" else 2}


def test_a_tenant_cannot_write_the_rows_of_another(filled):
    with filled.connect("owner") as client:
        client.execute("set pgbroker.tenant = '2'")
        for table in PER_TENANT:
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                client.execute(write_insert(table, GLOBEX))
            with client.transaction(force_rollback=True):
                assert client.execute(f"delete from pgbroker.{table}").rowcount == 1


EDGE = {"id": 9, "job_id": 9, "signal": "null", "is_deferred": "true"}
RUN = {"id": 9, "job_id": "null"}
LINKS = [
    ("job", "run_group_id", {"id": 9}),
    ("archived_job", "id", {}),
    ("run_group", "parent_id", {"id": 9, "name": "'new'"}),
    ("run_group_delta", "run_group_id", {"id": 9}),
    ("job_dependency", "job_id", {"id": 9}),
    ("job_dependency", "depends_on_job_id", EDGE),
    ("job_dependency", "depends_on_group_id", EDGE),
    ("job_name", "job_id", {"id": 9, "name": "'new'"}),
    ("job_name", "run_group_id", {"id": 9}),
    ("job_tag", "job_id", {"tag": "'new'"}),
    ("job_key", "job_id", {}),
    ("execution", "job_id", {}),
    ("job_log", "job_id", {"lease_token": 9}),
    ("parent_ending", "run_group_id", RUN),
    ("schedule_run", "job_id", RUN),
    ("schedule_run", "run_group_id", RUN),
]


def test_a_row_can_refer_to_its_own_or_a_deleted_parent_only(filled):
    deleted, future = 20, 99
    with filled.connect("worker") as client:
        client.execute("set pgbroker.tenant = '2'")
        for table, column, rest in LINKS:
            for parent in (ACME,) if table == "job_tag" else (ACME, deleted):
                with client.transaction(force_rollback=True):
                    client.execute(write_insert(table, ACME, **rest | {column: parent}))
                    assert count_rows(client, ["signal"]) == {1}
            for parent in (GLOBEX, future):
                with pytest.raises(psycopg.errors.InsufficientPrivilege):
                    client.execute(write_insert(table, ACME, **rest | {column: parent}))
