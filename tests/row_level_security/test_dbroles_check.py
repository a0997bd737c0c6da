"""``pgbroker_dbroles check`` reports each change to the roles, and ``apply`` repairs it."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from io import StringIO

import pytest
from django.core.management import CommandError, call_command
from django.db import connection, transaction

from django_pgbroker.domain.dbroles import comparison
from django_pgbroker.domain.schema_locks import MIGRATE_LOCK
from django_pgbroker.operations.setup.database_roles import apply_roles
from tests.maintenance.waiting import wait_until
from tests.row_level_security.roles import run_sql

pytestmark = [pytest.mark.oldest, pytest.mark.slow]

REPAIRED = [
    ("revoke insert on job from P_producer", "missing_grant", "P_producer INSERT job"),
    ("revoke update (unmet) on job from P_producer", "missing_grant", "unmet"),
    ("revoke usage on schema pgbroker from P_reader", "missing_grant", "schema"),
    ("revoke delete on job from P_owner", "missing_grant", "P_owner"),
    ("grant update on job to P_worker", "excess_grant", "P_worker UPDATE"),
    ("grant update (tenant_id) on job to P_worker", "excess_grant", "tenant_id"),
    ("grant select on job to P_reader with grant option", "excess_grant", "OPTION"),
    ("grant select on execution_default to public", "excess_grant", "PUBLIC execution_default"),
    ("grant update on job_id_seq to P_reader", "excess_grant", "job_id_seq"),
    ("grant execute on function drop_partition to P_producer", "excess_grant", "drop_partition"),
    ("alter table signal owner to P_worker", "wrong_owner", "signal P_worker"),
    ("alter table job no force row level security", "missing_rls", "job"),
    ("alter table archived_job_dead disable row level security", "missing_rls", "archived_job_dead"),
    ("drop policy tenant_isolation on signal", "missing_policy", "signal"),
    ("alter policy tenant_isolation on job with check (true)", "changed_policy", "job"),
    ("alter policy tenant_isolation on job to P_reader", "changed_policy", "job"),
    ('create policy "Open 100%" on job using (true)', "excess_policy", "Open"),
    ("alter function enqueue security definer", "changed_function", "enqueue"),
    ("create or replace function sees_job(bigint) returns boolean return true", "changed_function", "sees_job"),
    ("drop function sees_all_tenants cascade", "missing_function", "sees_all_tenants"),
]
REPORTED = [
    ("grant select on job to P_reader_login", "foreign_grant", "P_reader_login SELECT"),
    ("alter role P_worker bypassrls", "unsafe_role", "P_worker BYPASSRLS"),
    ("grant P_reader to P_producer", "unsafe_role", "P_producer P_reader"),
    ("alter role P_worker_login superuser", "unsafe_member", "P_worker_login SUPERUSER"),
    ("grant P_owner_login to P_producer_login", "unsafe_member", "P_producer_login ownership"),
    ("create table extra ()", "undeclared", "extra"),
]


def list_problems():
    output, has_failed = StringIO(), True
    with suppress(CommandError):
        call_command("pgbroker_dbroles", "check", "--json", stdout=output)
        has_failed = False
    problems = json.loads(output.getvalue())["problems"]
    assert has_failed == bool(problems)
    return problems


@pytest.mark.parametrize(("change", "code", "names"), REPAIRED + REPORTED)
def test_a_change_is_named_and_repaired_or_reported(roles, capsys, change, code, names):
    with transaction.atomic():
        run_sql("set local search_path = pgbroker;" + change.replace("P_", f"{roles.prefix}_"))
        [problem] = [each for each in list_problems() if each["code"] == code]
        assert all(name in problem["message"] for name in names.replace("P_", f"{roles.prefix}_").split())

        call_command("pgbroker_dbroles", "apply")

        if (change, code, names) in REPAIRED:
            assert list_problems() == []
        else:
            assert problem in list_problems()
            assert problem["message"] in capsys.readouterr().err
        transaction.set_rollback(True)


def test_any_login_can_check_and_only_the_owner_can_repair(roles):
    roles.create_login("stranger")
    run_sql(f"revoke select on pgbroker.job from {roles.prefix}_reader")
    for role in ("stranger", "operator"):
        with roles.login(role):
            assert len(list_problems()) == 1
            with pytest.raises(CommandError, match="own"):
                call_command("pgbroker_dbroles", "apply")
    with roles.login("owner"):
        call_command("pgbroker_dbroles", "apply")
    assert list_problems() == []


@pytest.mark.parametrize("option", ["--prefix=other", "--prefix=a b", "--prefix=pg", "--prefix=", "--disable-rls"])
def test_bad_options_are_refused(roles, option):
    with pytest.raises(CommandError, match=r"prefix|TENANCY"):
        call_command("pgbroker_dbroles", "apply", option)


def test_apply_locks_table_only_to_change_it_and_times_out(roles, monkeypatch):
    monkeypatch.setattr(comparison, "LOCK_TIMEOUT", "set local lock_timeout = '50ms'")
    with roles.connect("owner") as other:
        with other.transaction():
            other.execute("lock table pgbroker.job in exclusive mode")
            assert apply_roles("default") == []
        other.execute("alter table pgbroker.job no force row level security")
        with other.transaction():
            other.execute("table pgbroker.job")
            with pytest.raises(CommandError, match="lock"):
                call_command("pgbroker_dbroles", "apply")
    assert len(apply_roles("default")) == 1


def test_only_one_of_two_concurrent_applies_repairs(roles):
    def apply():
        try:
            return len(apply_roles("default"))
        finally:
            connection.close()

    run_sql("drop policy tenant_isolation on pgbroker.signal")
    with ThreadPoolExecutor() as pool, transaction.atomic():
        run_sql("select pg_advisory_xact_lock(%s)", [MIGRATE_LOCK])
        runs = [pool.submit(apply) for _ in range(2)]
        wait_until(lambda: len(run_sql("select pid from pg_locks where not granted")) == 2, "both runs to wait")
    assert sorted(run.result() for run in runs) == [0, 1]
