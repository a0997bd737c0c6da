"""``WORKER_IN_PROCESS`` under real web servers, and ``breakpoint()`` in a worker."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from types import SimpleNamespace
from urllib.request import ProxyHandler, build_opener

import pytest

from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.in_process import servers
from django_pgbroker.models import Execution, Job, Worker
from django_pgbroker.operations.actions.workers import drain_worker
from tests.maintenance.waiting import wait_until
from tests.ports import reserved_port
from tests.worker_processes import jobs
from tests.worker_processes.processes import ManageProcess, database_of_this_run

pytestmark = pytest.mark.slow

WSGI = "django.core.wsgi:get_wsgi_application()"
GUNICORN = f"-m gunicorn --no-control-socket --bind 127.0.0.1:PORT {WSGI}"
UVICORN = "-m uvicorn --port PORT --factory django.core.asgi:get_asgi_application"
RUNSERVER = "manage.py runserver 127.0.0.1:PORT"


class Site:
    def __init__(self, port):
        self.port = port
        self.process = None

    def start(self, command, *arguments, changes=None, **environment):
        self.process = ManageProcess(
            arguments,
            {"WORKER_IN_PROCESS": True, "DRAIN_SECONDS": 0, **(changes or {})},
            database_of_this_run(),
            {"DJANGO_SETTINGS_MODULE": "tests.worker_processes.web", "PYTHONBREAKPOINT": "", **environment},
            program=tuple(command.replace("PORT", str(self.port)).split()),
            stdin=subprocess.PIPE,
        )
        return self.process

    def request(self):
        def has_responded():
            with suppress(OSError), build_opener(ProxyHandler({})).open(f"http://127.0.0.1:{self.port}/", timeout=60):
                return True

        wait_until(has_responded, "the server responds")

    def type(self, line):
        self.process.process.stdin.write(f"{line}\n")
        self.process.process.stdin.flush()


@pytest.fixture
def site(tracker):
    with reserved_port() as port:
        site = Site(port)
        yield site
        with suppress(ProcessLookupError):
            os.killpg(site.process.pid, signal.SIGKILL)
        site.process.kill()
        site.process.process.stdin.close()
        wait_until(lambda: site.process.has_closed_output, "all its processes are gone")
        print(site.process.output)  # noqa: T201 - shown by pytest where a test fails


def outcomes(handle):
    return list(Execution.objects.filter(job_id=handle.id).values_list("outcome", flat=True))


@pytest.mark.parametrize(
    "command",
    [RUNSERVER, f"{RUNSERVER} --noreload", f"{GUNICORN} --preload --workers 2", f"{GUNICORN} --threads 2", UVICORN],
    ids=["runserver", "noreload", "gunicorn", "gunicorn threads", "uvicorn"],
)
def test_worker_starts_with_the_server_and_a_stop_costs_no_attempt(site, tracker, command):
    handle = tracker.enqueue(jobs.stubborn.using(queue="other", max_attempts=1))
    server = site.start(command)
    wait_until(lambda: tracker.count("begun"), "the job starts without a request")
    site.request()
    wait_until(lambda: tracker.count("done"), "a job of a new queue runs")
    assert Worker.objects.count() == 1
    assert not server.has_logged("worker.no_graceful_stop")

    server.send(signal.SIGTERM)
    server.wait()
    assert outcomes(handle) == [Outcome.INTERRUPTED]
    assert Job.objects.filter(id=handle.id, state=JobState.PENDING, attempt=0).exists()


def test_replaced_gunicorn_process_takes_over_without_another_request(site, tracker):
    handle = tracker.enqueue(jobs.stubborn.using(max_attempts=1))
    site.start(f"{GUNICORN} --preload --max-requests 1")
    wait_until(lambda: tracker.count("begun"), "the job starts")
    site.request()
    wait_until(lambda: tracker.count("begun") == 2, "the job starts again")
    assert outcomes(handle) == [Outcome.INTERRUPTED]


@pytest.mark.expects_errors("was sent SIGKILL")
def test_another_process_takes_over_after_a_crash_but_not_after_an_operator_drains(site, tracker):
    site.start(f"{GUNICORN} --workers 2")
    wait_until(Worker.objects.exists, "a worker starts")
    os.kill(Worker.objects.get().process_id, signal.SIGKILL)
    wait_until(lambda: Worker.objects.count() == 2, "another worker starts")
    drain_worker(Worker.objects.latest("id").id, actor="ada")
    wait_until(lambda: site.process.has_logged("worker.stopped"), "it stops")
    site.request()
    assert (Worker.objects.count(), Job.objects.count()) == (2, 1)


@pytest.mark.expects_errors("SyntaxError")
def test_runserver_runs_no_jobs_while_the_project_fails_to_load(site, tracker, tmp_path):
    (tmp_path / "broken.py").write_text(BROKEN_APP)
    handle = tracker.enqueue(jobs.quick)
    server = site.start(RUNSERVER, DJANGO_SETTINGS_MODULE="broken", PYTHONPATH=str(tmp_path))
    wait_until(lambda: server.has_logged("still waiting") or tracker.count("done"), "it could have run the job")
    assert handle.status() is JobState.PENDING


BROKEN_APP = """
import threading
from django.apps import AppConfig
from tests.worker_processes.web import *

class Broken(AppConfig):
    name = "broken"

    def ready(self):
        threading.Timer(5, print, ["still waiting"], {"flush": True}).start()
        raise SyntaxError

INSTALLED_APPS = [*INSTALLED_APPS, "broken.Broken"]
"""

SERVE_ONE_REQUEST = """
import threading
from wsgiref.simple_server import make_server
from django.core.wsgi import get_wsgi_application
from django.test import Client
from django.test.utils import setup_test_environment

def report(step):
    print(step, any(each.name == "pgbroker-in-process" for each in threading.enumerate()), flush=True)

application = get_wsgi_application()
assert Client().get("/").status_code == 200
report("shell")
if {is_test}:
    setup_test_environment()
make_server("127.0.0.1", {port}, application).handle_request()
report("request")
"""


@pytest.mark.parametrize("is_test", [False, True])
def test_unknown_server_starts_it_on_the_first_request_but_shells_and_tests_never_do(site, is_test):
    shell = site.start("manage.py shell -c", SERVE_ONE_REQUEST.format(port=site.port, is_test=is_test))
    site.request()
    assert shell.wait() == 0
    assert {"shell False", f"request {not is_test}"} <= set(shell.lines)


SERVE_IN_A_THREAD = """
import sys, threading, time, types
from wsgiref.simple_server import make_server
from django.core.wsgi import get_wsgi_application

sys.modules["{name}"] = types.ModuleType("{name}")
threading.Thread(target=make_server("127.0.0.1", {port}, get_wsgi_application()).serve_forever, daemon=True).start()
time.sleep(120)
"""


@pytest.mark.parametrize("name", ["waitress", "hypercorn", "unknown"])
def test_server_that_leaves_sigterm_alone_requeues_jobs_or_warns_once(site, tracker, name):
    handle = tracker.enqueue(jobs.stubborn.using(max_attempts=1))
    server = site.start("-c", SERVE_IN_A_THREAD.format(name=name, port=site.port))
    site.request()
    site.request()
    wait_until(lambda: tracker.count("begun"), "the job starts")
    server.send(signal.SIGTERM)
    assert server.wait() == -signal.SIGTERM
    expected = ([], 1) if name == "unknown" else ([Outcome.INTERRUPTED], 0)
    assert (outcomes(handle), server.output.count("worker.no_graceful_stop")) == expected


HOOK = {"hook-master-start": [b"exec:true", b"unix_signal:15 gracefully_kill_them_all"]}


def fake_uwsgi(options, master=7, **attributes):
    return SimpleNamespace(opt=options, worker_id=lambda: 1, masterpid=lambda: master, **attributes)


@pytest.mark.parametrize(
    ("uwsgi", "warns"),
    [
        (fake_uwsgi({"die-on-term": True}), True),
        (fake_uwsgi({}), True),
        (fake_uwsgi(HOOK, master=0), True),
        (fake_uwsgi({**HOOK, "skip-atexit": True}), True),
        (fake_uwsgi({**HOOK, "die-on-term": True}), False),
    ],
)
def test_uwsgi_gets_a_warning_unless_it_stops_gracefully(monkeypatch, uwsgi, warns):
    monkeypatch.setitem(sys.modules, "uwsgi", uwsgi)
    assert bool(servers._advise_on_sigterm(is_known_server=True)) is warns


@pytest.mark.parametrize("handler", [signal.SIG_DFL, signal.SIG_IGN, None, lambda *_: os._exit(0)])
def test_unknown_server_gets_a_warning_unless_its_sigterm_handler_is_known(monkeypatch, handler):
    monkeypatch.setattr(signal, "getsignal", lambda _: handler)
    assert servers._advise_on_sigterm(is_known_server=False)


COMPETE = """
import os, threading
from django_pgbroker.in_process.election import elected

def compete():
    if os.fork() == 0:
        stopped = threading.Event()
        stopped.wait = lambda seconds: stopped.set() or True
        with elected(stopped):
            print("waited" if stopped.is_set() else "elected", flush=True)
        os._exit(0)
    os.wait()

with elected(threading.Event()):
    compete()
compete()
"""


def test_only_one_process_of_a_server_is_elected_at_a_time(site):
    shell = site.start("manage.py shell --verbosity 0 -c", COMPETE)
    assert shell.wait() == 0
    assert shell.lines == ["waited", "elected"]


@pytest.mark.parametrize(
    ("name", "module", "hint"),
    [
        ("gevent.monkey", SimpleNamespace(is_anything_patched=lambda: True), "gevent"),
        ("uwsgi", fake_uwsgi({"gevent": b"100"}), "gevent"),
        ("uwsgi", fake_uwsgi({"master": True}, has_threads=0), "--enable-threads"),
    ],
)
def test_server_without_real_threads_is_refused(monkeypatch, name, module, hint):
    monkeypatch.setitem(sys.modules, name, module)
    with pytest.raises(ConfigurationError, match=f"WORKER_IN_PROCESS.*{hint}"):
        servers._refuse_in_web_server()


@pytest.mark.parametrize(
    ("command", "executor"),
    [("manage.py pgbroker_worker --reload", "thread"), (RUNSERVER, "thread"), (RUNSERVER, "process")],
    ids=["reload", "runserver", "child process"],
)
def test_job_paused_in_a_debugger_does_not_time_out(site, tracker, command, executor):
    changes = {"STOP_GRACE_SECONDS": 0.1, "QUEUES": {"default": {"executor": executor}}}
    handle = tracker.enqueue(jobs.debugged.using(timeout=2, max_attempts=1))
    process = site.start(command, changes=changes, SCENARIO_DEBUG="1", PYTHONUNBUFFERED="1")
    site.type("import time; time.sleep(2.5); print('word is', word)")
    wait_until(lambda: process.has_logged("word is looked at"), "the debugger responds")
    site.type("continue")
    wait_until(lambda: outcomes(handle), "the job finishes")
    assert outcomes(handle) == [Outcome.COMPLETED]
