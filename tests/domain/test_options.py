"""Validating job options: out-of-range values, naive datetimes, unknown names and contradictions."""

from datetime import UTC, datetime, timedelta, timezone
from zoneinfo import ZoneInfo

import pytest

from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.options import OPTION_NAMES, JobOptions, describe_unknown
from django_pgbroker.domain.validation import (
    TimeSpec,
    read_duration,
    read_integer,
    read_seconds,
    read_text,
    read_time,
    read_time_spec,
)
from tests.messages import mentioning, mentions

HUGE = pytest.param(10**5000, id="5000 digits")
NOON = datetime(2030, 6, 1, 12, tzinfo=UTC)


@pytest.mark.parametrize(("given", "seconds"), [(0, 0), (1.5, 1.5), (timedelta(minutes=2), 120), (10**9, 10**9)])
def test_duration_accepts_timedelta_or_seconds(given, seconds):
    assert read_duration("delay", given) == seconds


@pytest.mark.parametrize(
    "given",
    [
        -1,
        timedelta(seconds=-1),
        1e10,
        timedelta(days=40_000),
        float("nan"),
        float("inf"),
        True,
        "60",
        None,
        NOON,
        pytest.param(10**400, id="400 digits"),
        pytest.param(10**5000, id="5000 digits"),
    ],
)
def test_invalid_duration_error_names_the_option(given):
    with pytest.raises(InvalidOption, match=mentioning("delay")):
        read_duration("delay", given)


def test_time_is_preserved_in_any_time_zone():
    tokyo = NOON.astimezone(ZoneInfo("Asia/Tokyo"))
    angeles = NOON.astimezone(ZoneInfo("America/Los_Angeles"))

    assert read_time("run_at", tokyo) == read_time("run_at", angeles) == NOON


@pytest.mark.parametrize(
    ("given", "message"),
    [
        (datetime(2030, 6, 1), "make_aware"),
        ("2030-06-01", "'2030-06-01'"),
        (60, 60),
        (datetime(2200, 1, 1, tzinfo=UTC), 100),
        (datetime.max.replace(tzinfo=timezone(timedelta(hours=-14))), 100),
    ],
)
def test_naive_or_out_of_range_time_is_rejected(given, message):
    with pytest.raises(InvalidOption, match=mentioning("run_at", message)):
        read_time("run_at", given)


def test_expiry_accepts_duration_datetime_or_none():
    assert read_time_spec("expires", None) == TimeSpec()
    assert read_time_spec("expires", 60) == TimeSpec(seconds=60.0)
    assert read_time_spec("expires", NOON) == TimeSpec(at=NOON)


@pytest.mark.parametrize(
    "given", [0, 1001, 1.5, True, "3", None, timedelta(milliseconds=1500), float("inf"), 10**30, HUGE]
)
def test_a_whole_number_out_of_bounds_is_refused(given):
    with pytest.raises(InvalidOption, match=mentioning("max_attempts", "1,000")):
        read_integer("max_attempts", given, 1, 1000)


def test_timeout_accepts_timedelta_or_whole_seconds():
    assert read_seconds("timeout", timedelta(minutes=5), 1, 1000) == 300
    assert read_seconds("timeout", 300.0, 1, 1000) == 300
    for given in (0, 1001, 0.5, timedelta(seconds=1.5), True, "5", None):
        with pytest.raises(InvalidOption, match=mentioning("timeout", "1,000", repr(given))):
            read_seconds("timeout", given, 1, 1000)


@pytest.mark.parametrize(
    ("option", "meant"),
    [
        ("timeout_seconds", "timeout"),
        ("database", "using"),
        ("eta", "run_at"),
        ("Queue", "queue"),
        ("proirity", "priority"),
    ],
)
def test_unknown_option_error_suggests_closest_option(option, meant):
    message = describe_unknown(option, OPTION_NAMES)
    assert repr(option) in message
    assert [name for name in OPTION_NAMES if repr(name) in message] == [meant]


def test_unknown_option_without_close_match_lists_all_options():
    assert mentions(describe_unknown("order_id", OPTION_NAMES), *OPTION_NAMES)


@pytest.mark.parametrize("given", ["", "a\x00", "a\nb", "\ud800", "x" * 201, 7, b"a"])
def test_empty_unprintable_or_long_text_is_rejected(given):
    with pytest.raises(InvalidOption, match=mentioning("correlation_id", 200)):
        read_text("correlation_id", given)


@pytest.mark.parametrize(
    "options",
    [
        {"delay": 60, "run_at": NOON},
        {"delay": 60, "expires": 60},
        {"delay": timedelta(hours=2), "deadline": timedelta(hours=1)},
        {"run_at": NOON, "expires": NOON},
        {"run_at": NOON, "deadline": NOON - timedelta(seconds=1)},
    ],
)
def test_options_that_contradict_each_other_are_refused(options):
    with pytest.raises(InvalidOption):
        JobOptions(**options)


def test_duration_and_datetime_are_not_compared_without_database_clock():
    assert JobOptions(delay=10**9, expires=NOON).expires == NOON
