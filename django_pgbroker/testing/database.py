"""Recognize a test database, and run the worker's statements on the test's connection to it."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import psycopg
from django.db import connections, transaction
from django.db.backends.base.creation import TEST_DATABASE_PREFIX
from psycopg.types.json import JsonbLoader
from psycopg.types.numeric import Int8Dumper

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.jit import execute_without_jit
from django_pgbroker.operations.setup.installation import require_installed
from django_pgbroker.runtime.db.local_settings import with_local_settings
from django_pgbroker.runtime.django_internals import are_tests_running
from django_pgbroker.store.gateway import Gateway, Params, Row, UTCLoader
from django_pgbroker.store.statement import statement


def is_test_database(alias: str, name: str) -> bool:
    """Return whether tests are running, and ``name`` is that of a test database or of its clone for ``--parallel``."""
    custom = connections[alias].settings_dict["TEST"].get("NAME")
    is_custom = bool(custom and re.fullmatch(rf"{re.escape(custom)}(_\d+)?", name))
    return are_tests_running() and (is_custom or name.startswith(TEST_DATABASE_PREFIX))


def require_test_databases(helper: str, *only: str) -> tuple[str, ...]:
    """Return the aliases that store jobs, or raise ``ConfigurationError`` if one is not a test database."""
    aliases = only or get_settings().databases
    for alias in aliases:
        require_installed(alias)
        name = connections[alias].connection.info.dbname
        if not is_test_database(alias, name):
            raise ConfigurationError(
                f"{helper}() only works on a test database during a test run, but {alias!r} is connected to {name!r}. "
                "Call it in a test that you run with 'manage.py test' or pytest-django."
            )
    return aliases


class SharedGateway(Gateway):
    """A worker's gateway on this thread's Django connection. In a ``TestCase``, its transactions are savepoints."""

    def __init__(self, alias: str) -> None:
        self.alias = alias

    @property
    def connection(self) -> Any:  # type: ignore[override]
        """Django's current connection. It isn't cached, because a handler can close it in a transactional test."""
        wrapper = connections[self.alias]
        wrapper.ensure_connection()
        return wrapper.connection

    def send(self, name: str, params: Params | None = None) -> psycopg.Cursor[Row]:
        """Use the adapters of a worker's connection, without changing those of Django's."""
        cursor: psycopg.Cursor[Row] = with_local_settings(psycopg.Cursor)(self.connection)
        cursor.adapters.register_dumper(int, Int8Dumper)
        cursor.adapters.register_loader("timestamptz", UTCLoader)
        cursor.adapters.register_loader("jsonb", JsonbLoader)
        execute_without_jit(
            cursor, statement(name).text, lambda text: cursor.execute(text, params or {}, prepare=False)
        )
        return cursor

    @contextmanager
    def transaction(self) -> Iterator[None]:
        with transaction.atomic(self.alias):
            yield

    @contextmanager
    def pipelined_transaction(self, meanwhile: Callable[[], None] = lambda: None) -> Iterator[None]:
        with self.transaction():
            yield
        meanwhile()
