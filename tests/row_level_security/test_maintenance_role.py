"""The maintenance role can run the reaper and retention, and is optional."""

import re

import psycopg
import pytest

from django_pgbroker import JobState, tenant
from django_pgbroker.domain.dbroles.comparison import Comparison
from django_pgbroker.operations.setup.database_roles import apply_roles, compare_roles
from django_pgbroker.store.statement import statement
from tests.maintenance.connections import gateway, rows
from tests.management.commands import run
from tests.personal_data.sample_data import ADA, shop
from tests.retention.history import history
from tests.row_level_security.reachable import list_reachable_statements
from tests.row_level_security.roles import run_sql
from tests.worker.handlers import declare

__all__ = ["declare", "gateway", "history", "rows", "shop"]

pytestmark = pytest.mark.oldest


def test_it_recovers_and_expires_jobs_of_every_tenant(roles, declare):
    job = declare("tests.work")(lambda: None)
    with tenant("acme"):
        lost, late = job.enqueue(), job.using(expires=3600).enqueue()
    run_sql("update pgbroker.job set expires_at = now() - interval '1 hour' where id = %s", [late.id])
    run_sql(
        "update pgbroker.job set state = %s, attempt = 1, lease_token = 1, worker_id = 1, "
        "leased_at = now() - interval '2 hours', lease_expires_at = now() - interval '1 hour' where id = %s",
        [JobState.RUNNING.value, lost.id],
    )
    with roles.login("maintenance"):
        assert run("pgbroker_reaper", "--once").status == 0
    assert late.status() is JobState.EXPIRED
    assert lost.status() in {JobState.PENDING, JobState.SCHEDULED}


@pytest.mark.parametrize("command", [("pgbroker_retention",), ("pgbroker_reaper", "--once")])
def test_it_applies_rules_and_drops_partitions(history, shop, roles, command):
    with tenant("acme"):
        shop.echo.enqueue(ADA)
        shop.die.enqueue(email=ADA)
    history.age(0)
    history.configure(rules=[{"outcome": "dead", "days": 100}])
    history.age(200)
    with roles.login("maintenance"):
        assert run(*command).status == 0
    assert run_sql("select id from pgbroker.archived_job union all select job_id from pgbroker.execution") == []


def test_it_can_run_every_statement_of_the_reaper_and_retention(roles):
    # The Tasks backend reads the history of a dead letter to send task_finished.
    names = list_reachable_statements("pgbroker_reaper", "pgbroker_retention") | {"find_job_history"}
    denied = set()
    with roles.connect("maintenance") as client:
        for name in names - {"fetch_arguments", "close_arguments"}:  # These have no plan.
            try:
                client.execute("explain " + re.sub(r"%\(\w+\)s", "null", statement(name).text), {})
            except psycopg.errors.InsufficientPrivilege:
                denied.add(name)
    assert {"create_partition", "acknowledge_jobs", "prune_logs"} <= names
    # Shared modules mention these, but only producers run them.
    assert denied <= {"insert_job", "insert_keyed_job", "insert_tagged_job", "insert_workflow"}


def test_it_cannot_create_claim_or_edit_jobs_or_read_their_logs(roles):
    forbidden = [
        "select nextval('lease_token_seq')", "select complete_job(1, 1, 1, null, '')", "select enqueue('x')",
        "insert into job default values", "insert into worker default values", "update job_payload set version = 1",
        "update schedule set is_enabled = true", "delete from job_limit", "delete from legal_hold",
        "update archived_job set version = 1", "table revocation", "select message from job_log",
        "select definition from schedule", "select target from audit_entry", "table job_step", "drop table execution",
    ]  # fmt: skip
    with roles.connect("maintenance") as client:
        client.execute("set search_path = pgbroker; set pgbroker.tenants = '*'")
        for text in forbidden:
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                client.execute(text)


@pytest.mark.parametrize("command", [("pgbroker_worker", "--until-empty"), ("pgbroker_scheduler", "--once")])
def test_other_processes_refuse_it(roles, command):
    with roles.login("maintenance"):
        assert f"{roles.prefix}_worker" in run(*command).error


def test_a_deployment_without_it_keeps_working_until_it_is_added(roles):
    role = f"{roles.prefix}_maintenance"
    run_sql(f"drop owned by {role}; drop role {role}")
    with roles.login("owner"):  # It can't create roles.
        assert run("migrate", "django_pgbroker").status == 0
        for subcommand in ("check", "apply"):
            ran = run("pgbroker_dbroles", subcommand)
            assert (ran.status, role in ran.out) == (0, True)
        assert f"create role {role}" in run("pgbroker_dbroles", "sql").out

    run_sql(f"create role {role}; grant {role} to {roles.user('maintenance')}")
    assert run("migrate", "django_pgbroker").status == 0
    with roles.login("maintenance"):
        # The policies don't know the role yet, so every job would look deleted.
        assert run("pgbroker_reaper", "--once").status == 1
    with roles.login("owner"):
        assert apply_roles("default")
    with roles.login("maintenance"):
        assert run("pgbroker_reaper", "--once").status == 0

    run_sql(f"revoke execute on function pgbroker.create_partition from {role}")
    assert run("pgbroker_dbroles", "check").status == 1
    assert len(apply_roles("default")) == 1


def test_a_login_with_its_name_and_a_long_prefix_are_left_alone(roles):
    catalog = compare_roles("default").catalog
    name = "shop_maintenance"
    catalog.roles[name] = catalog.roles[roles.user("worker")]._replace(name=name)
    for prefix, is_managed in [("shop", False), ("p" * 52, False), ("p" * 51, True)]:
        comparison = Comparison(catalog, prefix, rls=True, adds_maintenance=True)
        assert (f"{prefix}_maintenance" in comparison.runtime) == is_managed
