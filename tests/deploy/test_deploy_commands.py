"""Run every manage.py command in deploy/, with its health port moved to loopback."""

import json
import re
from contextlib import closing, contextmanager
from functools import partial
from http.client import HTTPConnection
from urllib.parse import urlsplit

import pytest

from tests.deploy.templates import SCALER, SERVICES, running
from tests.maintenance.waiting import wait_until
from tests.migrations.conftest import finish
from tests.ports import reserved_port

pytestmark = pytest.mark.slow

MANAGE = """
import time
from pathlib import Path
from django.core.management import execute_from_command_line
from django_pgbroker import job

@job("shop.wait", timeout=60)
def wait():
    Path("started").touch()
    while not Path("released").exists():
        time.sleep(0.02)

execute_from_command_line()
"""
ENQUEUE = "select pgbroker.enqueue('shop.wait')"


@pytest.fixture(autouse=True)
def manage(project):
    (project.folder / "manage.py").write_text(MANAGE)


def request(port, path):
    with closing(HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        try:
            connection.request("GET", path)
        except ConnectionRefusedError:
            return None, b""
        response = connection.getresponse()
        return response.status, response.read()


@contextmanager
def serving(project, name):
    """Start a service and check its probes. It must exit with status 0 after the block."""
    project.database.migrate()
    project.database.query("insert into pgbroker.job_type (name) values ('shop.wait') returning id")
    with reserved_port() as port:
        arguments = [re.sub(r"(?<=--health-port=)\d+", str(port), each) for each in SERVICES[name].command[1:]]
        process = project.start(*(each.replace("0.0.0.0", "127.0.0.1") for each in arguments))
        get = partial(request, port)
        try:
            wait_until(lambda: process.poll() is not None or get("/readyz")[0] == 200, f"{name} is ready")
            assert process.poll() is None, process.stdout.read()
            for path in {"/livez", *(path for _, path in SERVICES[name].probes)}:
                assert get(path)[0] == 200, path
            yield process, get
            finish(process)
        finally:
            process.kill()
            process.wait()


def test_every_command_is_covered():
    assert running("migrate", "pgbroker_worker", "pgbroker_scheduler", "pgbroker_reaper") == list(SERVICES)


@pytest.mark.parametrize("name", running("migrate"))
def test_migrate_creates_the_tables(project, name):
    project.run(*SERVICES[name].command[1:])
    assert "job" in project.database.tables()


@pytest.mark.parametrize("name", running("pgbroker_worker"))
def test_a_worker_finishes_its_job_after_sigterm(project, name):
    with serving(project, name) as (process, get):
        project.database.query(ENQUEUE)
        wait_until((project.folder / "started").exists, "the job runs")
        process.terminate()
        wait_until(lambda: get("/readyz")[0] == 503, "the worker drains")
        assert get("/livez")[0] == 200
        (project.folder / "released").touch()
    assert project.database.query("select outcome from pgbroker.execution") == [(1,)]


@pytest.mark.parametrize("name", running("pgbroker_scheduler", "pgbroker_reaper"))
def test_maintenance_serves_the_value_for_keda_and_exits_on_sigterm(project, name):
    trigger = SCALER["triggers"][0]["metadata"]
    url = urlsplit(trigger["url"])
    with serving(project, name) as (process, get):

        def read_age():
            return json.loads(get(f"{url.path}?{url.query}")[1])[trigger["valueLocation"]]

        assert read_age() == 0
        project.database.query(ENQUEUE)
        wait_until(lambda: read_age() > 0, "the job has waited")
        process.terminate()
