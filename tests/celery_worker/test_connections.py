"""In the child processes of both workers, a task gets the network timeouts and a clean session."""

from contextlib import closing

import pytest

from tests.fault_injection.proxy import Proxy
from tests.worker_processes.processes import database_of_this_run

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.mark.parametrize("options", [{}, {"pool": True}], ids=["plain", "pool"])
@pytest.mark.parametrize("worker", ["celery", "pgbroker_worker"])
def test_the_connection_of_a_child(site, worker, options):
    with closing(Proxy(database_of_this_run())) as proxy:
        database = {**proxy.database, "OPTIONS": options}
        if worker == "celery":
            site.start(database=database)
        else:
            site.run(worker, "--child-processes", "1", program=("manage.py",), database=database)

        assert [site.call("use_session") for _ in range(2)] == ["15000"] * 2
