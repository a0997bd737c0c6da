"""A schedule that can't create its occurrences is logged and retried with backoff, without blocking others."""

import json
from datetime import timedelta

import pytest

from django_pgbroker.registry import registry
from tests.fixtures.schedules import JOB, NOON, begin_scheduler
from tests.operations.test_overlaps import TEMPLATE

MINUTE = timedelta(minutes=1)
SECOND = timedelta(seconds=1)


@pytest.fixture(autouse=True)
def noon(schedules):
    schedules.set_clock(NOON)


@pytest.fixture
def healthy(schedules):
    """Working schedules that are due at the same time as the schedules under test."""
    return [
        schedules.add("one", cron="* * * * *"),
        schedules.add("group", cron="* * * * *", run_group=TEMPLATE),
        schedules.add("behind", cron="* * * * *", overlap="queue_behind"),
    ]


def check_others(schedules, healthy):
    assert [len(schedules.made(schedule)) for schedule in healthy] == [1, 1, 1]
    assert [schedules.state(schedule, "failures") for schedule in healthy] == [0, 0, 0]


def stored_definition(**options):
    return json.dumps({"job": JOB, "tz": "UTC", "cron": "* * * * *", **options})


class UnprintableError(Exception):
    def __str__(self):
        raise RuntimeError("no text")


class UnstorableError(Exception):
    """An exception whose message PostgreSQL can't store."""

    def __init__(self):
        super().__init__("\udcff is \x00 odd\nand long")


@pytest.mark.parametrize(
    ("definition", "reason"),
    [
        (stored_definition(job="gone.job"), "gone.job"),
        (stored_definition(arguments={"text": 7, "self": 1}, job="tests.add"), "tests.add"),
        (stored_definition(tz="Atlantis/Capital"), "Atlantis/Capital"),
        (stored_definition(cron="61 * * * *"), "minute"),
        (stored_definition(priority="unheard-of"), "unheard-of"),
        (stored_definition(colour="red"), "colour"),
        ('"text"', "dict"),
        ("[]", "dict"),
        ("{}", "tz"),
        (stored_definition(run_group={"jobs": {"a": {"job": "gone.job"}}}, job=None), "gone.job"),
        (stored_definition(run_group=TEMPLATE, job=None, jitter=200, grace="long"), "grace"),
        (stored_definition(job="tests.add", arguments={"left": 1, "middle": 2}, overlap="queue_behind"), "middle"),
    ],
)
def test_invalid_definition_is_reported_and_does_not_block_other_schedules(schedules, healthy, definition, reason):
    broken = schedules.insert("a broken one", definition, NOON)
    other = schedules.add("z last", cron="* * * * *")

    tick = schedules.tick()

    [failed] = tick.failed
    assert (failed.id, failed.name, failed.tenant, failed.failures) == (broken, "a broken one", "default", 1)
    assert reason in failed.reason
    assert schedules.state(broken, "failures", "failed_count", "failure", "failed_at", "next_run_at", "wake_at") == (
        1, 1, failed.reason, NOON, NOON, NOON + 5 * SECOND,
    )  # fmt: skip
    assert schedules.runs(broken) == []
    assert len(schedules.made(other)) == 1
    check_others(schedules, healthy)
    assert schedules.rows.one("select count(*) from pgbroker.run_group") == 1


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (ValueError("first line\nsecond line"), "ValueError: first line"),
        (KeyError(), "KeyError"),
        (UnprintableError(), "UnprintableError"),
        (UnstorableError(), "UnstorableError: \\udcff is \\x00 odd"),
        (ValueError("x" * 5000), "ValueError: xxx"),
    ],
)
def test_middleware_error_is_reported_and_occurrence_is_retried(schedules, settings, error, reason):
    schedule = schedules.add(cron="* * * * *")
    group = schedules.add("group", cron="* * * * *", run_group=TEMPLATE)
    settings.PGBROKER = {"MIDDLEWARE": [f"{__name__}.Raising"]}
    Raising.error = error
    tick = schedules.tick()
    assert [each.reason[:1000] for each in tick.failed] == [each.reason for each in tick.failed]
    assert [each.reason.startswith(reason) for each in tick.failed] == [True, True]
    settings.PGBROKER = {}
    schedules.set_clock(NOON + 5 * SECOND)
    assert schedules.tick().made == 2
    assert len(schedules.made(schedule)) == len(schedules.made(group)) == 1
    assert schedules.state(schedule, "failures", "failure", "failed_at", "failed_count") == (0, None, None, 1)


class Raising:
    """A middleware that raises while capturing headers."""

    error: Exception

    @staticmethod
    def capture_headers():
        raise Raising.error


def test_broken_schedule_backs_off_up_to_five_minutes(schedules):
    broken = schedules.insert("broken", stored_definition(job="gone.job"), NOON)
    waits, now = [], NOON
    for _ in range(9):
        [failed] = schedules.tick().failed
        waits.append(int((schedules.state(broken, "wake_at") - now).total_seconds()))
        assert schedules.tick().failed == []
        now = schedules.state(broken, "wake_at")
        schedules.set_clock(now)
    assert waits == [5, 10, 20, 40, 80, 160, 300, 300, 300]
    assert failed.failures == 9
    assert schedules.state(broken, "next_run_at") == NOON


def test_occurrence_is_created_if_job_type_returns_within_grace_period(schedules):
    job_type = registry.forget(JOB)
    broken = schedules.insert("broken", stored_definition(), NOON)
    assert len(schedules.tick().failed) == 1
    registry.register(job_type)
    schedules.set_clock(NOON + 5 * SECOND)
    assert schedules.tick().made == 1
    assert schedules.made(broken) == [NOON]


def test_misfire_policy_applies_after_schedule_recovers(schedules):
    job_type = registry.forget(JOB)
    broken = schedules.insert("broken", stored_definition(misfire="skip"), NOON)
    schedules.tick()
    registry.register(job_type)
    schedules.set_clock(NOON + 10.5 * MINUTE)
    assert schedules.tick().made == 1
    assert [run.state for run in schedules.runs(broken)] == [1, 0]
    assert schedules.state(broken, "missed_count") == 10


def take_key(schedules, schedule):
    schedules.rows.run(
        "insert into pgbroker.job_name (tenant_id, name, job_id) values ((select min(id) from pgbroker.tenant), %s, 9)",
        f"schedule:{schedule}:{NOON.isoformat()}",
    )


def test_taken_job_key_fails_only_its_own_schedule(schedules, healthy):
    taken = schedules.add("taken", cron="* * * * *")
    more = [schedules.add(f"more {number}", cron="* * * * *") for number in range(5)]
    take_key(schedules, taken)

    tick = schedules.tick()

    assert [each.id for each in tick.failed] == [taken]
    assert tick.made == 8
    assert [len(schedules.made(schedule)) for schedule in more] == [1] * 5
    assert schedules.runs(taken) == []
    check_others(schedules, healthy)
    # After the grace period, a later occurrence is due, and its key is free.
    schedules.set_clock(NOON + 2 * MINUTE)
    schedules.tick()
    assert schedules.state(taken, "failures") == 0
    assert schedules.made(taken)


def test_partly_created_run_group_is_rolled_back(schedules, healthy):
    template = {"jobs": {"a": {"job": JOB}, "b": {"job": "tests.add", "depends_on": "a"}}}
    broken = schedules.add("broken", cron="* * * * *", run_group=template)
    [failed] = schedules.tick().failed
    assert failed.id == broken
    assert schedules.rows.one("select count(*) from pgbroker.run_group") == 1
    assert schedules.runs(broken) == []
    check_others(schedules, healthy)


def test_a_failure_is_logged_with_the_name_of_the_schedule(schedules, gateway, caplog):
    schedules.insert("nightly", stored_definition(job="gone.job"), NOON)
    tick_result = begin_scheduler(gateway).tick(gateway, 10)
    for report in tick_result.reports:
        report()
    [record] = [each for each in caplog.records if getattr(each, "event", "") == "schedule.failed"]
    assert (record.levelname, record.fields["schedule"], record.fields["failures"]) == ("WARNING", "nightly", 1)


def test_missed_occurrences_are_logged(schedules, gateway, caplog):
    caplog.set_level("INFO", "django_pgbroker")
    schedules.add("nightly", since=NOON - 5 * MINUTE, cron="* * * * *", misfire="skip")
    for report in begin_scheduler(gateway).tick(gateway, 10).reports:
        report()
    [record] = [each for each in caplog.records if getattr(each, "event", "") == "schedule.missed"]
    assert (record.fields["schedule"], record.fields["count"]) == ("nightly", 4)


def test_many_broken_schedules_do_not_starve_healthy_ones(schedules):
    for number in range(30):
        schedules.insert(f"broken {number}", stored_definition(job="gone.job"), NOON - 10 * MINUTE)
    schedule = schedules.add(cron="* * * * *")
    assert schedules.tick(batch=30).has_more
    assert schedules.tick(batch=30).made == 1
    assert schedules.made(schedule) == [NOON]
