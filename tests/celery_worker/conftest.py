"""Run ``celery worker`` for the project in ``site``. The test's own app only sends tasks by name."""

import pytest
from django.db import connection

from django_pgbroker.runtime.db.notifier import close_notifier
from tests.celery_broker.conftest import app, echo
from tests.celery_worker.workers import Site, disconnect_relay
from tests.dev_environment.clones import Clone
from tests.worker_processes.processes import ManageProcess, database_of_this_run

__all__ = ["app", "echo"]


@pytest.fixture
def site(app, tmp_path):
    site = Site(app, tmp_path)
    yield site
    site.close()


@pytest.fixture
def server(app, tmp_path):
    """A separate PostgreSQL server that the test can stop. This process and the workers use it as their database."""
    clone = Clone(tmp_path / "server")
    database = {"NAME": "pgbroker", "USER": "postgres", "PASSWORD": "", "HOST": str(clone.place.sockets), "PORT": 5432}

    def disconnect():
        assert close_notifier(60)
        disconnect_relay()
        connection.close()

    disconnect()
    try:
        clone.attach()
        with pytest.MonkeyPatch.context() as patch:
            for name, value in database.items():
                patch.setitem(connection.settings_dict, name, value)
            migrate = ManageProcess(("migrate", "--verbosity", "0"), {}, database_of_this_run())
            assert migrate.wait() == 0, migrate.output
            yield clone
            disconnect()
    finally:
        clone.remove()
