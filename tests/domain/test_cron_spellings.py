"""Properties of the cron parser: spelling never changes the meaning, and any text gets a clear answer."""

import calendar
import re
from datetime import datetime

from hypothesis import given, settings
from hypothesis import strategies as st

from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.cron import parse_cron
from django_pgbroker.domain.schedules.descriptions import describe_cron
from tests.domain.cron_expressions import expressions

START = datetime(2024, 1, 1)
FULL_NAMES = {name[:3].lower(): name for name in (*calendar.day_name, *calendar.month_name[1:])}


def meaning(text):
    try:
        parsed = parse_cron(text)
    except InvalidSchedule as error:
        return error.field
    return parsed.next_after(START), parsed.follows_the_clock, describe_cron(parsed)


@settings(max_examples=60)
@given(expressions, st.integers(3, 9), st.sampled_from([str.upper, str.lower, str.title]), st.sampled_from(" \t\xa0\n"))
def test_longer_names_case_padding_and_whitespace_keep_the_meaning(text, letters, change_case, space):
    spelled = re.sub("|".join(FULL_NAMES), lambda found: FULL_NAMES[found[0]][:letters], text.lower())
    spelled = re.sub(r"(?<![#\d])\d+", r"0\g<0>", spelled)

    assert meaning(change_case(spelled).replace(" ", space * 2) + space) == meaning(text)


@given(st.integers(0, 59), st.integers(0, 59), st.integers(1, 60))
def test_a_step_counts_from_the_start_of_its_range(one, other, step):
    first, last = sorted((one, other))

    assert parse_cron(f"{first}-{last}/{step} * * * *").fields[1].values == list(range(first, last + 1, step))


def test_a_step_as_large_as_its_field_is_described_as_its_only_value():
    assert meaning("*/60 * * * *") == meaning("0 * * * *")
    assert meaning("* */24 * */12 */7") == meaning("* 0 * 1 0")


tokens = st.sampled_from([*"*/-,#?LW0157", "12", "31", "60", "sun", "friday", "feb", "\x1b", "\u202e", "9" * 60])
fields = st.one_of(st.just("*"), st.just("*"), st.lists(tokens, min_size=1, max_size=4).map("".join))


@settings(max_examples=200)
@given(st.lists(fields, min_size=5, max_size=5).map(" ".join))
def test_five_arbitrary_fields_have_a_next_time_or_a_short_printable_error(text):
    try:
        parsed = parse_cron(text)
    except InvalidSchedule as error:
        message = str(error)
    else:
        message = describe_cron(parsed)
        assert parsed.matches(parsed.next_after(START))

    assert message.isprintable()
    assert len(message) < 400
