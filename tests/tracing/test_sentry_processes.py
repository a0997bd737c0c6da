"""Real processes with Sentry's default integrations and its HTTP transport, which sends to a loopback mock."""

import gzip
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import sentry_sdk
from sentry_sdk.envelope import Envelope

from tests.migrations.conftest import SECONDS
from tests.outbox.endpoint import SECRET
from tests.tracing.sentry import Received, error_of, write_mute

pytestmark = [pytest.mark.slow, pytest.mark.oldest]

SETTINGS = """
import sentry_sdk
from django_pgbroker.contrib.sentry import PgBrokerIntegration
from sentry_sdk.integrations.django import DjangoIntegration

sentry_sdk.init(
    dsn="http://public@127.0.0.1:{port}/1",
    integrations=[DjangoIntegration(), PgBrokerIntegration(report_retries=True)],
    auto_enabling_integrations=False,  # They import Celery and boto3, which takes seconds.
    traces_sample_rate=1.0,
    release="1",
    shutdown_timeout=60,
    _experiments={{"transport_compression_algo": "gzip"}},
)
INSTALLED_APPS += ["shop"]
ROOT_URLCONF, ALLOWED_HOSTS = "shop.jobs", ["*"]
"""
JOBS = """
import os, signal, time
import sentry_sdk
from django.http import HttpResponse
from django.urls import path
from django_pgbroker import Constant, job

@job("shop.charge", executor="process", retry=Constant(0), max_attempts=3)
def charge(ctx):
    if ctx.attempt == 1:
        os._exit(9)
    if ctx.attempt == 2:
        sentry_sdk.set_user({"id": "alice"})
    raise ConnectionError

@job("shop.stuck", executor="process", timeout=1, max_attempts=1)
def stuck():
    signal.signal(signal.SIGUSR1, signal.SIG_IGN)
    time.sleep(60)

def checkout(request):
    sentry_sdk.set_user({"id": "visitor"})
    return HttpResponse(charge.enqueue().id)

urlpatterns = [path("checkout/", checkout)]
"""
REQUEST = """
from django.core.wsgi import get_wsgi_application
from django.test import RequestFactory
response = get_wsgi_application()(RequestFactory().post("/checkout/").environ, lambda *args: None)
list(response), response.close()
import sentry_sdk
sentry_sdk.flush(60)
"""
DJANGO = ("-m", "django")
WORKER = (*DJANGO, "pgbroker_worker", "--until-empty", "--no-maintenance", "--child-processes", "1")


@pytest.fixture
def sentry(project, monkeypatch):
    received = Received()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            received.add(Envelope.deserialize(gzip.decompress(self.rfile.read(int(self.headers["Content-Length"])))))
            self.send_response(200)
            self.end_headers()

        def log_message(self, *args):
            """Suppress request logging."""

    monkeypatch.setenv("no_proxy", "127.0.0.1,localhost")
    (project.folder / "shop").mkdir()
    (project.folder / "shop/__init__.py").touch()
    (project.folder / "shop/jobs.py").write_text(JOBS)
    project.database.migrate()
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        with (project.folder / "project_settings.py").open("a") as file:
            file.write(SETTINGS.format(port=server.server_port) + "PGBROKER = {'STOP_GRACE_SECONDS': 0.2}\n")
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        yield received
        server.shutdown()


@pytest.mark.expects_errors("job.dead", "ConnectionError")
def test_child_processes_report_each_failure_once_in_the_trace_of_the_request(project, sentry):
    project.run("-c", REQUEST)
    [request] = sentry.spans("http.server")
    sentry.items.clear()
    project.run(*WORKER)

    events = sorted(sentry.events, key=lambda event: event["tags"]["pgbroker.attempt"])
    assert [(error_of(event), event.get("user")) for event in events] == [
        ("WorkerLost", None), ("ConnectionError", {"id": "alice"}), ("ConnectionError", None),
    ]  # fmt: skip
    assert {event["contexts"]["trace"]["trace_id"] for event in events} == {request.trace_id}
    attempts = [(span.name, span.trace_id, span.is_root) for span in sentry.spans("queue.process")]
    assert attempts == [("shop.charge", request.trace_id, True)] * 2


@pytest.mark.expects_errors("job.dead", "ConnectionError")
def test_muted_errors_of_child_processes_are_neither_reported_nor_logged_as_errors(project, sentry):
    project.run("-c", REQUEST)
    assert "job.dead" in project.run(*WORKER)
    for fingerprint in {event["tags"]["pgbroker.fingerprint"] for event in sentry.events}:
        project.database.query(write_mute(fingerprint))
    sentry.items.clear()
    project.run("-c", REQUEST)
    assert "job.dead" not in project.run(*WORKER)
    # The first attempt can crash before the worker's first heartbeat has returned the muted errors.
    assert "ConnectionError" not in map(error_of, sentry.events)
    assert len(sentry.spans("queue.process")) == 2


@pytest.mark.expects_errors("job.dead", "handler.abandoned")
def test_a_killed_child_process_is_reported_once(project, sentry):
    project.run("-c", "import django; django.setup(); from shop.jobs import stuck; stuck.enqueue()")
    assert "handler.abandoned" in project.run(*WORKER)
    assert [error_of(event) for event in sentry.events] == ["TimedOut"]


SEND_TO_WEBHOOKS = """
import django, sentry_sdk
django.setup()
from django.core.management import call_command
from django_pgbroker import outbox

outbox.publish("hook", 1)
call_command("pgbroker_worker", "--until-empty", "--no-maintenance")
with (getattr(sentry_sdk, "start_transaction", None) or sentry_sdk.start_span)(name="request"):
    call_command("pgbroker_alerts", "test")
    sentry_sdk.capture_message("A later event")
"""


@pytest.mark.parametrize("has_integration", [True, False])
@pytest.mark.expects_errors("job.dead")
def test_the_url_of_a_webhook_is_never_sent(project, sentry, has_integration):
    def respond(request):
        request.rfile.read(int(request.headers["Content-Length"]))
        paths.append(request.path)
        request.send_response(422 if request.path.startswith("/outbox") else 200)
        request.end_headers()

    paths = []
    with ThreadingHTTPServer(("127.0.0.1", 0), type("Hook", (BaseHTTPRequestHandler,), {"do_POST": respond})) as hook:
        threading.Thread(target=hook.serve_forever, args=[0.05], daemon=True).start()
        # Sentry ignores requests to the host of its DSN.
        url = f"http://localhost:{hook.server_port}"
        options = {
            "OUTBOX": {"hook": {"url": f"{url}/outbox/hunter2?token=hunter2", "secret": SECRET}},
            "ALERTS": {"webhooks": [f"{url}/alerts/hunter2"]},
        }
        file = project.folder / "project_settings.py"
        text = file.read_text().replace("report_retries=True", "include_local_variables=True")
        if not has_integration:
            text = "from sentry_sdk.integrations.logging import LoggingIntegration\n" + text.replace(
                "PgBrokerIntegration(include_local_variables=True)", "LoggingIntegration(event_level=40)"
            )
        file.write_text(f"{text}PGBROKER = {options!r}\n")
        output = project.run("-c", SEND_TO_WEBHOOKS)
        hook.shutdown()

    assert "hunter2" not in sentry.text + output
    assert len(paths) == len(sentry.events) == 2


def test_only_the_integration_needs_the_sdk(project):
    block = "import sys; sys.modules['sentry_sdk'] = None; "
    project.database.migrate()
    project.run("-c", f"{block}import runpy; runpy.run_module('django', run_name='__main__')", *WORKER[2:])
    process = project.start("-c", f"{block}import django_pgbroker.contrib.sentry")
    assert "django-pgbroker[sentry]" in process.communicate(timeout=SECONDS)[0]


CELERY_APP = """
import os, signal
import sentry_sdk
from celery import Celery, current_task, signals
from django.db import connection
from django_pgbroker import job

app = Celery("shop")
app.config_from_object("django.conf:settings", namespace="CELERY")
signals.worker_process_shutdown.connect(lambda **_: sentry_sdk.flush(60), weak=False)

def request(path, token=None):
    sentry_sdk.add_breadcrumb(message=f"GET /{token or path}")
    connection.cursor().execute(f"select '{token or path}'")
    sentry_sdk.capture_message(path)
    if path == "last" and current_task:
        os.kill(os.getppid(), signal.SIGTERM)

task = app.task(name="shop.task")(request).delay
in_child = job("shop.in_child", executor="process")(request).enqueue
"""
SEND_THREE = """
import django; django.setup()
from shop.jobs import {} as send
send("first"), send("hidden", token="hunter" + "2"), send("last")
"""
CELERY_WORKER = ("-m", "celery", "-A", "shop.jobs:app", "worker", "-c", "1", "--without-mingle", "--without-gossip")


@pytest.mark.parametrize("starts_late", [False, True])
@pytest.mark.parametrize("sender", ["task", "in_child"])
def test_a_secret_and_its_protection_end_with_their_task(project, sentry, monkeypatch, sender, starts_late):
    """Without our integration. If Sentry starts in ``worker_process_init``, it gives Celery's tasks no scope."""
    monkeypatch.setenv("C_FORCE_ROOT", "1")
    (project.folder / "shop/jobs.py").write_text(CELERY_APP)
    file = project.folder / "project_settings.py"
    text = file.read_text().replace("PgBrokerIntegration(report_retries=True)", "CeleryIntegration()")
    text = "from sentry_sdk.integrations.celery import CeleryIntegration\n" + text.replace(
        "sentry_sdk.init(", "start = lambda **_: sentry_sdk.init("
    )
    start = "from celery import signals; signals.worker_process_init.connect(start)" if starts_late else "start()"
    file.write_text(f"{text}{start}\nCELERY_BROKER_URL, ROOT_URLCONF = 'pgbroker://', None\n")
    project.run("-c", SEND_THREE.format(sender))
    project.run(*(CELERY_WORKER if sender == "task" else WORKER))

    crumbs = [[each.get("message") for each in event["breadcrumbs"]["values"]] for event in sentry.events]
    assert [[each for each in found if each.startswith("GET /")] for found in crumbs] == [
        ["GET /first"], ["GET /[redacted]"], ["GET /last"],
    ]  # fmt: skip
    assert "hunter2" not in sentry.text
    queries = [each.name for each in sentry.spans() if each.name in ("select 'first'", "select 'last'")]
    # Version 2 only sends the spans of a transaction.
    has_spans = not sentry_sdk.VERSION.startswith("2.") or (sender == "task" and not starts_late)
    assert len(queries) == (2 if has_spans else 0)
