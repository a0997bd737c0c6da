"""Real roles and row-level security for a test file. Outside this folder, import both fixtures.

def test_something(roles):
    with roles.login("producer"), tenant("acme"):
        ...

Outside ``login()``, the connection is a superuser's and sees every row.
"""

import os
from contextlib import contextmanager
from urllib.parse import urlencode
from uuid import uuid4

import psycopg
import pytest
from django.db import connection

from django_pgbroker.domain.dbroles.declaration import RUNTIME_ROLES
from django_pgbroker.operations.setup.database_roles import apply_roles
from django_pgbroker.operations.setup.installation import prepare_database
from django_pgbroker.runtime.db.notifier import close_notifier

ROLES = ("owner", *RUNTIME_ROLES)


def run_sql(text, params=None):
    """Run SQL on Django's connection, and return its rows or their number."""
    with connection.cursor() as cursor:
        cursor.execute(text, params)
        return cursor.fetchall() if cursor.description else cursor.rowcount


class Roles:
    """Logins with a unique prefix, because roles belong to the whole server."""

    def __init__(self):
        self.prefix = f"t{uuid4().hex[:10]}"
        self.password = uuid4().hex

    def user(self, role):
        return f"{self.prefix}_{role}_login"

    def url(self, role):
        """Return a DATABASE_URL for a subprocess."""
        known = connection.settings_dict
        query = urlencode({key.lower(): known[key] for key in ("HOST", "PORT") if known[key]})
        return f"postgres://{self.user(role)}:{self.password}@/{known['NAME']}?{query}"

    def connect(self, role):
        """Return a plain psycopg connection in autocommit mode."""
        return psycopg.connect(self.url(role), autocommit=True)

    @contextmanager
    def login(self, role):
        """Use the role's login for this thread's connection, and for new connections and subprocesses."""
        connection.close()
        try:
            with pytest.MonkeyPatch.context() as patch:
                patch.setitem(connection.settings_dict, "USER", self.user(role))
                patch.setitem(connection.settings_dict, "PASSWORD", self.password)
                patch.setitem(os.environ, "DATABASE_URL", self.url(role))
                yield
        finally:
            connection.close()

    def create_login(self, name, options=""):
        """Create a login that can use the project's own tables."""
        user = self.user(name)
        run_sql(
            f"create role {user} login password '{self.password}' {options};"
            f"grant all on schema public to {user};"
            f"grant all on all tables in schema public to {user};"
            f"grant all on all sequences in schema public to {user};"
            f"alter default privileges in schema public grant all on tables to {user};"
            f"alter default privileges in schema public grant all on sequences to {user}"
        )

    def create_logins(self):
        for role in ROLES:
            self.create_login(role, f"in role {self.prefix}_{role}")

    def drop(self):
        assert close_notifier(60)
        names = ", ".join(
            name for (name,) in run_sql("select rolname from pg_roles where rolname ^@ %s", [self.prefix])
        )
        run_sql("select pg_terminate_backend(pid, 5000) from pg_stat_activity where usename ^@ %s", [self.prefix])
        run_sql(f"reassign owned by {names} to current_user; drop owned by {names}; drop role {names}")


@pytest.fixture(scope="module")
def applied_roles(django_db_setup, django_db_blocker):
    roles = Roles()
    with django_db_blocker.unblock():
        apply_roles("default", roles.prefix, rls=True)
        roles.create_logins()
    yield roles
    with django_db_blocker.unblock():
        roles.drop()


@pytest.fixture
def roles(applied_roles, broker_database, settings):
    """TENANCY is on, and the tables are as ``migrate`` leaves them. If you replace PGBROKER, keep TENANCY in it."""
    prepare_database("default")
    settings.PGBROKER = {**settings.PGBROKER, "TENANCY": True}
    return applied_roles
