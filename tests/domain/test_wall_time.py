"""Finding a time zone's clock changes, and resolving missing and repeated local times."""

from datetime import UTC, datetime, timedelta
from itertools import islice
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from django_pgbroker.domain.schedules.time_zones import list_zones
from django_pgbroker.domain.schedules.wall_time import (
    MissingTime,
    RepeatedTime,
    find_period,
    list_changes,
    periods_back_from,
    periods_from,
    resolve,
)
from tests.domain.cron_expressions import ZONES, zones_and_instants
from tests.domain.reference_cron import ReferenceCron


def at(text: str) -> datetime:
    return datetime.fromisoformat(text)


def hours(number: float) -> timedelta:
    return timedelta(hours=number)


@pytest.mark.parametrize(
    ("zone", "year", "expected"),
    [
        ("America/New_York", 2026, [("2026-03-08T07:00Z", -5, -4), ("2026-11-01T06:00Z", -4, -5)]),
        ("Australia/Lord_Howe", 2026, [("2026-04-04T15:00Z", 11, 10.5), ("2026-10-03T15:30Z", 10.5, 11)]),
        ("Antarctica/Troll", 2026, [("2026-03-29T01:00Z", 0, 2), ("2026-10-25T01:00Z", 2, 0)]),
        ("Pacific/Apia", 2011,
         [("2011-04-02T14:00Z", -10, -11), ("2011-09-24T14:00Z", -11, -10), ("2011-12-30T10:00Z", -10, 14)]),
        ("UTC", 2026, [("2026-07-01T00:00Z", 0, 0)]),
        ("Africa/Johannesburg", 2026, [("2026-07-01T00:00Z", 2, 2)]),
    ],
)  # fmt: skip
def test_clock_changes_are_exact_and_year_without_any_has_placeholder(zone, year, expected):
    assert list(list_changes(zone, year)) == [
        (at(when), hours(before), hours(after)) for when, before, after in expected
    ]


def test_a_change_at_the_turn_of_a_year_is_found_once():
    # Bangladesh ended its only period of daylight saving time at the end of 2009.
    changes = [change for year in (2008, 2009, 2010) for change in list_changes("Asia/Dhaka", year)]

    assert [change.at for change in changes if change.before != change.after] == [
        at("2009-06-19T17:00Z"), at("2009-12-31T17:00Z"),
    ]  # fmt: skip


@settings(max_examples=80, deadline=None)
@given(zone=st.sampled_from(sorted(list_zones())), year=st.integers(1975, 2060), share=st.floats(0, 1))
def test_stretch_offsets_match_zoneinfo_in_every_zone(zone, year, share):
    stretches = list(islice(periods_from(zone, datetime(year, 1, 1, tzinfo=UTC)), 4))

    for stretch in stretches:
        inside = stretch.start + (stretch.end - stretch.start - timedelta(seconds=1)) * share
        assert inside.astimezone(ZoneInfo(zone)).utcoffset() == stretch.offset
        assert (stretch.end).astimezone(ZoneInfo(zone)).utcoffset() == stretch.after
    backward = list(islice(periods_back_from(zone, stretches[-1].end), 4))
    assert backward[::-1] == stretches


@settings(max_examples=80, deadline=None)
@given(place=zones_and_instants())
def test_find_stretch_returns_stretch_containing_the_time(place):
    zone, instant = place
    stretch = find_period(zone, instant)

    assert stretch.start <= instant < stretch.end
    assert stretch.offset == instant.astimezone(ZoneInfo(zone)).utcoffset()


@pytest.mark.parametrize(
    ("wall", "zone", "missing", "repeated", "expected"),
    [
        ("2026-06-01T12:00", "America/New_York", "skip", "first", ["2026-06-01T16:00Z"]),
        ("2026-03-08T02:30", "America/New_York", "skip", "first", []),
        ("2026-03-08T02:30", "America/New_York", "next_valid", "first", ["2026-03-08T07:00Z"]),
        ("2026-03-08T03:00", "America/New_York", "next_valid", "first", ["2026-03-08T07:00Z"]),
        ("2026-11-01T01:30", "America/New_York", "skip", "first", ["2026-11-01T05:30Z"]),
        ("2026-11-01T01:30", "America/New_York", "skip", "second", ["2026-11-01T06:30Z"]),
        ("2026-11-01T01:30", "America/New_York", "skip", "both", ["2026-11-01T05:30Z", "2026-11-01T06:30Z"]),
        ("2026-11-01T02:00", "America/New_York", "skip", "both", ["2026-11-01T07:00Z"]),
        ("2011-12-30T12:00", "Pacific/Apia", "next_valid", "first", ["2011-12-30T10:00Z"]),
        ("2011-12-30T12:00", "Pacific/Apia", "skip", "first", []),
        ("2026-04-05T01:45", "Australia/Lord_Howe", "skip", "both", ["2026-04-04T14:45Z", "2026-04-04T15:15Z"]),
    ],
)
def test_local_time_is_resolved_according_to_policies(wall, zone, missing, repeated, expected):
    found = resolve(datetime.fromisoformat(wall), zone, MissingTime(missing), RepeatedTime(repeated))

    assert list(found) == [at(each) for each in expected]


@settings(max_examples=100, deadline=None)
@given(
    place=zones_and_instants(), missing=st.sampled_from(MissingTime), repeated=st.sampled_from(RepeatedTime),
)  # fmt: skip
def test_resolved_local_time_matches_reference_implementation(place, missing, repeated):
    zone, instant = place
    wall = instant.replace(tzinfo=None, microsecond=0)
    reference = ReferenceCron("0 0 1 1 *", zone, missing.value, repeated.value)

    assert list(resolve(wall, zone, missing, repeated)) == sorted(reference.resolve_local_time(wall))


def test_the_zones_of_the_property_tests_exist():
    assert set(ZONES) <= list_zones()
