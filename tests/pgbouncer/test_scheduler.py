"""Test the scheduler behind PgBouncer."""

from datetime import timedelta

import pytest

from django_pgbroker import create_schedule
from django_pgbroker.models import Job, Schedule, ScheduleRun
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.maintenance import find_work
from tests.fixtures.schedules import JOB, NOON, begin_scheduler
from tests.pgbouncer.session_state import CLEAN, read_session_states

pytestmark = pytest.mark.slow

MINUTELY = {"job": JOB, "cron": "* * * * *", "tz": "Europe/Berlin"}
GROUP = {"run_group": {"jobs": {"a": {"job": JOB}, "b": {"job": JOB, "depends_on": "a"}}}, "overlap": "queue_behind"}


@pytest.fixture
def bouncer(start_bouncer):
    """A pool of one server connection, so that each client inherits the previous client's state."""
    return start_bouncer(1)


@pytest.fixture
def gateway(behind_pooler):
    opened = open_gateway("default", "test")
    yield opened
    opened.connection.close()


def test_occurrences_are_created_once_and_leave_no_session_state(schedules, gateway, bouncer):
    schedules.set_clock(NOON)
    create_schedule("plain", MINUTELY, actor="olga")
    create_schedule("group", {**GROUP, "cron": "* * * * *", "tz": "UTC"}, actor="olga")
    scheduler = begin_scheduler(gateway)
    assert scheduler.tick(gateway, 100).moved == 0
    assert "scheduler" in find_work(gateway, 60).tasks

    for minute in (1, 2):
        schedules.set_clock(NOON + timedelta(minutes=minute))
        assert scheduler.tick(gateway, 100).moved == 2
        assert scheduler.tick(gateway, 100).moved == 0

    assert Job.objects.count() == 2 + 2 * 2
    assert ScheduleRun.objects.count() == 4
    assert set(Schedule.objects.values_list("failed_count", flat=True)) == {0}
    assert list(read_session_states(bouncer).values()) == [CLEAN]
