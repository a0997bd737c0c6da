"""A real Prometheus scrapes the demo, with the supplied rules and in real time."""

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from urllib.parse import urlencode

import pytest
import yaml
from django.db import connection

from tests.demo.conftest import demo, environment, folder
from tests.demo.demo_process import MANAGE, SOURCE_ERRORS
from tests.fixtures.server import embedded_binaries
from tests.maintenance.waiting import wait_until
from tests.metrics.scraping import RULES, dashboard_queries, fetch, find_program
from tests.operations_guides.deployment import Server
from tests.ports import reserved_port

__all__ = ["demo", "environment", "folder"]

pytestmark = pytest.mark.drill


class Prometheus:
    def __init__(self, folder, cleanup, web_port, health_ports):
        targets = [
            {"targets": [f"127.0.0.1:{web_port}"], "labels": {"__metrics_path__": "/pgbroker/metrics"}},
            {"targets": [f"127.0.0.1:{port}" for port in health_ports]},
        ]
        scrape = {"job_name": "pgbroker", "authorization": {"credentials": "secret"}, "static_configs": targets}
        intervals = {"scrape_interval": "5s", "evaluation_interval": "5s"}
        configuration = {"global": intervals, "rule_files": [str(RULES)], "scrape_configs": [scrape]}
        (folder / "prometheus.yml").write_text(yaml.safe_dump(configuration))
        self.port = cleanup.enter_context(reserved_port())
        options = [
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            f"--web.listen-address=127.0.0.1:{self.port}",
        ]
        cleanup.callback(
            cleanup.enter_context(subprocess.Popen([find_program("prometheus"), *options], cwd=folder)).kill
        )
        wait_until(self._is_ready, "Prometheus starts")

    def _is_ready(self):
        with suppress(OSError):
            return b"is Ready" in fetch(self.port, "/-/ready")

    def query(self, expression):
        result = json.loads(fetch(self.port, f"/api/v1/query?{urlencode({'query': expression})}"))["data"]["result"]
        return [each for each in result if each["value"][1] != "NaN"]

    def firing(self):
        return {each["metric"]["alertname"] for each in self.query('ALERTS{alertstate="firing"}')}


@pytest.fixture
def cleanup(other_gateway):
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def standby(pytestconfig, cleanup):
    server = Server(pytestconfig.getoption("--postgres-bin") or embedded_binaries(), cleanup)
    server.prepare_empty()
    server.shell(f'pg_basebackup -h {connection.settings_dict["HOST"]} -D "$PGDATA" -R -c fast --no-sync')
    server.start()


@pytest.mark.usefixtures("standby")
@pytest.mark.expects_errors(*SOURCE_ERRORS)
def test_the_dashboard_has_data_and_stopping_the_workers_fires_alerts(
    demo, environment, folder, other_gateway, cleanup
):
    environment.update(DJANGO_SETTINGS_MODULE="tests.metrics.demo_settings", METRICS_TOKEN="secret")
    web, worker_port, reaper_port = (cleanup.enter_context(reserved_port()) for _ in range(3))

    def manage(*arguments):
        return demo(*map(str, arguments), command=(sys.executable, str(MANAGE)))

    prometheus = Prometheus(folder.parent, cleanup, web, [worker_port, reaper_port])
    worker = manage("pgbroker_worker", "--concurrency", 1, "--health-port", worker_port)
    wait_until(lambda: prometheus.query("pgbroker_jobs_dead_total offset 1m"), "the worker is scraped", 180)
    manage("pgbroker_reaper", "--health-port", reaper_port)
    running = demo("--limit", "1000", "--concurrency", "1", PORT=str(web))
    running.wait_for("Enqueueing")
    wait_until(lambda: prometheus.query("sum(pgbroker_attempts_total) > 50"), "jobs run", 180)

    other_gateway.connection.execute("set vacuum_cost_delay = 100; set vacuum_cost_limit = 1", prepare=False)
    statement = "vacuum (disable_page_skipping) " + ", ".join(["pgbroker.job"] * 1000)
    vacuum = cleanup.enter_context(ThreadPoolExecutor()).submit(other_gateway.connection.execute, statement)
    cleanup.callback(other_gateway.connection.cancel_safe)
    for query in dashboard_queries():
        wait_until(lambda query=query: prometheus.query(f"max_over_time(({query})[10m:5s])"), query, 300)
    other_gateway.connection.cancel_safe()
    vacuum.exception()

    wait_until(lambda: "still running" in running.output.read_text(), "the demo finishes", 600)
    wait_until(lambda: "PgbrokerDeadLetters" in prometheus.firing(), "the broken files fire an alert", 120)

    def is_counted_once():
        [(attempts,)] = other_gateway.connection.execute("select count(*) from pgbroker.execution")
        ports, view = (f'sum(pgbroker_attempts_total{{instance{op}"127.0.0.1:{web}"}})' for op in ("!=", "="))
        return prometheus.query(f"{ports} == {view} == {attempts}")

    wait_until(is_counted_once, "the ports and the view agree with the history")
    alerts = {"PgbrokerOldestPendingAge", "PgbrokerLatencyObjectiveAtRisk", "PgbrokerNoWorkers"}
    wait_until(lambda: not alerts & prometheus.firing(), "the queue is healthy")

    running.kill()
    worker.kill()
    assert manage("ingest_folder", folder).process.wait(60) == 0
    wait_until(lambda: alerts <= prometheus.firing(), "the alerts fire", 480)
    manage("pgbroker_worker")
    wait_until(lambda: not alerts & prometheus.firing(), "the alerts are resolved", 120)
