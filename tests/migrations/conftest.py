"""Fresh databases on the test server, and small Django projects that run in subprocesses."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from secrets import token_hex
from typing import Any

import psycopg
import pytest
from django.core.management import call_command
from django.db import connections
from psycopg import sql

from tests.fixtures.python_path import python_path
from tests.fixtures.worker_logs import WatchedProcess

ROOT = Path(__file__).parents[2]
SECONDS = 180
SQLITE = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
WITHOUT_MIGRATIONS = {"django_pgbroker": None}

ADMIN_SETTINGS = """
ALLOWED_HOSTS = ["testserver"]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
TEMPLATES = [{
    "BACKEND": "django.template.backends.django.DjangoTemplates",
    "APP_DIRS": True,
    "OPTIONS": {"context_processors": [
        "django.template.context_processors.request",
        "django.contrib.auth.context_processors.auth",
        "django.contrib.messages.context_processors.messages",
    ]},
}]
"""

SETTINGS = """
SECRET_KEY = "for-tests-only"
USE_TZ = True
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = {apps!r}
DATABASES = {databases!r}
"""


@dataclass(frozen=True)
class Database:
    """A database on a server, which can also be used as an entry of ``DATABASES``."""

    params: dict[str, Any]
    name: str

    def connect(self, **more: Any) -> psycopg.Connection[tuple[Any, ...]]:
        return psycopg.connect(**{**self.params, "dbname": self.name, "autocommit": True, **more})

    def query(self, statement: str) -> list[tuple[Any, ...]]:
        with self.connect() as connection:
            return connection.execute(statement).fetchall()

    def empty(self) -> None:
        """Empty the database, which is faster than creating a new one."""
        with self.connect() as connection:
            connection.execute(
                "drop schema if exists pgbroker cascade; drop schema public cascade; create schema public;"
                "grant usage on schema public to public; alter default privileges revoke select on tables from public"
            )

    def settings(self, **more: Any) -> dict[str, Any]:
        keys = {"HOST": "host", "PORT": "port", "USER": "user", "PASSWORD": "password"}
        address = {key: str(self.params.get(param, "")) for key, param in keys.items()}
        return {"ENGINE": "django.db.backends.postgresql", "NAME": self.name, **address, **more}

    def migrate(self, *arguments: str, **settings: Any) -> None:
        """Run ``migrate django_pgbroker`` on this database, in this process.

        Args:
            arguments: Extra arguments for the command.
            settings: Changes to the ``DATABASES`` entry, such as ``USER``.
        """
        with as_alias(self.settings(**settings)) as alias:
            call_command("migrate", "django_pgbroker", *arguments, database=alias, verbosity=0)

    def tables(self) -> set[str]:
        """Return the tables in the pgbroker schema, excluding partitions."""
        found = self.query(
            "select relname from pg_class join pg_namespace as n on n.oid = relnamespace"
            " where nspname = 'pgbroker' and relkind in ('r', 'p') and not relispartition"
        )
        return {name for (name,) in found}

    def partitions(self) -> set[str]:
        """Return the partitions of the execution table."""
        parent = "'pgbroker.execution'::regclass"
        return {
            name
            for (name,) in self.query(f"select inhrelid::regclass::text from pg_inherits where inhparent = {parent}")
        }


@contextmanager
def as_alias(entry: dict[str, Any]) -> Iterator[str]:
    """Register a database alias for the duration of the block."""
    alias = f"fresh_{token_hex(4)}"
    connections.settings[alias] = connections.configure_settings({"default": {}, alias: entry})[alias]
    try:
        yield alias
    finally:
        connections[alias].close()
        del connections[alias]
        del connections.settings[alias]


@dataclass
class Project:
    """A Django project in its own directory."""

    folder: Path
    database: Database
    apps: list[str] = field(default_factory=lambda: ["django_pgbroker"])

    def configure(self, **databases: dict[str, Any]) -> None:
        databases.setdefault("default", self.database.settings())
        text = SETTINGS.format(apps=self.apps, databases=databases)
        (self.folder / "project_settings.py").write_text(text)

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        """Start Python with the project's settings."""
        environment = {
            **os.environ,
            "PYTHONPATH": python_path(self.folder, ROOT),
            "DJANGO_SETTINGS_MODULE": "project_settings",
        }
        return WatchedProcess(
            [sys.executable, *arguments],
            env=environment,
            cwd=self.folder,
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )

    def run(self, *arguments: str) -> str:
        """Run Python with the project's settings and return what it printed."""
        return finish(self.start(*arguments))


def finish(process: subprocess.Popen[str]) -> str:
    """Wait for a process with a timeout, check that it succeeded, and return its output."""
    try:
        output, _ = process.communicate(timeout=SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()
        output, _ = process.communicate()
        pytest.fail(f"still running after {SECONDS} s: {output}")
    assert process.returncode == 0, output
    return output


@pytest.fixture(scope="session")
def newest_params(django_db_blocker: Any) -> dict[str, Any]:
    """The connection parameters of the server that the other tests use."""
    wanted = ("host", "port", "user", "password")
    with django_db_blocker.unblock():
        params = connections["default"].get_connection_params()
    return {key: params[key] for key in wanted if params.get(key)}


@contextmanager
def fresh_database(params: dict[str, Any]) -> Iterator[Database]:
    """An empty database that is dropped at the end."""
    made = Database(params, f"pgbroker_{token_hex(6)}")
    name = sql.Identifier(made.name)
    with psycopg.connect(**params, dbname="postgres", autocommit=True) as connection:
        connection.execute(sql.SQL("create database {} template template0").format(name))
        try:
            yield made
        finally:
            connection.execute(sql.SQL("drop database {} with (force)").format(name))


@pytest.fixture(scope="module")
def newest_database(newest_params: dict[str, Any]) -> Iterator[Database]:
    with fresh_database(newest_params) as made:
        yield made


@pytest.fixture
def database(newest_database: Database, django_db_blocker: Any) -> Iterator[Database]:
    """An empty database on the tests' server."""
    newest_database.empty()
    with django_db_blocker.unblock():
        yield newest_database


@pytest.fixture
def project(tmp_path: Path, database: Database) -> Project:
    """A project whose default database is empty."""
    made = Project(tmp_path, database)
    made.configure()
    return made
