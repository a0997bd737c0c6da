"""A new release of the zone database moves the next instants of schedules, once, when a process begins."""

from datetime import UTC, datetime, timedelta

import pytest
from django.db import connection

from django_pgbroker.domain.schedules.schedule_spec import read_schedule
from django_pgbroker.maintenance import replanning
from django_pgbroker.maintenance.replanning import Replanning
from django_pgbroker.maintenance.scheduler import Scheduler
from django_pgbroker.models import Schedule, Tenant
from django_pgbroker.store.gateway import Gateway

WORDS = {"job": "example.any", "cron": "0 7 * * *"}
RIGHT = datetime(2030, 1, 15, 12, tzinfo=UTC)  # 07:00 in New York
BEFORE = RIGHT - timedelta(hours=3)


@pytest.fixture
def schedules(broker_database: None, gateway: Gateway) -> list[Schedule]:
    """One whose instant was worked out by rules that are no more, one that is right, one in UTC, one disabled."""
    tenant = Tenant.objects.get(name="default")
    made = []
    for name, zone, next_run_at, is_enabled in (
        ("moved", "America/New_York", RIGHT + timedelta(hours=1), True),
        ("right", "America/New_York", RIGHT, True),
        ("utc", "UTC", RIGHT, True),
        ("disabled", "America/New_York", RIGHT + timedelta(hours=1), False),
    ):
        definition = read_schedule({**WORDS, "tz": zone}).as_json()
        times = {"counts_from": BEFORE, "next_run_at": next_run_at, "wake_at": next_run_at}
        made.append(
            Schedule.objects.create(tenant=tenant, name=name, definition=definition, is_enabled=is_enabled, **times)
        )
    return made


def next_of(name: str) -> datetime | None:
    return Schedule.objects.get(name=name).next_run_at


def test_what_the_rules_have_moved_gets_its_instant_and_all_else_stays(schedules, gateway):
    swept = Replanning().take_page(gateway, 100)

    assert swept.moved == 1
    assert len(swept.reports) == 1
    assert next_of("moved") == RIGHT
    assert Schedule.objects.get(name="moved").wake_at == RIGHT
    assert next_of("right") == RIGHT
    assert next_of("utc") == RIGHT
    assert next_of("disabled") == RIGHT + timedelta(hours=1)


def test_pages_go_through_all_and_end(schedules, gateway):
    pages = Replanning()
    moved = 0
    for _ in range(3):
        moved += pages.take_page(gateway, 1).moved

    assert pages.is_done
    assert moved == 1


def test_a_schedule_that_has_gone_on_since_it_was_read_is_left_alone(schedules, gateway, monkeypatch):
    read = replanning.find_planned_schedules

    def read_and_go_on(*args):
        found = read(*args)
        Schedule.objects.filter(name="moved").update(counts_from=RIGHT, next_run_at=RIGHT + timedelta(days=1))
        return found

    monkeypatch.setattr(replanning, "find_planned_schedules", read_and_go_on)

    assert Replanning().take_page(gateway, 100).moved == 0
    assert next_of("moved") == RIGHT + timedelta(days=1)


def test_the_scheduler_does_it_before_its_first_look(schedules, gateway):
    duty = Scheduler()

    assert duty.tick(gateway, 1000).has_more
    assert next_of("moved") == RIGHT
    assert not duty.tick(gateway, 1000).has_more


def test_a_definition_that_no_python_can_read_stops_nothing(schedules, gateway):
    with connection.cursor() as cursor:
        cursor.execute(
            "update pgbroker.schedule set definition = jsonb_set(definition, '{arguments}', %s::jsonb)"
            " where name = 'right'",
            [f'{{"x": {"9" * 5000}}}'],
        )

    assert Replanning().take_page(gateway, 100).moved == 1
    assert next_of("moved") == RIGHT
