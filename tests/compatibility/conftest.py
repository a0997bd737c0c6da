"""Fixtures for separate databases that an unprivileged role owns, and for the released versions."""

import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from secrets import token_hex
from typing import Any

import psycopg
import pytest
from psycopg import sql

from tests.compatibility.release import LAST_RELEASE, RELEASES, Shop, find_release
from tests.fault_injection.harness import DrillHarness
from tests.migrations.conftest import newest_params
from tests.outbox.endpoint import serve
from tests.worker_processes.processes import LONG_LEASE

__all__ = ["newest_params"]


@contextmanager
def create_owned_database(newest_params: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """An empty database as an entry of ``DATABASES``; its user owns it and is no superuser."""
    name = f"pgbroker_{token_hex(6)}"
    with psycopg.connect(**newest_params, dbname="postgres", autocommit=True) as connection:
        for text in ("create role {} login nosuperuser nocreatedb nocreaterole", "create database {0} owner {0}"):
            connection.execute(sql.SQL(text).format(sql.Identifier(name)))
        yield {
            "ENGINE": "django.db.backends.postgresql", "NAME": name, "USER": name,
            "HOST": str(newest_params.get("host", "")), "PORT": str(newest_params.get("port", "")),
        }  # fmt: skip
        connection.execute(sql.SQL("drop database {} with (force)").format(sql.Identifier(name)))
        connection.execute(sql.SQL("drop role {}").format(sql.Identifier(name)))


@pytest.fixture
def owned_database(newest_params):
    with create_owned_database(newest_params) as database:
        yield database


@contextmanager
def closing_crew(database):
    harness = DrillHarness(database, LONG_LEASE)
    yield harness
    harness.end()
    harness.show()


@pytest.fixture
def owner_crew(owned_database):
    """Start processes that connect as the database owner."""
    with closing_crew(owned_database) as harness:
        yield harness


@pytest.fixture
def second_crew(newest_params):
    """The same for a second database."""
    with create_owned_database(newest_params) as database, closing_crew(database) as harness:
        yield harness


@pytest.fixture(scope="session")
def releases():
    """For each released version, a folder with its package and docs."""
    return {name: find_release(commit) for name, commit in RELEASES.items()}


@pytest.fixture
def version():
    """Parametrize this for earlier releases."""
    return LAST_RELEASE


@pytest.fixture
def release(version, releases):
    return releases[version]


@pytest.fixture
def shop(owned_database: dict[str, Any], tmp_path: Path) -> Iterator[Callable[[Path], Shop]]:
    """Return the shop project for a version of the package. All versions share one database and ``tmp_path``."""
    environment = {"DJANGO_SETTINGS_MODULE": "shop.settings", "SHOP_DATABASE": json.dumps(owned_database)}
    with ExitStack() as cleanup:
        yield partial(Shop, folder=tmp_path, environment=environment, cleanup=cleanup)


@pytest.fixture
def webhook():
    with serve() as endpoint:
        yield endpoint


@pytest.fixture
def billing(second_crew, webhook, shop):
    """Like ``shop``, with the settings and jobs in ``billing/``."""
    environment = shop.keywords["environment"] | {
        "DJANGO_SETTINGS_MODULE": "billing.settings",
        "BILLING_DATABASE": json.dumps(second_crew.database),
        "BILLING_WEBHOOK": json.dumps(webhook.options),
    }
    return partial(shop, environment=environment)


@pytest.fixture
def mailroom(shop):
    """Like ``shop``, with the settings, Celery tasks and jobs in ``mailroom/``."""
    return partial(shop, environment=shop.keywords["environment"] | {"DJANGO_SETTINGS_MODULE": "mailroom.settings"})
