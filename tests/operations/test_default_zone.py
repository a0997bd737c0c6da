"""The default time zone of schedules that don't set ``tz``."""

import pytest

from django_pgbroker import InvalidSchedule, create_schedule, cron, sync_schedules
from django_pgbroker.domain.schedules.spec import read_stored
from django_pgbroker.models import Schedule
from tests.messages import mentioning


@pytest.mark.parametrize(("setting", "zone"), [("Asia/Tokyo", "Asia/Tokyo"), ("Etc/UTC", "UTC")])
def test_cron_uses_the_time_zone_setting(settings, setting, zone):
    settings.TIME_ZONE = setting
    assert cron("0 7 * * *").declare("a").spec == cron("0 7 * * *", tz=zone).declare("a").spec


def test_an_unusable_setting_asks_for_tz(settings):
    settings.TIME_ZONE = "Etc/GMT+5"
    with pytest.raises(InvalidSchedule, match=mentioning("TIME_ZONE", "Etc/GMT+5", "tz=")):
        cron("0 7 * * *")
    assert cron("0 7 * * *", tz="UTC").declare("a").spec.recurrence.zone == "UTC"


def test_definitions_store_their_default_zone(broker_database, settings):
    settings.TIME_ZONE = "Asia/Tokyo"
    daily = {"job": "tests.forget", "cron": "@daily"}
    settings.PGBROKER = {"SCHEDULES": {"declared": daily}}
    sync_schedules()
    create_schedule("created", daily, actor="ada")
    create_schedule("interval", {"job": "tests.forget", "every": 60}, actor="ada")

    zones = [Schedule.objects.get(name=name).definition["tz"] for name in ("declared", "created", "interval")]
    assert zones == ["Asia/Tokyo", "Asia/Tokyo", "UTC"]


def test_a_stored_definition_never_depends_on_the_setting():
    with pytest.raises(InvalidSchedule, match="tz"):
        read_stored('{"job": "a", "cron": "@daily"}')
