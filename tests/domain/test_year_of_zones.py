"""A full year of occurrences in twelve time zones, compared with the reference implementation."""

from datetime import UTC, datetime, timedelta
from itertools import takewhile
from zoneinfo import ZoneInfo

import pytest

from django_pgbroker.domain.schedules.recurrence import Recurrence
from tests.domain.reference_cron import ReferenceCron

pytestmark = pytest.mark.slow

YEARS = {
    "America/New_York": 2026,
    "Europe/London": 2026,
    "Europe/Dublin": 2026,
    "Australia/Lord_Howe": 2026,
    "Antarctica/Troll": 2026,
    "America/Sao_Paulo": 2018,
    "Pacific/Apia": 2011,
    "Africa/Casablanca": 2026,
    "Africa/Cairo": 2026,
    "America/Santiago": 2026,
    "Asia/Beirut": 2026,
    "UTC": 2026,
}
POLICIES = [("skip", "first"), ("next_valid", "second"), ("next_valid", "both")]


def simulate(recurrence: Recurrence, year: int) -> list[datetime]:
    """Return the occurrences that a scheduler would run in a year, advancing one at a time."""
    end = datetime(year + 1, 1, 1, tzinfo=UTC)
    start = datetime(year, 1, 1, tzinfo=UTC) - timedelta(microseconds=1)
    return list(takewhile(lambda each: each < end, recurrence.walk_from(start)))


def reference_occurrences(reference: ReferenceCron, year: int) -> list[datetime]:
    return reference.between(datetime(year, 1, 1, tzinfo=UTC), datetime(year + 1, 1, 1, tzinfo=UTC))


@pytest.mark.parametrize("zone", YEARS)
def test_an_hourly_schedule_runs_every_hour_of_real_time(zone):
    year = YEARS[zone]

    runs = simulate(Recurrence(cron="0 * * * *", zone=zone), year)

    assert runs == reference_occurrences(ReferenceCron("0 * * * *", zone), year)
    # On Lord Howe, two runs are 90 minutes apart in April and again in October, so the year has one fewer.
    assert len(runs) == (8759 if zone == "Australia/Lord_Howe" else 8760)


@pytest.mark.parametrize("zone", YEARS)
@pytest.mark.parametrize(("missing", "repeated"), POLICIES)
def test_nightly_schedule_matches_reference_under_each_policy(zone, missing, repeated):
    year = YEARS[zone]
    options = {"missing": missing, "repeated": repeated}

    runs = simulate(Recurrence(cron="15,45 0-3 * * *", zone=zone, **options), year)

    assert runs == reference_occurrences(ReferenceCron("15,45 0-3 * * *", zone, **options), year)


@pytest.mark.parametrize(
    ("zone", "expression", "missing", "repeated", "runs"),
    [
        ("America/New_York", "30 2 * * *", "skip", "first", 364),
        ("America/New_York", "30 2 * * *", "next_valid", "first", 365),
        ("America/New_York", "30 1 * * *", "skip", "first", 365),
        ("America/New_York", "30 1 * * *", "skip", "second", 365),
        ("America/New_York", "30 1 * * *", "skip", "both", 366),
        ("Australia/Lord_Howe", "15 2 * * *", "skip", "first", 364),
        ("Australia/Lord_Howe", "45 1 * * *", "skip", "both", 366),
        ("Antarctica/Troll", "30 1,2 * * *", "next_valid", "first", 2 * 365 - 1),
        ("America/Sao_Paulo", "0 0 * * *", "skip", "first", 364),
        ("America/Sao_Paulo", "0 0 * * *", "next_valid", "first", 365),
        ("Pacific/Apia", "0 12 * * *", "skip", "first", 364),
        ("Pacific/Apia", "0 12 * * *", "next_valid", "first", 365),
        ("Asia/Beirut", "30 0 * * *", "skip", "first", 364),
        ("UTC", "30 2 * * *", "skip", "both", 365),
    ],
)
def test_daily_schedule_has_expected_number_of_runs_per_year(zone, expression, missing, repeated, runs):
    year = YEARS[zone]
    recurrence = Recurrence(cron=expression, zone=zone, missing=missing, repeated=repeated)

    listed = recurrence.list_between(datetime(year - 1, 12, 30, tzinfo=UTC), datetime(year + 1, 1, 3, tzinfo=UTC))

    assert len([each for each in listed if each.astimezone(ZoneInfo(zone)).year == year]) == runs
