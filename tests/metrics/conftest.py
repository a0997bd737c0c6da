import pytest

from django_pgbroker.metrics.exporter import Exporter
from tests.store.conftest import gateway, job_rows, move_clock, other_gateway, rows
from tests.worker.handlers import declare
from tests.worker_processes.conftest import start, tracker
from tests.worker_processes.processes import ManageProcess, database_of_this_run

__all__ = ["declare", "gateway", "job_rows", "move_clock", "other_gateway", "rows", "start", "tracker"]


@pytest.fixture
def exporters(broker_database):
    """The exporters of four health ports."""
    created = [Exporter("default", elects=True) for _ in range(4)]
    yield created
    for each in created:
        each.close()


@pytest.fixture
def manage(broker_database):
    started = []

    def start(*arguments):
        started.append(ManageProcess(arguments, {}, database_of_this_run()))
        return started[-1]

    yield start
    for each in started:
        each.kill()
