"""Public bug cases about cron and time zones that don't need a running scheduler, by case ID."""

import os
import subprocess
import sys
from datetime import datetime, timedelta
from subprocess import PIPE

import pytest

from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.misfire import MisfirePolicy, MisfireRule, decide
from django_pgbroker.domain.schedules.recurrence import Recurrence

NEW_YORK = "America/New_York"
LORD_HOWE = "Australia/Lord_Howe"


def at(text: str) -> datetime:
    return datetime.fromisoformat(text)


def following(recurrence: Recurrence, start: str, count: int) -> list[str]:
    return [f"{each:%Y-%m-%dT%H:%MZ}" for each in recurrence.list_next(at(start), count)]


#: The case ID, expression, time zone, options, start time and expected next occurrences.
CASES = [
    ("B001", "0 20 * * *", "Europe/Paris", {}, "2022-10-29T22:00Z",
     ["2022-10-30T19:00Z", "2022-10-31T19:00Z", "2022-11-01T19:00Z"]),
    ("B002", "4 16 * * *", NEW_YORK, {}, "2025-03-08T21:05Z", ["2025-03-09T20:04Z", "2025-03-10T20:04Z"]),
    ("B003", "30 2 * * *", NEW_YORK, {"missing": "skip"}, "2026-03-08T06:30Z",
     ["2026-03-09T06:30Z", "2026-03-10T06:30Z"]),
    ("B003", "30 2 * * *", NEW_YORK, {"missing": "next_valid"}, "2026-03-08T06:30Z",
     ["2026-03-08T07:00Z", "2026-03-09T06:30Z"]),
    ("B004", "30 1 * * *", NEW_YORK, {"repeated": "first"}, "2026-10-31T12:00Z",
     ["2026-11-01T05:30Z", "2026-11-02T06:30Z"]),
    ("B004", "30 1 * * *", NEW_YORK, {"repeated": "second"}, "2026-10-31T12:00Z",
     ["2026-11-01T06:30Z", "2026-11-02T06:30Z"]),
    ("B004", "30 1 * * *", NEW_YORK, {"repeated": "both"}, "2026-10-31T12:00Z",
     ["2026-11-01T05:30Z", "2026-11-01T06:30Z", "2026-11-02T06:30Z"]),
    ("B005", "0 * * * *", NEW_YORK, {}, "2022-03-13T04:30Z",
     ["2022-03-13T05:00Z", "2022-03-13T06:00Z", "2022-03-13T07:00Z", "2022-03-13T08:00Z"]),
    ("B006", "30 * * * *", "Europe/Helsinki", {}, "2017-10-29T01:45Z", ["2017-10-29T02:30Z", "2017-10-29T03:30Z"]),
    ("B006", "30 * * * *", "Europe/Helsinki", {}, "2017-10-29T00:00Z",
     ["2017-10-29T00:30Z", "2017-10-29T01:30Z", "2017-10-29T02:30Z"]),
    ("B006", "30 0-23 * * *", "Europe/Helsinki", {"repeated": "first"}, "2017-10-29T00:00Z",
     ["2017-10-29T00:30Z", "2017-10-29T02:30Z"]),
    ("B007", "* * * * *", "America/Sao_Paulo", {}, "2016-02-21T02:00Z", ["2016-02-21T02:01Z", "2016-02-21T02:02Z"]),
    ("B008", "0 * * * *", LORD_HOWE, {}, "2019-10-05T15:13Z", ["2019-10-05T16:00Z", "2019-10-05T17:00Z"]),
    ("B008", "0 0-23 * * *", LORD_HOWE, {}, "2019-10-05T15:13Z", ["2019-10-05T15:30Z", "2019-10-05T16:00Z"]),
    ("B009", "0 1 4 11 *", "America/Sao_Paulo", {}, "2018-11-04T02:00Z", ["2018-11-04T03:00Z", "2019-11-04T04:00Z"]),
    ("B010", "30 1 * * *", "Antarctica/Troll", {"missing": "skip"}, "2026-03-28T12:00Z", ["2026-03-29T23:30Z"]),
    ("B010", "30 1 * * *", "Antarctica/Troll", {}, "2026-03-28T12:00Z", ["2026-03-29T01:00Z", "2026-03-29T23:30Z"]),
    ("B011", "0 12 * * 0", "Europe/Berlin", {}, "2022-03-24T11:00Z", ["2022-03-27T10:00Z", "2022-04-03T10:00Z"]),
    ("B012", "10 3 * * 0", "Europe/Prague", {}, "2025-10-19T10:00Z", ["2025-10-26T02:10Z", "2025-11-02T02:10Z"]),
    ("B013", "0 7,9 * * *", "America/Los_Angeles", {}, "2020-03-07T17:30Z",
     ["2020-03-08T14:00Z", "2020-03-08T16:00Z", "2020-03-09T14:00Z"]),
    ("B014", "0 9 29 2 *", "UTC", {}, "2016-02-29T09:00Z", ["2020-02-29T09:00Z", "2024-02-29T09:00Z"]),
    ("B016", "0 0 */10 * *", "UTC", {}, "2021-02-21T00:00Z",
     ["2021-03-01T00:00Z", "2021-03-11T00:00Z", "2021-03-21T00:00Z", "2021-03-31T00:00Z", "2021-04-01T00:00Z"]),
    ("B017", "0 0 L * *", "UTC", {}, "2015-09-30T00:00Z",
     ["2015-10-31T00:00Z", "2015-11-30T00:00Z", "2015-12-31T00:00Z", "2016-01-31T00:00Z", "2016-02-29T00:00Z",
      "2016-03-31T00:00Z"]),
    ("B018", "0 5 2-8 * 4", "UTC", {"day_rule": "either"}, "2021-01-09T17:48Z",
     ["2021-01-14T05:00Z", "2021-01-21T05:00Z", "2021-01-28T05:00Z", "2021-02-02T05:00Z"]),
    ("B018", "0 5 2-8 * 4", "UTC", {"day_rule": "both"}, "2021-01-09T17:48Z",
     ["2021-02-04T05:00Z", "2021-03-04T05:00Z", "2021-04-08T05:00Z"]),
    ("B019", "1 * * * *", "UTC", {}, "2020-01-01T10:00:59.500Z", ["2020-01-01T10:01Z", "2020-01-01T11:01Z"]),
    ("B021", "*/30 * * * * *", "UTC", {"has_seconds": True}, "2026-01-01T00:00:00Z",
     ["2026-01-01T00:00Z", "2026-01-01T00:01Z", "2026-01-01T00:01Z", "2026-01-01T00:02Z"]),
    ("B022", "0 22-23,0-2 * * *", "UTC", {}, "2024-01-01T12:00Z",
     ["2024-01-01T22:00Z", "2024-01-01T23:00Z", "2024-01-02T00:00Z", "2024-01-02T01:00Z", "2024-01-02T02:00Z",
      "2024-01-02T22:00Z"]),
    ("B023", "0 0 1 */2 *", "UTC", {}, "2019-02-01T00:00Z",
     ["2019-03-01T00:00Z", "2019-05-01T00:00Z", "2019-07-01T00:00Z"]),
    ("B026", "0 6 * * 1", "Europe/Prague", {}, "2026-08-03T04:00Z", ["2026-08-10T04:00Z", "2026-08-17T04:00Z"]),
    ("B030", "20 */4 * * *", "America/Los_Angeles", {}, "2023-03-12T04:20Z",
     ["2023-03-12T08:20Z", "2023-03-12T11:20Z", "2023-03-12T15:20Z"]),
    ("B031", "0 0 * * 7", "UTC", {}, "2024-01-01T00:00Z", ["2024-01-07T00:00Z", "2024-01-14T00:00Z"]),
    ("B031", "0 0 * * 5-7", "UTC", {}, "2024-01-01T00:00Z",
     ["2024-01-05T00:00Z", "2024-01-06T00:00Z", "2024-01-07T00:00Z", "2024-01-12T00:00Z"]),
    ("B031", "0 0 * * mon-sun", "UTC", {}, "2024-01-01T00:00Z", ["2024-01-02T00:00Z", "2024-01-03T00:00Z"]),
    ("B032", "0 * * * *", "UTC", {}, "2025-10-05T02:00Z", ["2025-10-05T03:00Z", "2025-10-05T04:00Z"]),
    ("B034", "0,15,30,45 6-22 * * *", "Europe/Brussels", {}, "2023-10-28T20:44Z",
     ["2023-10-28T20:45Z",
      *(f"{at('2023-10-29T05:00Z') + timedelta(minutes=15 * each):%Y-%m-%dT%H:%MZ}" for each in range(68)),
      "2023-10-30T05:00Z"]),
    ("B035", "45 1 * * *", LORD_HOWE, {"repeated": "first"}, "2026-04-04T00:00Z",
     ["2026-04-04T14:45Z", "2026-04-05T15:15Z"]),
    ("B035", "45 1 * * *", LORD_HOWE, {"repeated": "second"}, "2026-04-04T00:00Z",
     ["2026-04-04T15:15Z", "2026-04-05T15:15Z"]),
    ("B035", "45 1 * * *", LORD_HOWE, {"repeated": "both"}, "2026-04-04T00:00Z",
     ["2026-04-04T14:45Z", "2026-04-04T15:15Z", "2026-04-05T15:15Z"]),
    ("B036", "15 2 * * 0", LORD_HOWE, {"missing": "skip"}, "2025-09-28T00:00Z",
     ["2025-10-11T15:15Z", "2025-10-18T15:15Z"]),
    ("B036", "15 2 * * 0", LORD_HOWE, {"missing": "next_valid"}, "2025-09-28T00:00Z",
     ["2025-10-04T15:30Z", "2025-10-11T15:15Z"]),
]  # fmt: skip


@pytest.mark.parametrize(
    ("expression", "zone", "options", "start", "expected"),
    [pytest.param(*case[1:], id=f"{case[0]}-{number}") for number, case in enumerate(CASES)],
)
def test_cron_case_has_expected_occurrences(expression, zone, options, start, expected):
    recurrence = Recurrence(cron=expression, zone=zone, **options)

    assert following(recurrence, start, len(expected)) == expected


@pytest.mark.parametrize(
    ("case", "expression"),
    [
        ("B015", "0 0 31 2 *"),
        ("B015", "0 0 30 2 *"),
        ("B020", "*/0 * * * *"),
        ("B020", "5-5/0 * * * *"),
        ("B020", "59-0/0 * * * *"),
        ("B020", "* * 31-1/0 * *"),
        ("B021", "*/30 * * * * *"),
        ("B022", "0 22-2 * * *"),
        ("B031", "0 0 * * fri-mon"),
    ],
)
def test_invalid_expression_raises_invalid_schedule(case, expression):
    with pytest.raises(InvalidSchedule) as refused:
        Recurrence(cron=expression, zone="UTC")

    assert refused.value.code == "invalid_schedule"


def test_next_previous_and_match_agree_about_a_time_that_does_not_exist():
    hourly = Recurrence(cron="0 * * * *", zone=LORD_HOWE)
    half_past_two = at("2019-10-05T15:30Z")  # 02:30 local time, which the clock jumps to from 02:00.

    assert hourly.previous_before(at("2019-10-05T16:00Z")) == at("2019-10-05T14:30Z")
    assert hourly.next_after(at("2019-10-05T14:30Z")) == at("2019-10-05T16:00Z")
    assert not hourly.matches(half_past_two)
    assert hourly.matches(at("2019-10-05T16:00Z"))


def test_previous_occurrence_is_in_the_past_and_agrees_with_next():
    weekly = Recurrence(cron="10 3 * * 0", zone="Europe/Prague")
    assert weekly.previous_before(at("2025-10-19T10:00Z")) == at("2025-10-19T01:10Z")

    for missing, expected in (("skip", "2024-03-09T07:00Z"), ("next_valid", "2024-03-10T07:00Z")):
        daily = Recurrence(cron="0 2 * * *", zone=NEW_YORK, missing=missing)
        assert daily.previous_before(at("2024-03-10T07:30Z")) == at(expected)
        assert daily.next_after(at("2024-03-10T07:30Z")) == at("2024-03-11T06:00Z")

    for repeated, expected in (
        ("first", "2024-11-03T05:00Z"),
        ("both", "2024-11-03T05:00Z"),
        ("second", "2024-11-02T05:00Z"),
    ):
        daily = Recurrence(cron="0 1 * * *", zone=NEW_YORK, repeated=repeated)
        assert daily.previous_before(at("2024-11-03T05:30Z")) == at(expected)


@pytest.mark.parametrize(
    ("grace_seconds", "jobs"), [pytest.param(300, 1, id="within the grace"), pytest.param(10, 0, id="past it")]
)
def test_occurrence_during_deploy_runs_within_grace_or_is_missed(grace_seconds, jobs):
    noon = Recurrence(cron="0 12 * * *", zone=NEW_YORK)
    rule = MisfireRule(MisfirePolicy.SKIP, grace=timedelta(seconds=grace_seconds))

    decision = decide(noon, rule, at("2024-09-11T16:00Z"), now=at("2024-09-11T16:00:30Z"))

    assert [each.scheduled_for for each in decision.due] == [at("2024-09-11T16:00Z")] * jobs
    assert (decision.dropped is not None) is (jobs == 0)
    assert decision.next_run_at == at("2024-09-12T16:00Z")


def test_changed_expression_does_not_trigger_past_occurrences():
    changed = Recurrence(cron="0 0 11 * *", zone="UTC")

    assert changed.next_after(at("2015-05-12T10:00Z")) == at("2015-06-11T00:00Z")


def test_changed_time_zone_does_not_trigger_past_occurrences():
    moved = Recurrence(cron="0 5 1 * *", zone="Europe/Berlin")

    assert moved.next_after(at("2016-05-17T14:00Z")) == at("2016-06-01T03:00Z")


@pytest.mark.slow
def test_process_time_zone_has_no_effect():
    program = (
        "from datetime import datetime\n"
        "from django_pgbroker.domain.schedules.recurrence import Recurrence\n"
        "for cron, zone in (('0 * * * *', 'UTC'), ('0 0 * * *', 'Europe/Nicosia')):\n"
        "    asked = datetime.fromisoformat('2025-10-05T02:00Z')\n"
        "    print(*(each.isoformat() for each in Recurrence(cron=cron, zone=zone).list_next(asked, 2)))\n"
    )
    processes = [
        subprocess.Popen([sys.executable, "-c", program], env={**os.environ, "TZ": zone}, stdout=PIPE, text=True)
        for zone in ("Australia/Sydney", "UTC", "America/Caracas")
    ]
    answers = {process.communicate()[0] for process in processes}

    assert answers == {
        "2025-10-05T03:00:00+00:00 2025-10-05T04:00:00+00:00\n2025-10-05T21:00:00+00:00 2025-10-06T21:00:00+00:00\n"
    }
