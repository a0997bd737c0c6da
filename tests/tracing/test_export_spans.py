"""The setup in docs/run/metrics.md, with real processes that export to a loopback collector."""

import re
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.migrations.conftest import ROOT, SECONDS
from tests.ports import reserved_port

otlp = pytest.importorskip("opentelemetry.proto.collector.trace.v1.trace_service_pb2")
pytestmark = pytest.mark.slow

SECTION = (ROOT / "docs/run/metrics.md").read_text().partition("## Tracing")[2]
SETTINGS, APPS = re.findall(r"```python\n(.*?)```", SECTION, re.DOTALL)
JOBS = """
import os
from django.http import HttpResponse
from django.urls import path
from django_pgbroker import Constant, job

@job("shop.charge", executor="process", retry=Constant(0))
def charge(ctx):
    if ctx.attempt == 1:
        os._exit(9)
    if ctx.attempt == 2:
        raise ConnectionError
    receipt.enqueue()

@job("shop.receipt")
def receipt(): ...

def checkout(request):
    return HttpResponse(charge.using(correlation_id="r-1").enqueue().id)

urlpatterns = [path("checkout/", checkout)]
"""
REQUEST = "import django.test; django.setup(); django.test.Client().post('/checkout/')"
WORKER = ("-m", "django", "pgbroker_worker", "--until-empty", "--no-maintenance")
WITHOUT_OTEL = "import sys, runpy; sys.modules['opentelemetry'] = None; runpy.run_module('django', run_name='__main__')"


def add_settings(project, text):
    with (project.folder / "project_settings.py").open("a") as file:
        file.write(f"{text}\n")


@pytest.fixture
def exported(monkeypatch):
    spans = []

    class Collector(BaseHTTPRequestHandler):
        def do_POST(self):
            request = otlp.ExportTraceServiceRequest.FromString(self.rfile.read(int(self.headers["Content-Length"])))
            spans.extend(span for each in request.resource_spans for scope in each.scope_spans for span in scope.spans)
            self.send_response(200)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Collector) as server:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        export_to(monkeypatch, server.server_port)
        yield spans
        server.shutdown()


def export_to(monkeypatch, port):
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", f"http://127.0.0.1:{port}/v1/traces")
    monkeypatch.setenv("no_proxy", "127.0.0.1")


@pytest.fixture
def shop(project, exported):
    """A project in which a request has enqueued a job."""
    (project.folder / "shop").mkdir()
    for name, text in {"__init__": "", "apps": APPS, "jobs": JOBS}.items():
        (project.folder / f"shop/{name}.py").write_text(text)
    add_settings(project, f"{SETTINGS}INSTALLED_APPS += ['shop']; ROOT_URLCONF = 'shop.jobs'; ALLOWED_HOSTS = ['*']")
    project.database.migrate()
    project.run("-c", REQUEST)
    return project


@pytest.mark.parametrize("max_jobs", [None, 1])
@pytest.mark.expects_errors("ConnectionError")
def test_every_process_exports_its_spans_before_it_exits(shop, exported, monkeypatch, max_jobs):
    monkeypatch.setenv("OTEL_BSP_SCHEDULE_DELAY", "600000")
    (shop.folder / "shop/apps.py").write_text(APPS.replace("Provider()", "Provider(shutdown_on_exit=False)"))
    add_settings(shop, f"PGBROKER['CHILD_MAX_JOBS'] = {max_jobs}")

    output = shop.run(*WORKER, "--child-processes", "1")

    assert sorted(span.name for span in exported) == ["POST checkout/", *["process default"] * 4, *["send default"] * 2]
    assert len({span.trace_id for span in exported}) == 1
    attributes = [each for span in exported for each in span.attributes]
    outcomes = [each.value.string_value for each in attributes if each.key == "pgbroker.outcome"]
    assert sorted(outcomes) == ["completed", "completed", "failed", "lost"]
    for attempt, event in enumerate(["child.died", "job.failed"], 1):
        fields = (
            f"job=1 job_type=shop.charge queue=default tenant=default attempt={attempt} worker=1 correlation_id=r-1"
        )
        assert re.search(f"{event}: .*{fields}", output)


@pytest.mark.parametrize("state", ["dead", "hanging"])
@pytest.mark.expects_errors("ConnectionError")
def test_a_broken_collector_blocks_neither_jobs_nor_the_exit(shop, monkeypatch, state):
    """An export outlasts the test's timeout, and the SDK's own shutdown would wait for it."""
    monkeypatch.setenv("OTEL_BSP_SCHEDULE_DELAY", "1")
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_TIMEOUT", "600")
    with (shop.folder / "shop/apps.py").open("a") as file:
        file.write("BatchSpanProcessor.shutdown = lambda self: print('waited at exit')\n")
    with reserved_port() as refusing, socket.create_server(("127.0.0.1", 0)) as silent:
        export_to(monkeypatch, refusing if state == "dead" else silent.getsockname()[1])
        output = shop.run(*WORKER, "--child-processes", "1")

    assert shop.database.query("select count(*) from pgbroker.execution where outcome = 1") == [(2,)]
    assert "tracing.not_flushed" in output
    assert "waited at exit" not in output


def test_the_extra_is_needed_only_with_the_middleware(project):
    add_settings(project, "PGBROKER = {'MIDDLEWARE': ['django_pgbroker.middleware.LocaleMiddleware']}")
    project.run("-c", WITHOUT_OTEL, "check")
    add_settings(project, SETTINGS)
    for command in ("check", "pgbroker_worker"):
        process = project.start("-c", WITHOUT_OTEL, command)
        output, _ = process.communicate(timeout=SECONDS)
        assert process.returncode == 1
        assert "pip install 'django-pgbroker[otel]'" in output
        assert "Traceback" not in output
