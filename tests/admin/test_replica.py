"""READ_DATABASE. The replica is a second, read-only connection, so it lags behind the test's open transaction."""

from copy import deepcopy

import pytest
from django.db import connection, connections
from django.test.utils import CaptureQueriesContext

from django_pgbroker.conf import read_settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.models import Queue
from tests import factories
from tests.admin.pages import MODELS, detail_url, list_url, make_row

pytestmark = pytest.mark.django_db

DASHBOARD = "/admin/django_pgbroker/"


@pytest.fixture
def replica(operator, settings, monkeypatch):
    config = deepcopy(connection.settings_dict)
    config["OPTIONS"]["options"] = "-c default_transaction_read_only=on"
    monkeypatch.setitem(connections.settings, "replica", config)
    settings.PGBROKER = {"READ_DATABASE": "replica"}
    wrapper = connections["replica"]
    wrapper.connect()
    yield wrapper
    wrapper.close()
    del connections["replica"]
    del connections.settings["replica"]


def test_details_actions_and_the_page_after_an_action_use_the_primary(operator, replica):
    queue = factories.QueueFactory(name="not-replicated")
    assert queue.name not in operator.get(DASHBOARD).text
    assert queue.name in operator.get(detail_url("queue", queue.pk)).text
    operator.post(f"{list_url('queue')}{queue.pk}/pause/", {"confirmed": "1", "reason": "deploy"})
    assert Queue.objects.get().is_paused
    assert operator.get(list_url("queue")).context["cl"].result_list == [queue]
    assert queue.name not in operator.get(list_url("queue")).text


def test_a_bulk_action_finds_jobs_that_the_replica_lacks(operator, replica):
    job = factories.JobFactory()
    data = {"action": "cancel", "_selected_action": [job.pk], "confirmed": "1", "reason": "test"}
    operator.post(list_url("job"), data)
    assert not type(job).objects.exists()


@pytest.mark.parametrize("url", [DASHBOARD, f"{DASHBOARD}job/"])
def test_a_failed_replica_falls_back_to_the_primary(operator, replica, url, caplog):
    factories.JobFactory(queue__name="not-replicated")
    replica.connection.close()
    assert "not-replicated" in operator.get(url).text
    assert "admin.replica_failed" in [getattr(record, "event", None) for record in caplog.records]


@pytest.mark.django_db(transaction=True)
def test_the_dashboard_lists_and_searches_read_nothing_from_the_primary(broker_database, operator, replica):
    for model in MODELS:
        make_row(model)
    factories.JobFactory(running=True)
    for url in (DASHBOARD, *map(list_url, MODELS), f"{list_url('job')}?q=order_id%3D7", f"{list_url('job')}?q=receipt"):
        with CaptureQueriesContext(connection) as queries:
            assert operator.get(url).status_code == 200
        assert [each["sql"] for each in queries if "pgbroker" in each["sql"]] == [], url


def test_an_unknown_alias_is_refused():
    with pytest.raises(ConfigurationError, match="READ_DATABASE.*'replica'"):
        read_settings({"READ_DATABASE": "replika"}, ["default", "replica"])
