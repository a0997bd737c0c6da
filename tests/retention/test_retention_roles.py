"""Retention with the worker's login, under row-level security."""

import psycopg
import pytest

import django_pgbroker as broker
from django_pgbroker.maintenance.retention import PartitionPruner
from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.partitions import check_retention
from django_pgbroker.store.retention import find_detached_partitions
from tests.management.commands import run
from tests.operations_guides.deployment import read_block
from tests.personal_data.sample_data import ADA, hold
from tests.retention import hooks
from tests.retention.history import apply_as_previewed, kept, maintain
from tests.row_level_security.roles import applied_roles, roles, run_sql

__all__ = ["applied_roles", "roles"]

pytestmark = [pytest.mark.oldest, pytest.mark.slow]


@pytest.fixture(autouse=True)
def jobs(history, shop, roles):
    run_sql("insert into pgbroker.installation (plain_keys_until) values (now())")
    with broker.tenant("acme"):
        ids = [shop.echo.enqueue(ADA).id, shop.die.enqueue(email=ADA).id]
    history.age(0)
    with broker.all_tenants():
        broker.pause_queue("default", actor="ops")
    return ids


@pytest.mark.parametrize("is_pooled", [False, True])
@pytest.mark.parametrize("purge", [maintain, lambda: run("pgbroker_retention")])
def test_a_worker_applies_the_rules(history, roles, jobs, settings, *, is_pooled, purge):
    settings.PGBROKER = {**settings.PGBROKER, "TRANSACTION_POOLER": is_pooled}
    history.configure(rules=[{"tenant": "acme", "outcome": "dead", "days": 1}], result_days=1)
    history.age(1)
    with roles.login("worker"):
        purge()
    assert run_sql("select id, result from pgbroker.archived_job") == [(jobs[0], None)]
    assert run_sql("select job_id from pgbroker.execution") == [(jobs[0],)]


@pytest.mark.parametrize(("minimum", "is_allowed"), [(None, False), (31, False), (30, True)])
def test_audit_min_days_limits_what_a_worker_can_delete(history, roles, rows, minimum, is_allowed):
    history.configure(audit_days=30)
    history.age(40)
    run_sql("update pgbroker.installation set audit_min_days = %s", [minimum])
    with roles.login("worker"):
        maintain()
        assert ("audit_min_days" not in run("pgbroker_retention").error) == is_allowed
    assert (run_sql("table pgbroker.audit_entry") == []) == is_allowed
    with broker.all_tenants():
        assert (check_retention(CheckContext("default", rows.gateway)).level is Level.OK) == is_allowed


def test_sql_functions_keep_recent_and_held_history(history, roles, jobs, shop):
    trim = ("select pgbroker.trim_history(%(ids)s::bigint[], %(ids)s::bigint[], %(ids)s::bigint[])", {"ids": jobs})
    before = shop.dump()
    with roles.connect("worker") as client:
        client.execute(*trim)
        assert shop.dump() == before
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            client.execute("update pgbroker.installation set audit_min_days = 1")
        with pytest.raises(psycopg.errors.InvalidParameterValue):
            client.execute("select pgbroker.detach_partition('archived_job_dead')")
        run_sql("update pgbroker.installation set audit_min_days = 1")
        hold("acme")
        history.age(2)
        assert client.execute("select pgbroker.prune_audit_log(1, 10)").fetchone() == (0,)
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
            client.execute(*trim)


def test_the_command_refuses_a_login_that_cannot_see_the_holds(history, roles, jobs, settings):
    hold("acme")
    history.age(200)
    settings.PGBROKER = {}
    with roles.login("worker"):
        assert "TENANCY" in run("pgbroker_retention").error
    assert kept() == set(jobs)


def test_only_the_owner_reads_a_detached_partition(history, roles, gateway):
    history.configure(detach=True)
    history.age(200)
    with roles.login("worker"):
        maintain()
    query = " union ".join(f"select 1 from pgbroker.{name}" for name in find_detached_partitions(gateway))
    with roles.connect("owner") as client:
        assert client.execute(query).fetchone() == (1,)
    with roles.connect("reader") as client, pytest.raises(psycopg.errors.InsufficientPrivilege):
        client.execute(query)
    assert run("pgbroker_dbroles", "check").status == 0


@pytest.mark.parametrize("is_pooled", [False, True])
def test_a_worker_applies_quotas_and_holds(history, roles, jobs, shop, settings, *, is_pooled):
    settings.PGBROKER = {**settings.PGBROKER, "TRANSACTION_POOLER": is_pooled}
    with broker.all_tenants():
        broker.resume_queue("default", actor="ops")
    with broker.tenant("globex"):
        newest = [shop.echo.enqueue().id for _ in range(2)][-1]
    history.age(2)
    hold("acme")
    history.set_quotas({"*": {"max_history_jobs": 1}})
    with roles.login("worker"):
        maintain()
    assert kept() == {*jobs, newest}
    history.age(200)
    with roles.login("worker"):
        assert apply_as_previewed()["executions"] == (3, 2)
    assert kept() == set(jobs)


@pytest.mark.parametrize("is_pooled", [False, True])
def test_the_hook_reads_every_tenant_with_the_workers_login(history, roles, jobs, copied, settings, *, is_pooled):
    settings.PGBROKER = {**settings.PGBROKER, "TRANSACTION_POOLER": is_pooled}
    history.age(200)
    with roles.login("worker"):
        maintain()
    assert copied == {"pgbroker.archived_job_finished": jobs[:1], "pgbroker.execution": jobs}
    assert kept() == {jobs[1]}


@pytest.mark.parametrize(("role", "is_debug"), [("worker", True), ("maintenance", False)])
def test_the_documented_hook_saves_every_row(history, roles, jobs, settings, *, tmp_path, monkeypatch, role, is_debug):
    names = {}
    exec(read_block("run/postgresql", "Archive old partitions", "python").replace("/archive", str(tmp_path)), names)
    monkeypatch.setattr(hooks, "copy", names["save"])
    settings.DEBUG = is_debug
    history.configure(before_drop=hooks.COPY)
    history.age(200)
    with roles.login(role):
        maintain()
    saved = [int(line.split("\t")[0]) for file in tmp_path.iterdir() for line in file.read_text().splitlines()]
    assert (sorted(saved), kept()) == ([jobs[0], *jobs], {jobs[1]})


def test_a_process_whose_hook_would_read_no_rows_keeps_the_partition(history, roles, jobs, copied, settings):
    history.age(200)
    settings.PGBROKER = {**settings.PGBROKER, "TENANCY": False}
    with roles.login("worker"), pytest.raises(broker.ConfigurationError, match="TENANCY"):
        maintain(PartitionPruner)
    assert kept() == set(jobs)


def test_a_running_process_that_no_longer_sees_the_holds_drops_nothing(history, roles, jobs):
    hold("acme")
    history.age(200)
    [(current,)] = run_sql("select pg_get_functiondef('pgbroker.sees_all_tenants'::regproc)")
    # The policies of 0.2.0 don't know the maintenance role.
    run_sql(current.replace(f"{roles.prefix}_maintenance", f"{roles.prefix}_worker"))
    try:
        with roles.login("maintenance"), pytest.raises(broker.ConfigurationError, match="cannot see"):
            maintain(PartitionPruner)
    finally:
        run_sql(current)
    assert kept() == set(jobs)


def test_the_maintenance_role_applies_quotas_holds_and_keep(history, roles, jobs, shop, declare):
    with broker.all_tenants():
        broker.resume_queue("default", actor="ops")
    unkept = declare("tests.unkept", keep="none", max_attempts=1)(lambda: 1 / 0)
    with broker.tenant("acme"):
        held = {*jobs, unkept.enqueue().id}
    with broker.tenant("globex"):
        unkept.enqueue()
        newest = [shop.echo.enqueue().id for _ in range(2)][-1]
    history.age(2)
    hold("acme")
    history.set_quotas({"*": {"max_history_jobs": 1}})
    with roles.login("maintenance"):
        assert run("pgbroker_reaper", "--once").status == 0
    assert kept() == {*held, newest}
    history.age(200)
    with roles.login("maintenance"):
        apply_as_previewed()
    assert kept() == held
