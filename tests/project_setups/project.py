"""Start the project's processes, and send requests to its site."""

import json
import os
import re
import signal
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection

from tests.maintenance.waiting import wait_until
from tests.pgbouncer.session_state import TRACKED
from tests.project_setups.sessions import read_session
from tests.worker_processes.processes import ManageProcess

SITE = "tests.project_setups.site"


def read_pool(bouncer):
    """Return the state of every server session. Each stays reserved until all have been read."""
    with ExitStack() as held:
        states = []
        for _ in range(bouncer.pool_size):
            client = held.enter_context(bouncer.connect())
            held.enter_context(client.transaction())
            states.append(read_session(client, TRACKED))
        return states


class Project:
    """The project in one setup.

    Attributes:
        databases: The ``DATABASES`` entry of the site ("operator") and of the workers ("worker").
        bouncer, pgpool: The pooler that they connect through, if any.
    """

    def __init__(self, setup, has_tenants, folder):
        self.setup, self.has_tenants, self.folder = setup, has_tenants, folder
        self.databases, self.bouncer, self.pgpool = {}, None, None
        self.processes, self.workers, self.site = [], [], None

    def start(self, command, database, program=("-m", "django")):
        environment = {
            "DJANGO_SETTINGS_MODULE": f"{SITE}.settings",
            "SCENARIO_SETUP": self.setup,
            "SCENARIO_CACHE": str(self.folder / "cache"),
            "C_FORCE_ROOT": "1",
        }
        process = ManageProcess(command, {"TENANCY": self.has_tenants}, database, environment, program=program)
        self.processes.append(process)
        return process

    def run(self, *command, database=None):
        """Run a management command, and return the lines of its output."""
        process = self.start(command, database or self.databases["operator"])
        assert process.wait() == 0, process.output
        return process.lines

    def start_site(self):
        self.site = site = self.start((), self.databases["operator"], program=("-m", SITE))
        wait_until(lambda: re.search(r"^port \d+", site.output, re.MULTILINE) or not site.is_alive, "the site starts")
        assert site.is_alive, site.output

    def start_workers(self):
        flags = "worker -P prefork -c 2 -l INFO --without-mingle --without-gossip"
        celery = self.start(flags.split(), self.databases["worker"], program=("-m", "celery", "-A", f"{SITE}.app"))
        self.workers = [celery, self.start(("pgbroker_worker", "--queues", "jobs"), self.databases["worker"])]
        for worker in self.workers:
            worker.wait_until_ready()

    def stop_workers(self):
        for worker in self.workers:
            worker.send(signal.SIGTERM)
        for worker in self.workers:
            assert worker.wait() == 0, worker.output

    def wait_until(self, is_reached, what):
        wait_until(lambda: is_reached() or not all(worker.is_alive for worker in self.workers), what, seconds=45)
        for worker in self.workers:
            assert worker.is_alive, worker.output

    def request(self, step, tenant="acme", **arguments):
        """Run a step of ``site/urls.py``. Without ``TENANCY``, the site ignores the tenant."""
        if self.pgpool:
            self.pgpool.wait_for_standby()
        port = int(re.search(r"^port (\d+)", self.site.output, re.MULTILINE)[1])
        with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as client:
            client.request("POST", f"/{step}?tenant={tenant}" if tenant else f"/{step}", json.dumps(arguments))
            response = client.getresponse()
            assert response.status == 200, f"The step {step} failed. See the site's log."
            return json.load(response)

    def close(self):
        for process in self.processes:
            if not process.has_closed_output:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
            process.kill()
            print(f"--- {process.process.args[1:]}\n{process.output}")  # noqa: T201 - shown by pytest where a test fails
