"""One health port exports the database's metrics, and another takes over when it stops."""

import json
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from django.core.management import CommandError, call_command

from django_pgbroker.maintenance import runner
from django_pgbroker.maintenance.base import MaintenanceTask
from django_pgbroker.metrics import collectors, exporter
from django_pgbroker.metrics.exporter import Exporter
from django_pgbroker.store.gateway import Gateway
from tests.maintenance.waiting import wait_until
from tests.metrics.scraping import Scrape, fetch, scrape
from tests.worker_processes import jobs
from tests.worker_processes.test_health import http_get, ports_of

pytestmark = pytest.mark.django_db(transaction=True)

SESSIONS = "from pg_stat_activity where application_name = 'pgbroker metrics' and datname = current_database()"


@pytest.fixture(autouse=True)
def without_earlier_exporters(rows):
    wait_until(lambda: not rows.one(f"select count(*) {SESSIONS}"), "earlier sessions have ended")


def test_concurrent_scrapes_count_each_job_once(job_rows, rows, exporters):
    job_rows.fill(3)
    with ThreadPoolExecutor(4) as pool:
        for _ in range(3):
            found = Scrape(*(each.body for each in pool.map(Exporter.metrics, exporters)))
            assert (found("jobs"), found("exporter_active"), found("up")) == (3, 1, 4)
    wait_until(lambda: rows.one(f"select count(*) {SESSIONS}") == 1, "only the active exporter is connected")


@pytest.mark.parametrize("meanwhile", [lambda first: None, Exporter.backlog], ids=["idle", "autoscaling"])
def test_an_exporter_that_is_not_scraped_is_replaced(exporters, monkeypatch, meanwhile):
    first, second = exporters[:2]
    with monkeypatch.context() as patch:
        patch.setattr(exporter, "ACTIVE_SECONDS", 1)
        wait_until(lambda: scrape(first)("exporter_active"), "the first is active")
    wait_until(lambda: (meanwhile(first), scrape(second)("exporter_active"))[1], "the second takes over")
    found = scrape(first)
    assert (found("up"), found("exporter_active")) == (1, 0)


def test_scrape_succeeds_after_a_lost_connection(exporters, rows):
    scrape(exporters[0])
    assert rows.one(f"select pg_terminate_backend(pid, 60000) {SESSIONS}")
    assert scrape(exporters[0])("exporter_active") == 1


def test_a_scrape_that_cannot_read_the_queues_fails(job_rows, exporters, other_gateway, caplog):
    with other_gateway.transaction():
        other_gateway.connection.execute("lock pgbroker.job")
        found = scrape(exporters[0])
    assert (found("up"), found("jobs")) == (0, None)
    assert [record.event for record in caplog.records] == ["metrics.failed"]
    wait_until(lambda: scrape(exporters[1])("jobs") == 0, "another takes over")


def break_statements(monkeypatch, names, error):
    send = Gateway.send

    def send_or_fail(gateway, name, *args, **kwargs):
        if name in names:
            raise error
        return send(gateway, name, *args, **kwargs)

    monkeypatch.setattr(Gateway, "send", send_or_fail)
    monkeypatch.setattr(collectors, "_unavailable", set())


@pytest.mark.parametrize(
    ("statement", "metric"),
    [
        ("inspect_wal_position", "wal_bytes_total"),
        ("inspect_table_bloat", "table_size_bytes"),
        ("read_cluster_metrics", "workers"),
        ("read_stat_totals", "attempts_total"),
    ],
)
def test_an_unavailable_metric_removes_only_itself(job_rows, monkeypatch, caplog, statement, metric):
    job_rows.fill(1)
    break_statements(monkeypatch, [statement], psycopg.errors.ObjectNotInPrerequisiteState())
    for _ in range(2):
        found = scrape()
        names = ("jobs", "workers", "attempts_total", "table_size_bytes", "wal_bytes_total", "lock_waits")
        assert ([name for name in names if found(name) is None], found("up")) == ([metric], 1)
    assert [record.event for record in caplog.records] == ["metrics.unavailable"]


def test_a_second_timeout_ends_the_scrape(exporters, monkeypatch):
    break_statements(monkeypatch, ["read_stat_totals", "inspect_vacuums"], psycopg.errors.QueryCanceled())
    assert scrape(exporters[0])("up") == 0


def test_only_metrics_need_the_extra(exporters, monkeypatch):
    monkeypatch.setitem(sys.modules, "prometheus_client", None)
    response = exporters[0].metrics()
    assert response.status == 501
    assert "pip install 'django-pgbroker[metrics]'" in json.loads(response.body)["reason"]
    assert exporters[0].backlog().status == 200


def test_a_stuck_task_fails_liveness_and_its_failure_is_counted(monkeypatch):
    release, stopping = threading.Event(), threading.Event()

    class Stuck(MaintenanceTask):
        name, interval_seconds = "stuck", 0.01

        def tick(self, gateway, batch):
            raise RuntimeError(release.wait(60))

    loop = runner.MaintenanceRunner("default", [Stuck], stopping)
    loop.start()
    try:
        assert loop.readiness_failure()
        assert not loop.liveness_failure()
        monkeypatch.setattr(runner, "STALLED_SECONDS", 0.05)
        wait_until(loop.liveness_failure, "it is stalled")
        release.set()
        wait_until(lambda: not loop.liveness_failure(), "it is live again")
        assert scrape(Exporter("default", runner=loop))("process_maintenance_failures_total", task="stuck") >= 1
    finally:
        release.set()
        stopping.set()
        loop.join()


def test_a_single_run_has_no_health_port():
    with pytest.raises(CommandError, match="--once"):
        call_command("pgbroker_reaper", "--once", "--health-port", "0")


@pytest.mark.slow
def test_the_sum_over_all_ports_is_right_before_and_after_the_workers_are_killed(start, tracker, manage, rows):
    for _ in range(40):
        tracker.enqueue(jobs.quick)
    patient = {"LEASE_SECONDS": 120, "HEARTBEAT_SECONDS": 30}
    supervisor = start("--processes", "2", "--health-port", "0", settings=patient).wait_until_ready(2)
    others = [manage(name, "--health-port", "0") for name in ("pgbroker_reaper", "pgbroker_scheduler")]
    wait_until(lambda: all(map(ports_of, others)), "they listen", seconds=60)
    ports = [port for each in (supervisor, *others) for port in ports_of(each)]
    wait_until(
        lambda: all(http_get(port, "/readyz")[0] == http_get(port, "/livez")[0] == 200 for port in ports),
        "all are ready",
    )
    wait_until(lambda: not rows.one("select count(*) from pgbroker.job"), "the jobs finish")

    def read(ports):
        return Scrape(*(fetch(port, "/metrics") for port in ports))

    assert read(ports[:1])("attempts_total", outcome="completed") == 40
    found = read(ports)
    assert (found("attempts_total"), found("workers"), found("up")) == (40, 2, 4)
    # A worker can release a prefetched job, which is then claimed again.
    assert 0 < found("process_claim_duration_seconds_count") <= found("process_claimed_jobs_total") >= 40

    supervisor.kill()
    wait_until(lambda: read(ports[2:])("attempts_total") == 40, "another process takes over")
    assert http_get(ports[2], "/backlog?queues=default")[1]["pending"] == 0
    for each in others:
        each.send(signal.SIGTERM)
        assert each.wait() == 0
