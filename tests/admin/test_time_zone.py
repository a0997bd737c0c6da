"""Every page shows times in Django's current time zone, and names it."""

import re
from datetime import UTC, datetime
from typing import Any

import pytest
from django.test import Client
from django.utils import timezone

from tests import factories
from tests.admin.pages import MODELS, detail_url, list_url, make_row, url_of
from tests.admin.schedules import make, text_of

pytestmark = [pytest.mark.django_db, pytest.mark.usefixtures("receipts")]

NOON = datetime(2026, 3, 4, 12, tzinfo=UTC)


@pytest.fixture
def in_india(settings: Any) -> None:
    settings.TIME_ZONE = "Asia/Kolkata"


@pytest.mark.usefixtures("in_india")
def test_no_page_shows_a_time_in_utc(operator: Client):
    for model in MODELS:
        own_zone = {"CET"} if model == "schedule" else set()
        pages = text_of(operator, url_of(model, make_row(model))) + text_of(operator, list_url(model))
        assert set(re.findall(r"\d\d:\d\d ([A-Z]{3})\b", pages)) <= {"IST", *own_zone}, model


@pytest.mark.parametrize("source", ["setting", "without USE_TZ", "activated"])
def test_job_page_log_and_occurrences_use_the_current_time_zone(operator: Client, settings: Any, source: str):
    job = factories.JobFactory(created_at=NOON, attempt=1)
    factories.JobLogFactory(job_id=job.pk, logged_at=NOON.replace(minute=1))
    run = factories.ScheduleRunFactory(schedule=make(), scheduled_for=NOON)
    if source != "activated":
        settings.TIME_ZONE, settings.USE_TZ = "Asia/Kolkata", source == "setting"

    with timezone.override("Asia/Kolkata" if source == "activated" else None):
        job_page = text_of(operator, detail_url("job", job.pk))
        pages = [text_of(operator, url) for url in (list_url("schedulerun"), detail_url("schedulerun", run.pk))]

    assert 'datetime="2026-03-04T12:00:00Z" title="2026-03-04 17:30:00 IST"' in job_page
    assert ">17:31:00.000 IST</time>" in job_page
    assert all("2026-03-04 17:30:00 IST" in page for page in pages)
    assert not any("UTC" in page for page in (job_page, *pages))


@pytest.mark.usefixtures("in_india")
def test_a_schedule_adds_its_own_time_zone_only_where_it_differs(operator: Client):
    at_home, abroad = make("home", tz="Asia/Kolkata"), make("abroad", tz="Asia/Tokyo")
    once = make("once", cron=None, at=datetime(2090, 1, 1, tzinfo=UTC), tz="Asia/Kolkata")

    def times_on(url: str) -> set[str]:
        return set(re.findall(r"\d (\d\d:\d\d [A-Z]{3})\b", text_of(operator, url)))

    assert times_on(detail_url("schedule", at_home.pk)) == {"07:00 IST"}
    assert times_on(detail_url("schedule", abroad.pk)) == {"03:30 IST", "07:00 JST"}
    assert times_on(list_url("schedule")) == {"07:00 IST", "03:30 IST", "07:00 JST", "05:30 IST"}
    assert "2090-01-01 05:30:00 IST" in text_of(operator, detail_url("schedule", once.pk))


def test_a_time_that_the_current_time_zone_cannot_show_stays_in_utc(operator: Client, settings: Any):
    settings.TIME_ZONE = "America/New_York"
    job = factories.JobFactory(created_at=datetime(1, 1, 1, tzinfo=UTC))
    assert "1-01-01 00:00:00 UTC" in text_of(operator, detail_url("job", job.pk))
