"""Start the processes of the project in ``fleet``, each with a login of its own."""

import json
import os
import shutil
from contextlib import ExitStack
from pathlib import Path

import pytest

from django_pgbroker.models import Worker
from django_pgbroker.models.clock import Clock
from tests.alerts.conftest import declare, gate, gateway, rows, site, start
from tests.compatibility.release import ROOT, Shop
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import database_of_this_run

__all__ = ["declare", "gate", "gateway", "rows", "site", "start"]


class Fleet:
    def __init__(self, rows, folder, cleanup):
        self.rows, self.folder, self._cleanup = rows, folder, cleanup
        self.package, self.settings, self.queues = ROOT, {}, "default,reports"
        self.processes, self.worker_ids, self._roles = {}, {}, {}
        shutil.copytree(Path(__file__).parent / "fleet", folder / "fleet")
        (folder / "mail").touch()

    def shop(self, name="web", code=1):
        if name not in self._roles:
            role = self._roles[name] = f"fleet_{os.getpid()}_{name}"
            self.rows.run(f"create role {role} superuser login password 'fleet'")
            self._cleanup.callback(self.rows.run, f"drop role {role}")
            self._cleanup.callback(self.rows.run, f"reassign owned by {role} to current_user")
        database = database_of_this_run() | {"USER": self._roles[name], "PASSWORD": "fleet"}
        environment = {
            "DJANGO_SETTINGS_MODULE": "fleet.settings", "DATABASE": json.dumps(database), "NAME": name,
            "CODE": str(code), "PGBROKER": json.dumps(self.settings), "C_FORCE_ROOT": "1",
        }  # fmt: skip
        return Shop(self.package, self.folder, environment, self._cleanup)

    def start(self, name, code=1):
        """Start or replace a worker. It is one of Celery's if its name starts with "c"."""
        if old := self.processes.get(name):
            old.terminate()
            old.wait(90)
        command = f"django pgbroker_worker --queues {self.queues} --concurrency 3 --child-processes 1"
        command += " --exclude-types *task,celery.*"
        command = f"celery -A fleet.celery worker -c 2 -n {name}@test" if name.startswith("c") else command
        new = Worker.objects.filter(pk__gt=max(self.worker_ids.values(), default=0), queues__has_key="default")
        self.processes[name] = self.shop(name, code).start(command)
        wait_until(new.exists, "the worker registers")
        self.worker_ids[name] = new.get().pk

    @property
    def elected(self):
        ids = set(Worker.objects.running().filter(maintains_until__gt=Clock()).values_list("pk", flat=True))
        return {name for name, worker_id in self.worker_ids.items() if worker_id in ids}

    def set_login(self, names, option):
        for name in names:
            self.rows.run(f"alter role {self._roles[name]} {option}")

    def break_mail(self, names):
        for name in names:
            (self.folder / f"no-mail-{name}").touch()

    @property
    def mail(self):
        return (self.folder / "mail").read_text()


@pytest.fixture
def fleet(rows, tmp_path):
    with ExitStack() as cleanup:
        yield Fleet(rows, tmp_path, cleanup)
