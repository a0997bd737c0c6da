from concurrent.futures import ThreadPoolExecutor

import pytest
from django.db import connection, transaction

from django_pgbroker import job, sync_schedules
from django_pgbroker.registry import registry
from django_pgbroker.runtime.declarations import sync_limits
from django_pgbroker.runtime.names import declare_names
from tests.limit_enforcement.conftest import connect
from tests.maintenance.connections import gateway, other_gateway, rows
from tests.maintenance.waiting import wait_until
from tests.worker.handlers import gate
from tests.worker.workers import quick_settings, run_until_empty, start

__all__ = ["connect", "gate", "gateway", "other_gateway", "quick_settings", "rows", "run_until_empty", "start"]


@pytest.fixture
def deploy(broker_database, monkeypatch):
    """Return a function that replaces the previously deployed job type and syncs, as ``migrate`` does."""
    built_in = dict(registry._by_name)

    def deploy(name, handler=lambda account=0: account, **options):
        monkeypatch.setattr(registry, "_by_name", dict(built_in))
        declared = job(name, **{"max_attempts": 1, **options})(handler)
        declare_names("default")
        sync_limits("default")
        if declared.schedules:
            sync_schedules()
        return declared

    return deploy


@pytest.fixture
def race(other_gateway):
    """Call ``first`` in a transaction that commits once ``second`` waits for it. Return the result of ``second``."""

    def in_thread(function):
        try:
            return function()
        finally:
            connection.close()

    def race(first, second):
        with ThreadPoolExecutor(1) as pool:
            with transaction.atomic():
                first()
                future = pool.submit(in_thread, second)
                wait_until(
                    lambda: other_gateway.connection.execute("select from pg_locks where not granted").rowcount,
                    "a wait",
                )
            return future.result()

    return race
