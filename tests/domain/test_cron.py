"""Parsing cron expressions: the accepted syntax, error messages and matching local times."""

import pickle
import threading
from datetime import datetime, timedelta
from itertools import pairwise

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.cron import ALIASES, MAX_EXPRESSION_LENGTH, CronExpression, DayRule, parse_cron
from tests.domain.cron_expressions import expressions
from tests.domain.reference_cron import ReferenceCron
from tests.messages import mentioning, mentions

START = datetime(2024, 1, 1)


def days_of(expression: str, count: int, start: datetime = START, **options: object) -> list[str]:
    parsed = parse_cron(expression, **options)
    found, wall = [], start - timedelta(seconds=1)
    for _ in range(count):
        wall = parsed.next_after(wall)
        found.append(f"{wall:%m-%d}")
    return found


#: The expression, the field at fault, and the values that the message must contain.
REFUSED = [
    ("", "cron", ["0 7 * * mon-fri"]),
    ("   ", "cron", ["0 7 * * mon-fri"]),
    ("* * * *", "cron", [4, 5]),
    ("* * * * * * *", "cron", [7, 5]),
    ("*/30 * * * * *", "cron", ["seconds"]),
    ("@reboot", "cron", ["@reboot", "@yearly"]),
    ("@every 5m", "cron", ["@every", "interval"]),
    ("@daily 5", "cron", ["@daily 5"]),
    ("60 * * * *", "minute", [60, 0, 59]),
    ("-1 * * * *", "minute", [0, 59]),
    ("٣ * * * *", "minute", [0, 59]),
    ("1.5 * * * *", "minute", [0, 59]),
    ("? * * * *", "minute", ["?", "*"]),
    ("L * * * *", "minute", [0, 59]),
    ("5, * * * *", "minute", ["comma"]),
    ("*/0 * * * *", "minute", ["*/0", 1]),
    ("5-5/0 * * * *", "minute", ["5-5/0", 1]),
    ("*/61 * * * *", "minute", ["*/61", 0]),
    ("*/90 * * * *", "minute", ["*/90", "interval"]),
    ("0 */48 * * *", "hour", ["*/48", "interval"]),
    ("0 0 * * 7/2", "day of week", [7, 0]),
    ("*/x * * * *", "minute", ["*/x", "*/5"]),
    ("*/ * * * *", "minute", ["*/5"]),
    ("*/5/5 * * * *", "minute", ["*/5/5"]),
    ("*-5 * * * *", "minute", [0, 59]),
    ("5-10-15 * * * *", "minute", [0, 59]),
    ("H * * * *", "minute", ["jitter"]),
    ("R/15 * * * *", "minute", ["jitter"]),
    ("0 24 * * *", "hour", [24, 0, 23]),
    ("0 22-2 * * *", "hour", ["22-2", "22-23,0-2"]),
    ("0 23-0 * * *", "hour", ["23-0", "23,0"]),
    ("0 0 0 * *", "day of month", [0, 1, 31]),
    ("0 0 32 * *", "day of month", [32, 1, 31]),
    ("0 0 L-3 * *", "day of month", ["L", "15W"]),
    ("0 0 32W * *", "day of month", [32, 1, 31]),
    ("0 0 1#2 * *", "day of month", ["1#2", "mon#2"]),
    ("0 0 * 13 *", "month", [13, 1, 12]),
    ("0 0 * ju *", "month", ["jan", "dec"]),
    ("0 0 * nov-feb *", "month", ["nov-dec,jan-feb"]),
    ("0 0 * * 8", "day of week", [8, 0, 7]),
    ("0 0 * * jan", "day of week", ["sun", "sat"]),
    ("0 0 * * fri-mon", "day of week", ["fri-sun,mon"]),
    ("0 0 * * 5-1", "day of week", ["5-7,1"]),
    ("0 0 * * 6-2", "day of week", ["6-7,1-2"]),
    ("0 0 * * t", "day of week", ["sun", "sat"]),
    ("0 0 * * month", "day of week", ["sun", "sat"]),
    ("0 0 * * mon#6", "day of week", [1, 5]),
    ("0 0 * * mon#0", "day of week", [1, 5]),
    ("0 0 * * 5L", "day of week", ["L5"]),
    ("0 0 * * L", "day of week", ["L5"]),
    ("0 0 30 2 *", "day of month", [30, 2]),
    ("0 0 31 apr,jun *", "day of month", [31, "apr,jun"]),
    ("0 0 31 2 mon", "day of month", [31, 2]),
    ("* * * * " + "1," * 300, "cron", [500]),
]  # fmt: skip


@pytest.mark.parametrize(("expression", "field", "hint"), REFUSED)
def test_invalid_expression_error_names_field_and_gives_hint(expression, field, hint):
    with pytest.raises(InvalidSchedule) as refused:
        parse_cron(expression)

    assert refused.value.field == field
    assert mentions(refused.value.reason, *hint)


@pytest.mark.parametrize("value", [None, 5, b"* * * * *", ["*"] * 5])
def test_non_string_expression_is_rejected(value):
    with pytest.raises(InvalidSchedule, match=mentioning(repr(value))):
        parse_cron(value)


def test_date_impossible_under_day_rule_both_is_valid_under_either():
    with pytest.raises(InvalidSchedule, match=mentioning(1, "mon#2")):
        parse_cron("0 0 1 * mon#2", day_rule="both")

    assert days_of("0 0 1 * mon#2", 3) == ["01-01", "01-08", "02-01"]


def test_five_fields_are_refused_where_seconds_were_declared():
    with pytest.raises(InvalidSchedule, match=mentioning("0 0 7 * * *")):
        parse_cron("0 7 * * *", has_seconds=True)
    with pytest.raises(InvalidSchedule, match=mentioning("second", 60, 59)):
        parse_cron("60 0 7 * * *", has_seconds=True)


def test_an_unknown_day_rule_is_refused():
    with pytest.raises(InvalidSchedule, match=mentioning("day_rule", "'or'", "either", "both")):
        parse_cron("* * * * *", day_rule="or")


@pytest.mark.parametrize("alias", ALIASES)
def test_alias_matches_its_expression_in_any_case_and_with_seconds(alias):
    parsed = parse_cron(alias.upper())

    assert parsed.fields == parse_cron(ALIASES[alias]).fields
    assert parse_cron(alias, has_seconds=True).next_after(START) == parsed.next_after(START)


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("0 7 * * MON-Fri", "0 7 * * 1-5"),
        ("  0   7\t* *  * ", "0 7 * * *"),
        ("0 7 ? * ?", "0 7 * * *"),
        ("0 0 * JAN,feb *", "0 0 * 1,2 *"),
        ("0 0 * * 0", "0 0 * * 7"),
        ("0 0 * * sun", "0 0 * * 7"),
        ("0 0 * * sun-tue", "0 0 * * 0-2"),
        ("0 0 * * sat-sun", "0 0 * * 6,0"),
        ("5/15 * * * *", "5,20,35,50 * * * *"),
        ("10-30/10 * * * *", "10,20,30 * * * *"),
        ("05 07 * * *", "5 7 * * *"),
        ("0 0 * * 1/2", "0 0 * * 1,3,5"),
        ("0 0 * * */2", "0 0 * * 0,2,4,6"),
        ("0 0 1-31 * mon", "0 0 * * *"),
        ("0 0 1,L,15W * *", "0 0 15W,L,1 * *"),
        ("0 0 * * Lfri", "0 0 * * L5"),
        ("0 2 * * monday", "0 2 * * 1"),
        ("0 2 * * Saturday-SUNDAY", "0 2 * * 6,0"),
        ("0 2 * * sunday-sun", "0 2 * * 0"),
        ("0 2 * * 0-sun", "0 2 * * *"),
        ("0 2 * * sat-0", "0 2 * * 6,0"),
        ("0 2 * * 7-2", "0 2 * * 0-2"),
        ("0 2 * * tues,weds,thurs,su", "0 2 * * 2,3,4,0"),
        ("0 2 * * wednesday#2,friL,monday#L", "0 2 * * 3#2,L5,L1"),
        ("0 2 1 January-march,april,Sept *", "0 2 1 1-4,9 *"),
        ("*/60 * * * *", "0 * * * *"),
        ("5/60 */24 * * */7", "5 0 * * 0"),
        ("0 0 */31 */12 *", "0 0 1 1 *"),
        ("5-10/6,59/1 * * * *", "5,59 * * * *"),
        ("000 007 * * *", "0 7 * * *"),
        ("0\u00a07 * * *\r\n", "0 7 * * *"),
        ("0 0 W15 * *", "0 0 15W * *"),
    ],
)
def test_equivalent_expressions_have_the_same_times(one, other):
    times = []
    for text in (one, other):
        parsed, wall = parse_cron(text), START
        times.append([wall := parsed.next_after(wall) for _ in range(40)])

    assert times[0] == times[1]


@pytest.mark.parametrize(
    ("expression", "days"),
    [
        ("0 0 L * *", ["01-31", "02-29", "03-31", "04-30"]),
        ("0 0 15,L * *", ["01-15", "01-31", "02-15", "02-29"]),
        ("0 0 15W * *", ["01-15", "02-15", "03-15", "04-15", "05-15", "06-14", "07-15"]),
        ("0 0 1W * *", ["01-01", "02-01", "03-01", "04-01", "05-01", "06-03", "07-01"]),
        ("0 0 31W * *", ["01-31", "02-29", "03-29", "04-30", "05-31", "06-28"]),
        ("0 0 LW * *", ["01-31", "02-29", "03-29", "04-30", "05-31", "06-28", "07-31", "08-30"]),
        ("0 0 1,15W * *", ["01-01", "01-15", "02-01", "02-15", "03-01"]),
        ("0 0 * * mon#2", ["01-08", "02-12", "03-11"]),
        ("0 0 * * fri#5", ["03-29", "05-31", "08-30"]),
        ("0 0 * * L5", ["01-26", "02-23", "03-29"]),
        ("0 0 * * mon#1,L5", ["01-01", "01-26", "02-05", "02-23"]),
        ("0 0 * * sat,mon#1", ["01-01", "01-06", "01-13", "01-20", "01-27", "02-03", "02-05"]),
        ("0 0 13 * fri", ["01-05", "01-12", "01-13", "01-19"]),
        ("0 0 L * L5", ["01-26", "01-31", "02-23", "02-29"]),
        ("0 0 31 * *", ["01-31", "03-31", "05-31", "07-31"]),
        ("0 0 30,31 2,3 *", ["03-30", "03-31", "03-30"]),
    ],
)
def test_last_nearest_and_nth_day_syntax_selects_expected_days(expression, days):
    assert days_of(expression, len(days)) == days


@pytest.mark.parametrize(
    ("expression", "days"),
    [
        ("0 0 13 * fri", ["09-13", "12-13"]),
        ("0 0 L * fri", ["05-31"]),
        ("0 0 15W * mon-wed", ["01-15", "04-15", "05-15", "07-15"]),
        ("0 0 29 2 thu", ["02-29"]),
        ("0 0 1-7,L * mon#1,L5", ["01-01", "02-05", "03-04", "04-01", "05-06", "05-31"]),
        ("0 0 */2 * mon", ["01-01", "01-15", "01-29", "02-05"]),
    ],
)
def test_day_rule_both_requires_both_day_fields_to_match(expression, days):
    assert days_of(expression, len(days), day_rule=DayRule.BOTH) == days


@pytest.mark.parametrize(
    ("hour", "is_elapsed"),
    [
        ("*", True),
        ("*/2", True),
        ("*/6", True),
        ("*/24", False),
        ("0-23", False),
        ("0-23/2", False),
        ("*/6,3", False),
        ("0,6,12,18", False),
        ("7", False),
    ],
)
def test_only_wildcard_hour_or_its_step_follows_the_clock(hour, is_elapsed):
    assert parse_cron(f"0 {hour} * * *").follows_the_clock is is_elapsed


def test_the_rarest_dates_are_found_in_both_directions():
    leap_monday = parse_cron("0 0 29 2 mon", day_rule="both")

    assert leap_monday.next_after(datetime(2072, 3, 1)) == datetime(2112, 2, 29)
    assert leap_monday.previous_before(datetime(2112, 2, 29)) == datetime(2072, 2, 29)


def test_no_occurrence_beyond_datetime_range():
    daily = parse_cron("0 7 * * *")

    assert daily.next_after(datetime(9999, 12, 31, 12)) is None
    assert daily.previous_before(datetime(1, 1, 1, 6)) is None


@settings(max_examples=40, deadline=None)
@given(expression=expressions, rule=st.sampled_from(["either", "both"]), day=st.integers(0, 20_000))
def test_next_and_previous_times_match_reference_implementation(expression, rule, day):
    try:
        parsed = parse_cron(expression, day_rule=rule)
    except InvalidSchedule as error:
        assume("never" not in error.reason)
        raise
    first = datetime(1980, 1, 1) + timedelta(days=day)
    reference = ReferenceCron(expression, "UTC", day_rule=rule)
    dates = [
        each for each in (first + timedelta(days=number) for number in range(60)) if reference.has_day(each.date())
    ]
    expected = [each + time for each in dates for time in reference.times][:50]

    wall, forward = first - timedelta(seconds=1), []
    for _ in expected:
        wall = parsed.next_after(wall)
        forward.append(wall)
    assert forward == expected
    assert all(parsed.previous_before(later) == earlier for earlier, later in pairwise(expected))
    assert all(parsed.matches(each) for each in expected[:5])


TEXTS = st.one_of(st.text(max_size=30), st.text(alphabet="0123456789*/-,LW#?@ monfri", max_size=30))


def read(text: str) -> CronExpression | InvalidSchedule:
    try:
        return parse_cron(text)
    except InvalidSchedule as error:
        return error


@settings(max_examples=150, deadline=None)
@given(text=TEXTS)
def test_u5_any_text_parses_or_raises_invalid_schedule(text):
    result = read(text)

    if isinstance(result, InvalidSchedule):
        assert str(result) == f"{result.field}: {result.reason}"
    else:
        assert result.previous_before(START) < START < result.next_after(START)


def test_threads_may_share_an_expression():
    parsed = parse_cron("*/7 3,4 * * mon#2,L5")
    expected = parsed.next_after(START)
    wrong, go = [], threading.Barrier(4)

    def ask(offset: int) -> None:
        go.wait()
        for number in range(300):
            parsed.previous_before(START + timedelta(days=number * offset))
            if parsed.next_after(START) != expected:
                wrong.append(number)

    threads = [threading.Thread(target=ask, args=(offset,)) for offset in range(1, 5)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert wrong == []


def test_expression_is_picklable():
    parsed = parse_cron("0 7 * * mon-fri")

    assert pickle.loads(pickle.dumps(parsed)) == parsed
    assert pickle.loads(pickle.dumps(parsed)).next_after(START) == parsed.next_after(START)


def test_expression_listing_every_minute_fits_length_limit():
    every_minute = ",".join(map(str, range(60)))

    assert len(f"{every_minute} * * * *") < MAX_EXPRESSION_LENGTH
    assert parse_cron(f"{every_minute} * * * *").next_after(START) == START + timedelta(minutes=1)
