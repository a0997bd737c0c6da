"""Fixtures that the bug cases share with other test packages, and a proxy for the test database."""

from collections.abc import Iterator
from typing import Any

import pytest
from django.db import connection, connections

from tests.admin.conftest import operator
from tests.known_bugs.proxy import Proxy, proxied
from tests.maintenance.connections import gateway, other_gateway, rows
from tests.store.conftest import gateways, job_rows, move_clock
from tests.worker.handlers import declare, gate
from tests.worker.workers import quick_settings, run_until_empty, start
from tests.worker_processes.conftest import start as start_process
from tests.worker_processes.conftest import tracker
from tests.worker_processes.executor_jobs import executor_jobs

__all__ = [
    "declare",
    "executor_jobs",
    "gate",
    "gateway",
    "gateways",
    "job_rows",
    "move_clock",
    "operator",
    "other_gateway",
    "quick_settings",
    "rows",
    "run_until_empty",
    "start",
    "start_process",
    "tracker",
]


@pytest.fixture
def proxy(broker_database: None) -> Iterator[Proxy]:
    """A TCP proxy in front of the test database."""
    with proxied() as made:
        yield made


@pytest.fixture
def proxied_alias(proxy: Proxy) -> Iterator[str]:
    """The name of a database alias that connects through the proxy."""
    settings: dict[str, Any] = {**connection.settings_dict, **proxy.database}
    connections.settings["proxied"] = settings
    yield "proxied"
    connections["proxied"].close()
    del connections["proxied"]
    del connections.settings["proxied"]
