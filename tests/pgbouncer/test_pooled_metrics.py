"""Metrics behind PgBouncer in transaction mode."""

import pytest

from tests.metrics.scraping import Scrape, fetch
from tests.worker_processes.test_health import ports_of

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("listen_database", "active"), [(None, 2), ("direct", 1)])
def test_electing_one_exporter_needs_a_direct_connection(start, bouncer, listen_database, active):
    workers = [start(bouncer, "--health-port", "0", LISTEN_DATABASE=listen_database) for _ in range(2)]
    found = Scrape(*(fetch(ports_of(worker)[0], "/metrics") for worker in workers))
    assert (found("up"), found("exporter_active")) == (2, active)
