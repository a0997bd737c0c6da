"""Metrics and exports with READ_DATABASE. The replica is a second, read-only alias for the same database."""

from copy import deepcopy

import psycopg
import pytest
from django.db import connection, connections
from django.http import QueryDict

from django_pgbroker.metrics import exporter
from django_pgbroker.metrics.combined import respond
from django_pgbroker.operations.personal_data import export
from django_pgbroker.store import metrics, replicas
from django_pgbroker.store.gateway import CallerGateway, Gateway
from tests.metrics.scraping import Scrape
from tests.personal_data.sample_data import ADA, BY_TENANT, shop
from tests.ports import reserved_port
from tests.row_level_security.roles import applied_roles, roles

__all__ = ["applied_roles", "roles", "shop"]

pytestmark = pytest.mark.oldest


@pytest.fixture
def replica(shop, settings, monkeypatch, django_db_blocker):
    """The settings of the alias. There is one job."""
    config = deepcopy(connection.settings_dict)
    config["OPTIONS"]["options"] = "-c default_transaction_read_only=on"
    connections.settings["replica"] = config
    monkeypatch.setattr(exporter, "_replica_failed_at", {})
    monkeypatch.setattr(exporter, "REPLICA_WAIT_SECONDS", 0)
    monkeypatch.setattr(export, "REPLICA_WAIT_SECONDS", 0)
    settings.PGBROKER = {**settings.PGBROKER, "READ_DATABASE": "replica"}
    shop.echo.using(tenant="acme").enqueue(ADA)
    with django_db_blocker.unblock():
        yield config
        connections["replica"].close()
    del connections["replica"], connections.settings["replica"]


@pytest.fixture
def on_replica(monkeypatch):
    """The names of the statements that ran on the replica."""
    names = set()
    for kind in (Gateway, CallerGateway):

        def fetch(self, name, params=None, original=kind.fetch):
            if self.alias == "replica":
                names.add(name)
            return original(self, name, params)

        monkeypatch.setattr(kind, "fetch", fetch)
    return names


@pytest.fixture
def skipped(caplog):
    return lambda: sum(getattr(each, "event", None) == "replica.skipped" for each in caplog.records)


def assert_complete(shop):
    scrape = Scrape(respond("metrics", QueryDict()).body)
    assert (scrape("jobs"), scrape("up"), scrape("workers")) == (1, 1, 0)
    ran, lines = shop.export(*BY_TENANT)
    assert ran.status == 0
    assert [line.get("table") for line in lines] == ["job", "job_payload", None]


def test_only_job_data_is_read_from_the_replica(replica, shop, on_replica, skipped):
    for endpoint in ("health", "backlog"):
        respond(endpoint, QueryDict())
    assert not on_replica

    assert_complete(shop)

    assert {"read_queue_metrics", "read_stat_totals", "scan_jobs"} <= on_replica
    assert not {"read_cluster_metrics", "inspect_vacuums", "inspect_standbys", "inspect_wal_position"} & on_replica
    assert not skipped()


@pytest.mark.parametrize("change", [{"primary": None, "wal_bytes": 0}, {"primary": "promoted"}, {"database": "other"}])
def test_a_replica_that_may_lack_jobs_is_not_read(replica, shop, on_replica, skipped, monkeypatch, *, change):
    def read_position(gateway, original=replicas._read_position):
        return original(gateway)._replace(**change if gateway.alias == "replica" else {})

    monkeypatch.setattr(replicas, "_read_position", read_position)
    assert_complete(shop)
    respond("metrics", QueryDict())
    assert not {"read_queue_metrics", "scan_jobs"} & on_replica
    assert skipped() == 2


def test_an_unreachable_replica_is_skipped(replica, shop, skipped):
    with reserved_port() as port:
        replica.update(HOST="127.0.0.1", PORT=port)
        assert_complete(shop)
    assert skipped() == 2


def test_a_failure_halfway_repeats_nothing(replica, shop, skipped, monkeypatch):
    def failing_on_replica(original, find_gateway):
        def call(source, *more):
            if find_gateway(source).alias == "replica":
                raise psycopg.errors.SerializationFailure("canceling statement due to conflict with recovery")
            return original(source, *more)

        return call

    monkeypatch.setattr(metrics, "read_totals", failing_on_replica(metrics.read_totals, lambda gateway: gateway))
    monkeypatch.setattr(export, "find_files", failing_on_replica(export.find_files, lambda each: each.request.gateway))
    assert_complete(shop)
    assert skipped() == 2


def test_the_replica_shows_all_tenants_under_row_level_security(replica, shop, roles, on_replica, skipped):
    replica.update(USER=roles.user("reader"), PASSWORD=roles.password)
    with roles.login("operator"):
        assert_complete(shop)
    assert {"read_queue_metrics", "scan_jobs"} <= on_replica
    assert not skipped()
