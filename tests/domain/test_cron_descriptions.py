"""Plain English descriptions of cron expressions."""

import pytest
from hypothesis import assume, given, settings

from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.cron import parse_cron
from django_pgbroker.domain.schedules.descriptions import describe_cron
from tests.domain.cron_expressions import expressions


@pytest.mark.parametrize(
    ("expression", "description"),
    [
        ("0 7 * * mon-fri", "At 07:00 on Monday to Friday"),
        ("* * * * *", "Every minute"),
        ("*/15 * * * *", "Every 15 minutes"),
        ("*/7 * * * *", "At every 7th minute from 0 to 59 of every hour"),
        ("5 * * * *", "At minute 5 of every hour"),
        ("0 0-23 * * *", "At minute 0 of every hour"),
        ("0-10,30 * * * *", "At minutes 0 to 10 and 30 of every hour"),
        ("0,30 6-22 * * *", "At minutes 0 and 30 of hours 6 to 22 every day"),
        ("*/15 6-22 * * 1-5", "Every 15 minutes of hours 6 to 22 on Monday to Friday"),
        ("* 2 * * *", "Every minute of hour 2 every day"),
        ("0 */2 * * *", "At minute 0 of every 2nd hour"),
        ("*/20 */3 * * *", "Every 20 minutes of every 3rd hour"),
        ("20 */4 * * *", "At 00:20, 04:20, 08:20, 12:20, 16:20 and 20:20 every day"),
        ("0 7,9,17 * * *", "At 07:00, 09:00 and 17:00 every day"),
        ("@daily", "At 00:00 every day"),
        ("@yearly", "At 00:00 on day 1 of the month in January"),
        ("0 0 L * *", "At 00:00 on the last day of the month"),
        ("0 0 1,15,L * *", "At 00:00 on days 1 and 15 and the last day of the month"),
        ("0 0 15W * *", "At 00:00 on the weekday nearest to day 15 of the month"),
        ("0 0 */10 * *", "At 00:00 on days 1, 11, 21 and 31 of the month"),
        ("0 0 */2 * *", "At 00:00 on every 2nd day from 1 to 31 of the month"),
        ("0 9 * * mon#2", "At 09:00 on the second Monday of the month"),
        ("0 9 * * L5", "At 09:00 on the last Friday of the month"),
        ("0 0 * * 5-7", "At 00:00 on Friday to Sunday"),
        ("0 0 * * mon-fri/2", "At 00:00 on Monday, Wednesday and Friday"),
        ("0 0 13 * fri", "At 00:00 on day 13 of the month and also on Friday"),
        ("0 0 1 jan-mar,oct *", "At 00:00 on day 1 of the month in January to March and October"),
    ],
)
def test_an_expression_reads_as_a_sentence(expression, description):
    assert describe_cron(parse_cron(expression)) == description


@pytest.mark.parametrize(
    ("expression", "description"),
    [
        ("* * * * * *", "Every second"),
        ("*/10 * * * * *", "Every 10 seconds"),
        ("30 * * * * *", "At second 30 of every minute"),
        ("0,30 5 * * * *", "At seconds 0 and 30 of minute 5 of every hour"),
        ("0 */5 * * * *", "Every 5 minutes"),
        ("30 0 7 * * *", "At 07:00:30 every day"),
    ],
)
def test_description_includes_seconds(expression, description):
    assert describe_cron(parse_cron(expression, has_seconds=True)) == description


def test_description_reflects_day_rule_both():
    assert (
        describe_cron(parse_cron("0 0 13 * fri", day_rule="both")) == "At 00:00 on day 13 of the month if it is Friday"
    )


@settings(max_examples=100, deadline=None)
@given(expression=expressions)
def test_every_description_is_well_formed_and_starts_with_its_times(expression):
    try:
        description = describe_cron(parse_cron(expression))
    except InvalidSchedule as error:
        assume("never" not in error.reason)
        raise
    assert description.startswith(("At ", "Every "))
    assert "  " not in description
    assert not description.endswith((",", "and", "of", "on"))
