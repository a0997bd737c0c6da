"""Run the scheduler for a year in twelve time zones with a jumping clock. Each occurrence is created once.

The expected times come from the tests' cron walker, which shares no code with the package.
"""

from collections import Counter
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from random import Random
from zoneinfo import ZoneInfo

import pytest

from tests.domain.reference_cron import ReferenceCron
from tests.domain.test_year_of_zones import YEARS

pytestmark = pytest.mark.slow

HOUR = timedelta(hours=1)
DAY = timedelta(days=1)
MICROSECOND = timedelta(microseconds=1)
MADE, MISSED, SKIPPED = range(3)
DUE, MISFIRE = range(2)

#: The longest gap between ticks. A schedule with the maximum grace period misses nothing in this time.
MAX_OUTAGE = 20 * DAY

#: Expression, missing, repeated.
EXPRESSIONS = [
    ("30 2 * * *", "next_valid", "first"),
    ("30 2 * * *", "skip", "first"),
    ("15 0-3 * * *", "next_valid", "both"),
    ("30 1 * * *", "skip", "second"),
    ("0 * * * *", "next_valid", "first"),
    ("*/15 0-3 * * sat,sun,mon,thu,fri", "skip", "both"),
    ("0 0 * * *", "next_valid", "first"),
    ("0 7 * * mon-fri", "next_valid", "first"),
    ("0 0 L * *", "next_valid", "first"),
    ("45 23 1,15W * *", "next_valid", "first"),
    ("5 */6 * * L5", "next_valid", "first"),
]

#: These are also tested with each misfire policy. The other schedules have enough grace never to misfire.
MISFIRING = ("15 0-3 * * *", "0 * * * *")


def find_offset_changes(zone, year):
    """Return the times at which the zone's UTC offset changes, or a day in spring if it never does."""
    tz = ZoneInfo(zone)
    hours = [datetime(year, 1, 1, tzinfo=UTC) + number * HOUR for number in range(366 * 24)]
    found = [
        after
        for before, after in pairwise(hours)
        if before.astimezone(tz).utcoffset() != after.astimezone(tz).utcoffset() and after.year == year
    ]
    return found or [datetime(year, 3, 29, 1, tzinfo=UTC)]


def steps(draw, first, last, max_outage):
    """Yield irregular tick times: mostly close together, sometimes hours apart, and occasionally after an outage."""
    now = first
    while now < last - MICROSECOND:
        kind = draw.random()
        if kind < 0.6:
            now += timedelta(seconds=draw.randint(1, 7200))
        elif kind < 0.97:
            now += draw.randint(2, 30) * HOUR
        else:
            now += min(DAY * draw.uniform(1, 20), max_outage)
        now = min(now, last - MICROSECOND)
        yield now


def simulate(schedules, zone, first, last, max_outage):
    draw = Random(f"{zone} {first}")
    schedules.set_clock(first)
    exact = {
        schedules.add(
            f"{first} {number}", cron=text, tz=zone, missing=missing, repeated=repeated, grace=31 * 86400
        ): ReferenceCron(text, zone, missing, repeated)
        for number, (text, missing, repeated) in enumerate(EXPRESSIONS)
    }
    misfiring = {
        schedules.add(f"{first} {policy} {text}", cron=text, tz=zone, misfire=policy, grace=3600): (
            policy, ReferenceCron(text, zone),
        )
        for policy in ("skip", "run_once", "catch_up")
        for text in MISFIRING
    }  # fmt: skip
    for now in steps(draw, first, last, max_outage):
        schedules.set_clock(now)
        schedules.tick_until_done()
    for schedule, walker in exact.items():
        expected = walker.between(first, last)
        runs = schedules.runs(schedule)
        assert [run.scheduled_for for run in runs] == expected, (zone, walker.text)
        assert {(run.state, run.cause) for run in runs} <= {(MADE, DUE)}
        assert schedules.state(schedule, "made_count", "missed_count", "conflict_count") == (len(expected), 0, 0)
    for schedule, (policy, walker) in misfiring.items():
        check_accounts(schedules, schedule, policy, walker.between(first, last))
    assert schedules.rows.one("select count(*) from pgbroker.job") == schedules.rows.one(
        "select sum(made_count) from pgbroker.schedule"
    )


def check_accounts(schedules, schedule, policy, expected):
    """Check that only due occurrences ran, and that exactly the others were recorded as missed."""
    runs = schedules.runs(schedule)
    made = [run.scheduled_for for run in runs if run.state == MADE]
    assert set(made) <= set(expected)
    assert len(made) == len(set(made))
    kinds = Counter((run.state, run.cause) for run in runs)
    missed = schedules.state(schedule, "missed_count")
    if policy == "run_once":
        # A misfire run is included in the missed count that it records.
        assert kinds[MADE, DUE] + missed == len(expected)
        assert kinds[MISSED, MISFIRE] == 0
    else:
        assert len(made) + missed == len(expected)
        assert policy != "skip" or kinds[MADE, MISFIRE] == 0
    missed_ranges = [run.details["missed"] for run in runs if run.details]
    assert sum(each["count"] for each in missed_ranges) == missed
    for each in missed_ranges:
        first, last = (datetime.fromisoformat(each[name]) for name in ("first", "last"))
        assert each["count"] == sum(first <= instant <= last for instant in expected)


@pytest.mark.parametrize("zone", ["America/New_York", "Australia/Lord_Howe", "Pacific/Apia"])
def test_every_occurrence_is_created_once_around_offset_changes(schedules, zone):
    for night in find_offset_changes(zone, YEARS[zone]):
        schedules.rows.run("delete from pgbroker.schedule")
        schedules.rows.run("delete from pgbroker.schedule_run")
        schedules.rows.run("delete from pgbroker.job")
        simulate(schedules, zone, night - 9.4 * DAY, night + 12.3 * DAY, max_outage=3 * DAY)


@pytest.mark.drill
@pytest.mark.parametrize("zone", YEARS)
def test_every_occurrence_is_created_once_over_a_year(schedules, zone):
    first = datetime(YEARS[zone], 1, 1, tzinfo=UTC)
    simulate(schedules, zone, first, first + 365 * DAY, max_outage=MAX_OUTAGE)
