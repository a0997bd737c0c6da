"""Start and observe Celery's workers."""

import json
import os
import signal
from contextlib import suppress
from pathlib import Path

from django_pgbroker.contrib.celery.relay import get_relay
from django_pgbroker.models import Worker
from tests.celery_broker.helpers import job_of
from tests.celery_broker.results import make_results_url
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import ManageProcess, database_of_this_run

WAIT = {"timeout": 60, "interval": 0.02}


def final_state(result):
    wait_until(lambda: job_of(result).status().is_finished, "the job finishes")
    return job_of(result).status()


def sidecar_of(worker):
    return Worker.objects.running().filter(name=worker.node).latest("id").process_id


def disconnect_relay():
    """Close this process's connection for control commands, so that the next command uses the current settings."""
    relay = get_relay()

    def is_disconnected():
        if not relay._connection:
            return True
        relay._close_at = 0.0
        relay._calls.put(None)
        return False

    wait_until(is_disconnected, "the relay disconnects")


def processes_of(worker):
    """Return the IDs of the live processes in a worker's session, which includes orphans."""
    found = set()
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            state, _, _, session, *_ = path.read_bytes().rpartition(b")")[2].split()
            if int(session) == worker.pid and state != b"Z":
                found.add(int(path.parent.name))
    return found


class Site:
    def __init__(self, app, folder):
        self.app, self.folder, self.workers = app, folder, []
        (folder / "records").touch()
        app.conf.result_backend = make_results_url(folder)

    def run(
        self, *arguments, program=("-m", "celery", "-A", "tests.celery_worker.site.app"), database=None, **settings
    ):
        """Start a process. Settings other than ``CELERY_*`` and ``DATABASES`` go into ``PGBROKER``."""
        celery = {name: settings.pop(name) for name in list(settings) if name.startswith(("CELERY_", "DATABASES"))}
        settings |= settings.pop("PGBROKER", {})
        celery |= {"CELERY_RESULT_BACKEND": self.app.conf.result_backend, "CELERY_FOLDER": str(self.folder)}
        environment = {"DJANGO_SETTINGS_MODULE": "tests.celery_worker.settings", "SCENARIO_CELERY": json.dumps(celery)}
        environment["C_FORCE_ROOT"] = "1"
        process = ManageProcess(arguments, settings, database or database_of_this_run(), environment, program=program)
        self.workers.append(process)
        return process

    def start(self, flags="-c 1", **options):
        """Start ``celery worker``, and wait until it is ready."""
        node = f"w{len(self.workers)}@test"
        worker = self.run("worker", "-l", "INFO", "-n", node, *flags.split(), **options)
        worker.node = node
        wait_until(lambda: worker.has_logged(f"{node} ready.") or not worker.is_alive, "the worker starts")
        assert worker.is_alive, worker.output
        return worker

    def close(self):
        for worker in self.workers:
            with suppress(ProcessLookupError):
                os.killpg(worker.pid, signal.SIGKILL)
            worker.kill()
            print(worker.output)  # noqa: T201 - shown by pytest where a test fails

    def send(self, name, *args, **options):
        return self.app.send_task(name, args, **options)

    def call(self, name, *args, **options):
        return self.send(name, *args, **options).get(**WAIT)

    def begin(self, name, task="wait", **options):
        """Send a task that runs until ``finish()``, and wait until it has started."""
        result = self.send(task, name, **options)
        self.wait_for(name)
        return result

    def wait_until_listed(self, worker, state, count):
        """Wait until the main process lists tasks as "reserved" or "active". A child can be ahead of it."""
        read = getattr(self.app.control.inspect([worker.node], timeout=60), state)
        wait_until(lambda: len(read()[worker.node]) == count, f"{count} tasks are {state}")

    def finish(self, name):
        (self.folder / name).touch()

    @property
    def records(self):
        return (self.folder / "records").read_text().splitlines()

    def wait_for(self, record, times=1):
        wait_until(lambda: self.records.count(record) >= times, f"{record} is recorded")
