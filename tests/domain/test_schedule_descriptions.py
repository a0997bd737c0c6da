"""Plain English descriptions of a schedule's timing, target and policies."""

from datetime import UTC, datetime, timedelta

import pytest

from django_pgbroker.domain.schedules.descriptions import (
    describe_duration,
    describe_misfire,
    describe_policies,
    describe_target,
    describe_timing,
)
from django_pgbroker.domain.schedules.spec import read_schedule
from tests.messages import mentions, numbers_in

HOUR = timedelta(hours=1)
NOON = datetime(2026, 11, 30, 12, tzinfo=UTC)
CRON = {"cron": "0 7 * * mon-fri", "tz": "Europe/Berlin"}


def spec(**options):
    return read_schedule({**({} if "run_group" in options else {"job": "shop.report"}), "tz": "UTC", **options})


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        (CRON, "At 07:00 on Monday to Friday, in Europe/Berlin"),
        ({"cron": "@hourly"}, "At minute 0 of every hour, in UTC"),
        ({"every": 6 * HOUR}, "Every 6 h"),
        ({"every": 6 * HOUR, "anchor": NOON}, "Every 6 h, counted from 2026-11-30 12:00:00 UTC"),
        ({"every": 6 * HOUR, "start": "2026-11-30T13:00+01:00"}, "Every 6 h, counted from 2026-11-30 12:00:00 UTC"),
        ({"at": "2026-12-24T18:00+01:00", "tz": "Europe/Berlin"}, "Once, at 2026-12-24 17:00:00 UTC"),
    ],
)
def test_timing_is_described_in_one_sentence(options, expected):
    assert describe_timing(spec(**options).recurrence) == expected


@pytest.mark.parametrize(
    ("span", "expected"),
    [
        (timedelta(seconds=1), "1 s"),
        (timedelta(seconds=90), "1 min 30 s"),
        (36 * HOUR, "1 d 12 h"),
        (timedelta(days=3660), "3,660 d"),
        (timedelta(days=1, seconds=1), "1 d 1 s"),
    ],
)
def test_duration_is_described_exactly(span, expected):
    assert describe_duration(span) == expected


def test_target_is_described_as_job_type_or_run_group():
    jobs = {"a": {"job": "shop.load"}, "b": {"job": "shop.send", "depends_on": ["a"]}}
    assert describe_target(spec(**CRON)) == "shop.report"
    assert numbers_in(describe_target(spec(**CRON, run_group={"jobs": jobs}))) == [2]
    assert mentions(describe_target(spec(**CRON, run_group={"jobs": {"a": {"job": "shop.load"}}})), "1 job")


@pytest.mark.parametrize(
    ("options", "values"),
    [
        ({"misfire": "skip", "grace": 300}, ["5 min"]),
        ({}, ["1 min"]),
        ({"misfire": "catch_up", "catch_up_count": 1000, "catch_up_window": 86_400}, ["1 min", "1,000", "1 d"]),
        ({"misfire": "catch_up", "catch_up_count": 1, "catch_up_window": 3_600}, ["1 min", "1 h"]),
    ],
)
def test_misfire_description_includes_its_limits(options, values):
    assert mentions(describe_misfire(spec(**CRON, **options).misfire), *values)


@pytest.mark.parametrize(
    ("json_key", "option", "choices"),
    [
        ("while the one before runs", "overlap", ["allow", "skip", "queue_behind", "cancel_previous"]),
        ("missed occurrences", "misfire", ["skip", "run_once", "catch_up"]),
        ("a time that the clock jumps over", "missing", ["skip", "next_valid"]),
        ("a time that comes twice", "repeated", ["first", "second", "both"]),
    ],
)
def test_each_policy_has_its_own_description(json_key, option, choices):
    descriptions = {dict(describe_policies(spec(**CRON, **{option: choice})))[json_key] for choice in choices}
    assert len(descriptions) == len(choices)


def test_policies_that_cannot_matter_are_left_out():
    always = {"missed occurrences", "while the one before runs"}
    clock = {"a time that the clock jumps over", "a time that comes twice"}

    assert set(dict(describe_policies(spec(**CRON)))) == always | clock
    assert set(dict(describe_policies(spec(cron="0 7 * * *")))) == always, "UTC has no changes of the clock"
    assert set(dict(describe_policies(spec(every=HOUR, tz="Europe/Berlin")))) == always
    hourly = dict(describe_policies(spec(cron="30 * * * *", tz="Europe/Berlin")))
    assert set(hourly) == always | {"when the clock changes"}


def test_jitter_and_bounds_are_described():
    policies = dict(describe_policies(spec(**CRON, jitter=90, start=NOON, end="2027-01-01T00:00+01:00")))

    assert "1 min 30 s" in policies["jitter"]
    assert "2026-11-30 12:00:00 UTC" in policies["start"]
    assert "2026-12-31 23:00:00 UTC" in policies["end"]
