"""A new database for each case, because the setups install tables and triggers."""

from contextlib import ExitStack, closing, nullcontext
from functools import partial

import pytest
from django.db import connection

from django_pgbroker.operations.setup.database_roles import apply_roles
from tests.fixtures.database import run_on_server
from tests.fixtures.server import embedded_binaries
from tests.pgbouncer.pgbouncer import PgBouncer
from tests.ports import reserved_port
from tests.project_setups.pgpool import Pgpool
from tests.project_setups.project import Project
from tests.row_level_security.roles import Roles
from tests.worker_processes.processes import database_of_this_run

#: The mode and the pool size. In session mode, each client needs a server connection.
BOUNCERS = {"pgbouncer_transaction": ("transaction", 4), "pgbouncer_session": ("session", 30)}

SETUPS_WITH_MIGRATIONS = {"pghistory", "pgtrigger", "silk"}


@pytest.fixture
def database(template_database, django_db_blocker):
    """This process connects as a superuser, so it sees the rows of every tenant."""
    name = connection.settings_dict["NAME"]
    with django_db_blocker.unblock():
        run_on_server(f'create database "{name}" template "{template_database}" strategy file_copy')
        yield database_of_this_run()
        run_on_server(f'drop database "{name}" with (force)')


@pytest.fixture
def start_pgpool(database, tmp_path, pytestconfig):
    return partial(Pgpool, tmp_path, pytestconfig.getoption("--postgres-bin") or embedded_binaries())


@pytest.fixture
def project(setup, has_tenants, database, tmp_path, request):
    project = Project(setup, has_tenants, tmp_path)
    with ExitStack() as cleanup, closing(project):
        if setup in SETUPS_WITH_MIGRATIONS:
            project.run("migrate", "--run-syncdb", database=database)
        project.databases = {"operator": database, "worker": database}

        if has_tenants:
            roles = Roles()
            apply_roles("default", roles.prefix, rls=True)
            cleanup.callback(roles.drop)
            roles.create_logins()
            # PgBouncer has a pool for each login. With one login, the site gets the sessions of the workers.
            roles.create_login("shared", f"in role {roles.prefix}_operator, {roles.prefix}_worker")
            for role in project.databases:
                project.databases[role] = database | {"USER": roles.user(role), "PASSWORD": roles.password}

        if setup in BOUNCERS:
            mode, pool_size = BOUNCERS[setup]
            with roles.login("shared") if has_tenants else nullcontext():
                project.bouncer = PgBouncer(tmp_path, cleanup.enter_context(reserved_port()), pool_size, mode)
            cleanup.callback(project.bouncer.kill)
            project.databases = dict.fromkeys(project.databases, project.bouncer.start().database)

        if setup == "pgpool":
            project.pgpool = request.getfixturevalue("start_pgpool")(cleanup)
            project.databases = {role: each | project.pgpool.address for role, each in project.databases.items()}

        yield project
