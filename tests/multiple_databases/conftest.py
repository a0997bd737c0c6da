"""A second database with the alias ``jobs``, which stores the queue ``reports``."""

import pytest
from django.db import connection, connections

from django_pgbroker.operations.setup.installation import prepare_database
from django_pgbroker.runtime.db.notifier import close_notifier
from tests.fixtures.database import EMPTY_BROKER, run_on_server
from tests.maintenance.connections import rows
from tests.worker.handlers import declare, gate
from tests.worker.timing import tolerate_late_heartbeats
from tests.worker.workers import QUICK, run_until_empty, start

__all__ = ["declare", "gate", "rows", "run_until_empty", "start", "tolerate_late_heartbeats"]

MAPPED = {**QUICK, "QUEUE_DATABASES": {"reports": "jobs"}}


@pytest.fixture(scope="module")
def jobs_database_name(django_db_setup, template_database, django_db_blocker):
    name = f"{connection.settings_dict['NAME']}_jobs"
    with django_db_blocker.unblock():
        run_on_server(f'create database "{name}" template "{template_database}" strategy file_copy')
    yield name
    with django_db_blocker.unblock():
        run_on_server(f'drop database "{name}" with (force)')


@pytest.fixture(autouse=True)
def primaries(jobs_database_name, broker_database, settings, django_db_blocker):
    connections.settings["jobs"] = {**connection.settings_dict, "NAME": jobs_database_name}
    settings.PGBROKER = MAPPED
    # Django's test case would refuse connections to an alias that it doesn't know.
    with django_db_blocker.unblock():
        with connections["jobs"].cursor() as cursor:
            cursor.execute(EMPTY_BROKER)
        prepare_database("default")
        prepare_database("jobs")
        yield
        assert close_notifier(60)
    connections["jobs"].close()
    del connections["jobs"], connections.settings["jobs"]
