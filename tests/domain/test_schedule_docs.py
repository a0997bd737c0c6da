"""Check the examples, defaults and limits of schedules in the manual against the code."""

import re
from datetime import datetime, timedelta
from pathlib import Path

import pytest

from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.cron import ALIASES, DayRule
from django_pgbroker.domain.schedules.misfire import MisfirePolicy, MisfireRule, decide
from django_pgbroker.domain.schedules.occurrence_header import Missed
from django_pgbroker.domain.schedules.recurrence import Recurrence
from django_pgbroker.domain.schedules.spec import SCHEDULE_OPTIONS, read_schedule
from django_pgbroker.domain.schedules.targets import read_template
from django_pgbroker.domain.schedules.wall_time import MissingTime, RepeatedTime

CALLBACKS = {name: {"job": "x"} for name in ("on_completed", "on_failed", "on_ended")}
DOCS = Path(__file__).parents[2] / "docs"
PAGE = "\n".join((DOCS / name).read_text(encoding="utf-8") for name in ("reference/options.md", "write/schedules.md"))


def rows(*titles: str) -> list[list[str]]:
    """Return the rows of all tables with these column headings."""
    header = "| " + " | ".join(titles) + " |"
    found = []
    for table in PAGE.split(header)[1:]:
        for line in table.strip().split("\n\n")[0].splitlines()[1:]:
            found.append([cell.strip() for cell in line.strip("|").split("|")])
    assert found, f"the page has no table {header}"
    return found


def code(cell: str) -> list[str]:
    return re.findall(r"`([^`]+)`", cell)


@pytest.mark.parametrize("row", rows("Expression", "Time zone", "Options", "After", "Next runs"), ids=" ".join)
def test_documented_next_runs_are_correct(row):
    (cron,), (zone,), (asked,), due = code(row[0]), code(row[1]), code(row[3]), code(row[4])
    policies = dict(policy.split("=") for policy in code(row[2]))
    expected = [datetime.fromisoformat(each) for each in due]

    assert Recurrence(cron=cron, zone=zone, **policies).list_next(datetime.fromisoformat(asked), len(due)) == expected


def test_every_policy_value_is_documented():
    for option in (*DayRule, *MissingTime, *RepeatedTime, *MisfirePolicy):
        assert f"`{option.value}`" in PAGE
    defaults = Recurrence(cron="* * * * *", zone="UTC")
    assert (defaults.missing, defaults.repeated, defaults.day_rule) == ("next_valid", "first", "either")
    assert MisfireRule().policy == "run_once"


def test_every_alias_is_documented():
    text = " ".join(PAGE.split())
    for alias, expression in ALIASES.items():
        assert re.search(rf"`{alias}`[^(]*\(`{re.escape(expression)}`\)", text), alias


def test_documented_misfire_defaults_and_limits_are_correct():
    rule = MisfireRule()
    assert (rule.grace, rule.count, rule.window) == (timedelta(minutes=1), 10, None)
    MisfireRule(grace=timedelta(seconds=1), count=1000, window=timedelta(days=366))
    MisfireRule(grace=timedelta(days=31))
    for beyond in ({"grace": timedelta(days=32)}, {"count": 1001}, {"window": timedelta(days=367)}):
        with pytest.raises(InvalidSchedule):
            MisfireRule(**beyond)


def hours_of(hourly: Recurrence, missed: Missed | None) -> list[str]:
    if missed is None:
        return []
    return [f"{each:%H:%M}" for each in hourly.list_between(missed.first, missed.last + timedelta(seconds=1))]


OUTAGES = rows("Policy", "Runs", "Recorded as missed", "In `ctx.occurrence.missed`")


@pytest.mark.parametrize("row", OUTAGES, ids=" ".join)
def test_documented_outage_examples_are_correct(row):
    policy, _, count = row[0].partition(", count ")
    hourly = Recurrence(cron="0 * * * *", zone="UTC")
    rule = MisfireRule(MisfirePolicy(*code(policy)), grace=timedelta(minutes=5), count=int(count or 10))

    decision = decide(
        hourly, rule, datetime.fromisoformat("2026-05-05T10:00Z"), datetime.fromisoformat("2026-05-05T13:30Z")
    )

    runs, dropped, documented = (cell.split() for cell in row[1:])
    assert [f"{each.scheduled_for:%H:%M}" for each in decision.due] == runs
    assert hours_of(hourly, decision.dropped) == dropped
    assert [hour for each in decision.due for hour in hours_of(hourly, each.missed)] == documented


OPTION_ROWS = rows("Option", "Default", "Description")


def test_every_option_is_documented_in_order():
    assert [name for row in OPTION_ROWS for name in code(row[0])] == list(SCHEDULE_OPTIONS)
    assert set(read_template({"jobs": {"a": {"job": "x"}}, **CALLBACKS}).as_json()) == {"jobs", *CALLBACKS}


def test_documented_option_defaults_are_correct():
    stored = read_schedule({"job": "x", "cron": "* * * * *", "tz": "UTC"}).as_json()
    documented = {code(row[0])[0]: code(row[1]) for row in OPTION_ROWS}
    given = {"job", "cron", "tz"}
    assert {option: [str(value)] for option, value in stored.items() if option not in given} == {
        option: default for option, default in documented.items() if default
    }


@pytest.mark.parametrize(
    ("option", "allowed", "refused"),
    [
        ("every", timedelta(days=3660), timedelta(days=3661)),
        ("every", 1, 0),
        ("jitter", timedelta(days=1), timedelta(days=1, seconds=1)),
        ("grace", timedelta(days=31), timedelta(days=31, seconds=1)),
        ("catch_up_count", 1000, 1001),
        ("catch_up_window", timedelta(days=366), timedelta(days=366, seconds=1)),
        ("expires", timedelta(days=366), timedelta(days=366, seconds=1)),
        ("deadline", timedelta(days=366), timedelta(days=366, seconds=1)),
    ],
)
def test_documented_option_bounds_are_enforced(option, allowed, refused):
    options = {"job": "x", "every": 60, "tz": "UTC"}
    read_schedule({**options, option: allowed})
    with pytest.raises(InvalidSchedule):
        read_schedule({**options, option: refused})
