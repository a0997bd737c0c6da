"""Run real jobs, then move the clock and run maintenance."""

import threading

import pytest

from django_pgbroker import all_tenants
from django_pgbroker.maintenance.retention import RETENTION_TASKS
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.models import ArchivedJob
from django_pgbroker.operations.setup.installation import prepare_database
from django_pgbroker.store.retention import find_detached_partitions
from django_pgbroker.testing import freeze_clock, run_jobs
from tests.management.commands import run

EVERY_OUTCOME = ["completed", "cancelled", "expired", "dead"]
#: Everything that can be deleted is deleted after a day.
MIN_RETENTION = {"rules": [{"outcome": EVERY_OUTCOME, "days": 1}], "result_days": 1, "error_days": 1, "audit_days": 1}


def maintain(*tasks):
    return MaintenanceRunner("default", tasks or RETENTION_TASKS, threading.Event()).run_once()


def kept():
    with all_tenants():
        return set(ArchivedJob.objects.values_list("id", flat=True))


def apply_as_previewed():
    """Run ``pgbroker_retention``, check that its dry run was right, and return the counts before and after."""
    preview = run("pgbroker_retention", "--dry-run", "--json").json["records"]
    assert run("pgbroker_retention", "--json").json["records"] == preview
    return {kind: (each["before"]["rows"], each["after"]["rows"]) for kind, each in preview.items()}


class History:
    def __init__(self, clock, settings):
        self.clock, self._settings = clock, settings

    def configure(self, days=90, **options):
        self._settings.PGBROKER = {**self._settings.PGBROKER, "RETENTION_DAYS": days, "RETENTION": options}

    def set_quotas(self, tenants):
        self._settings.PGBROKER = {**self._settings.PGBROKER, "TENANTS": tenants}

    def age(self, days):
        """Run the jobs that are due, then let a little more than ``days`` pass."""
        with all_tenants():
            run_jobs(raise_errors=False)
        self.clock.advance(days=days, seconds=1)

    def kept_after(self, days):
        self.age(days)
        maintain()
        return kept()


@pytest.fixture
def history(shop, settings, rows):
    prepare_database("default")
    with freeze_clock() as clock:
        yield History(clock, settings)
    for name in find_detached_partitions(rows.gateway):
        rows.run(f"drop table pgbroker.{name}")
