"""Test recomputing schedules' next run times at startup, in case the time zone database has changed."""

from datetime import UTC, datetime, timedelta

import pytest
from django.db import connection

from django_pgbroker.domain.schedules.spec import read_schedule
from django_pgbroker.maintenance import scheduler
from django_pgbroker.maintenance.scheduler import Replanner, Scheduler
from django_pgbroker.models import Schedule, Tenant
from django_pgbroker.store.gateway import Gateway

OPTIONS = {"job": "example.any", "cron": "0 7 * * *"}
RIGHT = datetime(2030, 1, 15, 12, tzinfo=UTC)  # 07:00 in New York
BEFORE = RIGHT - timedelta(hours=3)


@pytest.fixture
def schedules(broker_database: None, gateway: Gateway) -> list[Schedule]:
    """Create four schedules: outdated by a time zone change, correct, in UTC, and disabled."""
    tenant = Tenant.objects.get(name="default")
    made = []
    for name, zone, next_run_at, is_enabled in (
        ("moved", "America/New_York", RIGHT + timedelta(hours=1), True),
        ("right", "America/New_York", RIGHT, True),
        ("utc", "UTC", RIGHT, True),
        ("disabled", "America/New_York", RIGHT + timedelta(hours=1), False),
    ):
        definition = read_schedule({**OPTIONS, "tz": zone}).as_json()
        times = {"counts_from": BEFORE, "next_run_at": next_run_at, "wake_at": next_run_at}
        made.append(
            Schedule.objects.create(tenant=tenant, name=name, definition=definition, is_enabled=is_enabled, **times)
        )
    return made


def next_of(name: str) -> datetime | None:
    return Schedule.objects.get(name=name).next_run_at


def test_only_outdated_enabled_schedules_are_updated(schedules, gateway):
    tick_result = Replanner().process_page(gateway, 100)

    assert tick_result.moved == 1
    assert len(tick_result.reports) == 1
    assert next_of("moved") == RIGHT
    assert Schedule.objects.get(name="moved").wake_at == RIGHT
    assert next_of("right") == RIGHT
    assert next_of("utc") == RIGHT
    assert next_of("disabled") == RIGHT + timedelta(hours=1)


def test_pagination_covers_all_schedules_and_ends(schedules, gateway):
    pages = Replanner()
    moved = 0
    for _ in range(3):
        moved += pages.process_page(gateway, 1).moved

    assert pages.is_done
    assert moved == 1


def test_schedule_advanced_concurrently_is_not_overwritten(schedules, gateway, monkeypatch):
    read = scheduler.find_planned_schedules

    def read_and_go_on(*args):
        found = read(*args)
        Schedule.objects.filter(name="moved").update(counts_from=RIGHT, next_run_at=RIGHT + timedelta(days=1))
        return found

    monkeypatch.setattr(scheduler, "find_planned_schedules", read_and_go_on)

    assert Replanner().process_page(gateway, 100).moved == 0
    assert next_of("moved") == RIGHT + timedelta(days=1)


def test_scheduler_replans_on_its_first_tick(schedules, gateway):
    task = Scheduler()

    assert task.tick(gateway, 1000).has_more
    assert next_of("moved") == RIGHT
    assert not task.tick(gateway, 1000).has_more


def test_unreadable_definition_does_not_stop_replanning(schedules, gateway):
    with connection.cursor() as cursor:
        cursor.execute(
            "update pgbroker.schedule set definition = jsonb_set(definition, '{arguments}', %s::jsonb)"
            " where name = 'right'",
            [f'{{"x": {"9" * 5000}}}'],
        )

    assert Replanner().process_page(gateway, 100).moved == 1
    assert next_of("moved") == RIGHT
