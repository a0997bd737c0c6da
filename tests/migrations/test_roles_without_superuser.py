"""Managing the database roles on a hosted server, where the login has ``CREATEROLE`` and owns the database."""

import os
import re
import subprocess
from io import StringIO
from secrets import token_hex

import pytest
from django.core.management import CommandError, call_command
from django.db import DatabaseError, connections

from django_pgbroker.domain.dbroles import declaration
from django_pgbroker.domain.dbroles.policies import by_tenant
from django_pgbroker.migrations._schema_change import SchemaChange
from django_pgbroker.operations.doctor.runner import run_checks
from tests.fixtures.server import embedded_binaries
from tests.migrations.conftest import ROOT, as_alias, fresh_database
from tests.operations_guides.deployment import read_block

pytestmark = [pytest.mark.oldest, pytest.mark.slow]

DUMP, RESTORE = read_block("run/postgresql", "Back up with row-level security", "console").splitlines()
REMOVE = re.search(r"REASSIGN[^`]*", (ROOT / "docs/advanced/tenants.md").read_text())[0]


class Site:
    """A database with one job. The login's name is also its password and the prefix of the roles."""

    def __init__(self, database, name, alias, binaries, folder):
        self.database, self.name, self.alias, self.binaries, self.folder = database, name, alias, binaries, folder

    def manage(self, *arguments):
        output = StringIO()
        call_command(*arguments, "--database", self.alias, stdout=output)
        return output.getvalue()

    def apply(self, *options):
        return self.manage("pgbroker_dbroles", "apply", "--prefix", self.name, *options)

    def check(self):
        self.manage("pgbroker_dbroles", "check")

    def run(self, text):
        with self.database.connect(user=self.name, password=self.name) as client:
            return client.execute(text).rowcount

    def shell(self, line):
        params = {**self.database.params, "user": self.name, "password": self.name}
        env = {f"PG{key.upper()}": str(value) for key, value in params.items()}
        env["PATH"] = f"{self.binaries}{os.pathsep}{os.environ['PATH']}"
        line = re.sub(r"\bshop\b(?!\.)", self.database.name, line)
        subprocess.run(["sh", "-c", line], env=env, cwd=self.folder, check=True, timeout=60)

    def remove_roles(self):
        self.run(REMOVE.replace("pgbroker_", f"{self.name}_"))


@pytest.fixture
def site(newest_params, django_db_blocker, settings, pytestconfig, tmp_path):
    settings.PGBROKER = {"TENANCY": True}
    name, binaries = f"m{token_hex(5)}", pytestconfig.getoption("--postgres-bin") or embedded_binaries()
    with django_db_blocker.unblock(), fresh_database(newest_params) as database, database.connect() as admin:
        admin.execute(f"create role {name} login createrole password '{name}'")
        admin.execute(f"alter database {database.name} owner to {name}")
        with as_alias(database.settings(USER=name, PASSWORD=name)) as alias:
            site = Site(database, name, alias, binaries, tmp_path)
            site.manage("migrate", "django_pgbroker")
            site.run("select pgbroker.enqueue('pgbroker.change_jobs')")
            yield site
        [(names,)] = admin.execute(
            "select string_agg(rolname, ',' order by oid desc) from pg_roles where rolname ^@ %s", [name]
        )
        admin.execute(f"reassign owned by {names} to current_user; drop owned by {names}; drop role {names}")


def test_roles_and_policies_can_be_applied_and_removed(site, settings):
    settings.PGBROKER = {}
    site.apply()
    site.check()
    settings.PGBROKER = {"TENANCY": True}
    site.manage("migrate", "django_pgbroker")
    assert site.run("table pgbroker.job") == 1
    assert run_checks(site.alias).findings["isolation"].level == "alarm"

    site.apply()
    site.check()
    settings.PGBROKER = {}
    site.manage("migrate", "django_pgbroker")
    site.apply()
    assert site.run("table pgbroker.job") == 0
    with pytest.raises(DatabaseError, match="--disable-rls"):
        site.manage("migrate", "django_pgbroker", "0016")

    site.apply("--disable-rls")
    site.manage("migrate", "django_pgbroker", "0008")
    site.manage("migrate", "django_pgbroker")
    site.check()
    site.remove_roles()
    site.manage("migrate", "django_pgbroker")
    assert site.run("table pgbroker.job") == site.run(f"select from pg_roles where rolname ^@ '{site.name}'") == 1


def test_the_script_runs_in_psql(site):
    (site.folder / "roles.sql").write_text(site.manage("pgbroker_dbroles", "sql", "--prefix", site.name))
    site.shell("psql --quiet --set=ON_ERROR_STOP=1 --file=roles.sql shop")
    site.check()
    assert ";" not in site.manage("pgbroker_dbroles", "sql")


def test_an_existing_login_is_not_turned_into_a_role(site):
    site.run(f"create role {site.name}_worker login")
    with pytest.raises(CommandError, match=f"{site.name}_worker"):
        site.apply()


def test_the_former_owner_keeps_its_access_if_a_superuser_applies(site):
    with as_alias(site.database.settings()) as alias:
        call_command("pgbroker_dbroles", "apply", "--prefix", site.name, "--database", alias)
    site.manage("migrate", "django_pgbroker")
    site.check()


@pytest.mark.parametrize("tenancy", [True, False])
def test_a_later_migration_sees_all_rows_and_protects_its_table(site, settings, monkeypatch, tenancy):
    site.apply()
    settings.PGBROKER = {"TENANCY": tenancy}
    monkeypatch.setitem(declaration.TABLES, "later", declaration.Access(by_tenant()))
    site.run("comment on function pgbroker.clock() is 'django_pgbroker migration 17'")
    change = SchemaChange("0018_role_functions", migration="0018_later")
    change.sql = "create table pgbroker.later as select tenant_id from pgbroker.job"
    with connections[site.alias].schema_editor() as editor:
        change.database_forwards("django_pgbroker", editor, None, None)

    site.check()
    assert len(site.database.query("table pgbroker.later")) == 1
    assert site.run("table pgbroker.later") == 0


@pytest.mark.parametrize("has_roles", [True, False])
def test_dump_and_restore(site, has_roles):
    site.apply()
    site.shell(DUMP)
    if not has_roles:
        site.remove_roles()
    site.run("drop schema pgbroker cascade; drop table django_migrations")

    site.shell(RESTORE if has_roles else f"{RESTORE} --no-owner --no-privileges")
    if not has_roles:
        site.manage("pgbroker_dbroles", "apply")

    site.check()
    assert len(site.database.query("select id from pgbroker.job join pgbroker.job_payload on job_id = id")) == 1
    assert site.run("table pgbroker.job") == 0


def test_restore_over_the_same_database(site):
    site.apply()
    site.shell(DUMP)
    site.run("select pgbroker.create_partition('execution', 'execution_1', now() + '50 days', now() + '51 days')")

    site.shell(f"{RESTORE} --clean --if-exists")

    site.check()
    assert len(site.database.query("select id from pgbroker.job")) == 1
