"""The job bodies and Django settings that all Python adapters share."""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import django
from django.conf import settings
from django.db import models
from psycopg.conninfo import conninfo_to_dict

from tools.bench_peers.adapters.protocol import config, record, record_finish


def database_settings() -> dict[str, Any]:
    options = conninfo_to_dict(config.url)
    names = {"NAME": "dbname", "HOST": "host", "PORT": "port", "USER": "user", "PASSWORD": "password"}
    address = {setting: options.pop(option, "") for setting, option in names.items()}
    return {"ENGINE": "django.db.backends.postgresql", "CONN_MAX_AGE": None, "OPTIONS": options, **address}


settings.configure(SECRET_KEY="benchmark", DATABASES={"default": database_settings()}, **config.settings)  # noqa: S106
django.setup()
database_threads = ThreadPoolExecutor(config.threads)


class Account(models.Model):  # noqa: DJ008
    balance = models.IntegerField()

    class Meta:
        app_label = "bench"


def noop(value: int) -> None:
    record(value)


def orm(value: int) -> None:
    record(value)
    account = Account.objects.get(pk=value)
    account.balance += 1
    account.save(update_fields=["balance"])


def wait(value: int) -> None:
    record(value)
    time.sleep(config.wait_seconds)


def steady(value: str) -> None:
    record(int(value))
    time.sleep(config.handler_seconds)
    record_finish(int(value))


async def async_noop(value: int) -> None:
    record(value)


async def async_orm(value: int) -> None:
    # Django's async ORM methods would share one thread.
    await asyncio.get_running_loop().run_in_executor(database_threads, orm, value)


async def async_wait(value: int) -> None:
    record(value)
    await asyncio.sleep(config.wait_seconds)


async def async_steady(value: str) -> None:
    record(int(value))
    await asyncio.sleep(config.handler_seconds)
    record_finish(int(value))


HANDLERS: dict[str, tuple[Any, Any]] = {
    "orm": (orm, async_orm),
    "wait": (wait, async_wait),
    "open": (steady, async_steady),
}
sync_handler, async_handler = HANDLERS.get(config.kind, (noop, async_noop))
