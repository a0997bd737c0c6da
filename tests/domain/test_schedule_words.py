"""Schedules in plain English: when they are due, what they run, by which policies."""

from datetime import UTC, datetime, timedelta

import pytest

from django_pgbroker.domain.schedules.schedule_spec import read_schedule
from django_pgbroker.domain.schedules.schedule_words import (
    describe_misfire,
    describe_policies,
    describe_span,
    describe_target,
    describe_when,
)

HOUR = timedelta(hours=1)
NOON = datetime(2026, 11, 30, 12, tzinfo=UTC)
CRON = {"cron": "0 7 * * mon-fri", "tz": "Europe/Berlin"}


def spec(**words):
    return read_schedule({**({} if "run_group" in words else {"job": "shop.report"}), "tz": "UTC", **words})


@pytest.mark.parametrize(
    ("words", "told"),
    [
        (CRON, "At 07:00 on Monday to Friday, in Europe/Berlin"),
        ({"cron": "@hourly"}, "At minute 0 of every hour, in UTC"),
        ({"every": 6 * HOUR}, "Every 6 h"),
        ({"every": 6 * HOUR, "anchor": NOON}, "Every 6 h, counted from 2026-11-30 12:00:00 UTC"),
        ({"every": 6 * HOUR, "start": "2026-11-30T13:00+01:00"}, "Every 6 h, counted from 2026-11-30 12:00:00 UTC"),
        ({"at": "2026-12-24T18:00+01:00", "tz": "Europe/Berlin"}, "Once, at 2026-12-24 17:00:00 UTC"),
    ],
)
def test_when_it_is_due_is_one_sentence(words, told):
    assert describe_when(spec(**words).recurrence) == told


@pytest.mark.parametrize(
    ("span", "told"),
    [
        (timedelta(seconds=1), "1 s"),
        (timedelta(seconds=90), "1 min 30 s"),
        (36 * HOUR, "1 d 12 h"),
        (timedelta(days=3660), "3,660 d"),
        (timedelta(days=1, seconds=1), "1 d 1 s"),
    ],
)
def test_a_span_is_told_exactly(span, told):
    assert describe_span(span) == told


def test_what_runs_is_a_job_type_or_a_run_group():
    jobs = {"a": {"job": "shop.load"}, "b": {"job": "shop.send", "depends_on": ["a"]}}
    assert describe_target(spec(**CRON)) == "shop.report"
    assert describe_target(spec(**CRON, run_group={"jobs": jobs})) == "a run group of 2 jobs"
    assert describe_target(spec(**CRON, run_group={"jobs": {"a": {"job": "shop.load"}}})) == "a run group of 1 job"


@pytest.mark.parametrize(
    ("words", "told"),
    [
        ({"misfire": "skip", "grace": 300}, "when more than 5 min late, none runs"),
        ({}, "when more than 1 min late, one run stands for all"),
        (
            {"misfire": "catch_up", "catch_up_count": 1000, "catch_up_window": 86_400},
            "when more than 1 min late, the last 1,000 run that are no older than 1 d",
        ),
        (
            {"misfire": "catch_up", "catch_up_count": 1, "catch_up_window": 3_600},
            "when more than 1 min late, the last one runs if it is no older than 1 h",
        ),
    ],
)
def test_a_misfire_policy_says_when_and_what(words, told):
    assert describe_misfire(spec(**CRON, **words).misfire) == told


@pytest.mark.parametrize(
    ("overlap", "told"),
    [
        ("allow", "the next one is made all the same"),
        ("skip", "the next one is skipped"),
        ("queue_behind", "the next one waits until that has ended"),
        ("cancel_previous", "the next one has that cancelled, and waits until it has ended"),
    ],
)
def test_an_overlap_policy_says_what_becomes_of_the_next_one(overlap, told):
    assert dict(describe_policies(spec(**CRON, overlap=overlap)))["while the one before runs"] == told


def test_policies_that_cannot_matter_are_left_out():
    always = {"missed occurrences", "while the one before runs"}
    clock = {"a time that the clock jumps over", "a time that comes twice"}

    assert set(dict(describe_policies(spec(**CRON)))) == always | clock
    assert set(dict(describe_policies(spec(cron="0 7 * * *")))) == always, "UTC has no changes of the clock"
    assert set(dict(describe_policies(spec(every=HOUR, tz="Europe/Berlin")))) == always
    hourly = dict(describe_policies(spec(cron="30 * * * *", tz="Europe/Berlin")))
    assert hourly["when the clock changes"] == "goes on in elapsed time: every hour is an hour"
    assert set(hourly) == always | {"when the clock changes"}


def test_changes_of_the_clock_jitter_and_bounds_are_told():
    told = dict(
        describe_policies(
            spec(**CRON, missing="skip", repeated="both", jitter=90, start=NOON, end="2027-01-01T00:00+01:00")
        )
    )

    assert told["a time that the clock jumps over"] == "does not run"
    assert told["a time that comes twice"] == "runs both times"
    assert told["jitter"] == "jobs start up to 1 min 30 s later"
    assert told["start"] == "not before 2026-11-30 12:00:00 UTC"
    assert told["end"] == "before 2026-12-31 23:00:00 UTC"
