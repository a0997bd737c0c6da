"""Declaring schedules in code or settings, and syncing them to the database."""

import inspect
import threading
from datetime import datetime, timedelta

import pytest

from django_pgbroker import (
    ActionRefused,
    ConfigurationError,
    InvalidSchedule,
    create_schedule,
    cron,
    disable_schedule,
    enable_schedule,
    every,
    job,
    once,
    sync_schedules,
)
from django_pgbroker.domain.schedules.declared import ScheduleOptions
from django_pgbroker.domain.schedules.spec import SCHEDULE_OPTIONS
from django_pgbroker.models import AuditEntry, JobPayload, Schedule
from django_pgbroker.operations.setup.installation import prepare_database
from django_pgbroker.registry import registry
from tests.fixtures.schedules import JOB, NOON
from tests.messages import mentioning, mentions

HOUR = timedelta(hours=1)
HOURLY = {"job": JOB, "cron": "0 * * * *", "tz": "UTC"}


@pytest.fixture(autouse=True)
def noon(schedules):
    """Freeze the database clock at noon."""
    schedules.set_clock(NOON)


@pytest.fixture
def declare():
    """Return a function that registers a job type with the given schedules, replacing any earlier registration."""

    def declare(schedule):
        registry.forget("shop.report")
        return job("shop.report", schedule=schedule)(lambda text="": text)

    yield declare
    registry.forget("shop.report")


@pytest.fixture
def declare_setting(settings):
    """Return a function that sets ``PGBROKER["SCHEDULES"]``."""

    def declare(schedules, **more):
        settings.PGBROKER = {**settings.PGBROKER, "SCHEDULES": schedules, **more}

    return declare


def named(name: str) -> Schedule:
    return Schedule.objects.get(name=name)


def test_a_decorated_handler_and_the_settings_declare_schedules(declare, declare_setting):
    declare(cron("0 7 * * mon-fri", tz="Europe/Berlin", arguments={"text": "x"}, priority=5))
    declare_setting({"hourly": {**HOURLY, "tenant": "acme"}})

    report = sync_schedules()

    assert sorted(report.created) == ["hourly", "shop.report"]
    made = named("shop.report")
    assert (made.owner, made.created_by, made.next_run_at) == ("code", "code", NOON.replace(day=1, month=12, hour=6))
    assert made.definition["arguments"] == {"text": "x"}
    assert named("hourly").tenant.name == "acme"
    assert set(AuditEntry.objects.values_list("action", "actor")) == {("schedule.sync", "code")}


def test_a_second_sync_writes_nothing(declare):
    declare([cron("0 7 * * *", tz="UTC", name="early"), every(HOUR, name="hourly"), once(NOON + HOUR, name="once")])
    assert len(sync_schedules().created) == 3
    before = list(Schedule.objects.order_by("id").values())

    report = sync_schedules()

    assert sorted(report.unchanged) == ["early", "hourly", "once"]
    assert list(Schedule.objects.order_by("id").values()) == before
    assert AuditEntry.objects.count() == 3


def test_migrate_syncs(declare):
    declare(every(HOUR))
    prepare_database("default")

    assert named("shop.report").next_run_at == NOON + HOUR


def test_changed_timing_takes_effect_from_the_sync(declare, schedules):
    declare(cron("0 * * * *", tz="UTC"))
    sync_schedules()
    schedules.set_clock(NOON + 3 * HOUR)
    declare(cron("30 * * * *", tz="UTC"))

    assert sync_schedules().changed == ["shop.report"]

    assert named("shop.report").next_run_at == NOON + 3.5 * HOUR
    assert schedules.tick().made == 0


def test_manually_disabled_schedule_stays_disabled(declare, schedules):
    declare(cron("0 * * * *", tz="UTC"))
    sync_schedules()
    disable_schedule("shop.report", actor="olga", reason="too loud")
    declare(cron("30 * * * *", tz="UTC"))

    sync_schedules()

    assert (named("shop.report").is_enabled, named("shop.report").disabled_reason) == (False, "too loud")
    schedules.set_clock(NOON + 2 * HOUR)
    assert schedules.tick().made == 0


def test_schedule_removed_from_code_stops_and_restarts_without_catching_up(declare, schedules):
    declare(cron("0 * * * *", tz="UTC"))
    sync_schedules()
    declare(None)

    assert sync_schedules().removed == ["shop.report"]
    assert sync_schedules().removed == []
    schedules.set_clock(NOON + 3 * HOUR)
    assert schedules.tick().made == 0
    assert named("shop.report").removed_at == NOON

    declare(cron("0 * * * *", tz="UTC"))
    assert sync_schedules().restored == ["shop.report"]
    assert named("shop.report").removed_at is None
    assert named("shop.report").next_run_at == NOON + 4 * HOUR
    assert schedules.tick().made == 0


def test_restoring_schedule_audits_old_and_new_definitions(declare):
    declare(cron("0 * * * *", tz="UTC"))
    sync_schedules()
    declare(None)
    sync_schedules()
    declare(cron("30 * * * *", tz="UTC"))
    sync_schedules()

    entry = AuditEntry.objects.latest("id")
    assert (entry.before["is_removed"], entry.before["definition"]["cron"]) == (True, "0 * * * *")
    assert (entry.after["is_removed"], entry.after["definition"]["cron"]) == (False, "30 * * * *")


def test_manually_disabled_schedule_is_restored_as_disabled(declare, schedules):
    declare(cron("0 * * * *", tz="UTC"))
    sync_schedules()
    disable_schedule("shop.report", actor="olga")
    declare(None)
    sync_schedules()
    with pytest.raises(ActionRefused, match=mentioning("shop.report", named("shop.report").owner)):
        enable_schedule("shop.report", actor="olga")
    declare(cron("0 * * * *", tz="UTC"))

    assert sync_schedules().restored == ["shop.report"]

    assert (named("shop.report").is_enabled, named("shop.report").removed_at) == (False, None)


def test_schedule_that_has_ended_syncs_and_is_never_due(declare, schedules):
    """A new database may be synced with declarations that ended years ago."""
    declare([once(NOON - HOUR, name="party"), every(HOUR, end=NOON - HOUR, name="campaign")])

    assert sorted(sync_schedules().created) == ["campaign", "party"]
    assert sync_schedules().refused == {}

    schedules.set_clock(NOON + 3 * HOUR)
    assert schedules.tick().made == 0
    assert set(Schedule.objects.values_list("next_run_at", flat=True)) == {None}


def test_end_in_the_past_stops_declared_schedule(declare, schedules):
    declare(every(HOUR))
    sync_schedules()
    declare(every(HOUR, end=NOON))

    assert sync_schedules().changed == ["shop.report"]

    schedules.set_clock(NOON + 3 * HOUR)
    assert schedules.tick().made == 0
    assert named("shop.report").definition["end"] == NOON.isoformat()


def test_one_off_schedule_does_not_run_again_after_sync(declare, schedules):
    declare(once(NOON + HOUR, arguments={"text": "a"}))
    sync_schedules()
    schedules.set_clock(NOON + HOUR)
    assert schedules.tick().made == 1

    assert sync_schedules().unchanged == ["shop.report"]
    declare(once(NOON + HOUR, arguments={"text": "b"}))
    assert sync_schedules().changed == ["shop.report"]
    schedules.set_clock(NOON + 2 * HOUR)
    assert schedules.tick().made == 0


def test_changing_arguments_keeps_due_occurrence(declare, schedules):
    declare(every(HOUR, arguments={"text": "a"}))
    sync_schedules()
    schedules.set_clock(NOON + HOUR)
    declare(every(HOUR, arguments={"text": "b"}))

    sync_schedules()

    assert schedules.tick().made == 1
    assert JobPayload.objects.get().arguments == {"text": "b"}


def test_two_code_bases_leave_each_others_schedules_alone(declare_setting):
    declare_setting({"a": HOURLY})
    sync_schedules()
    declare_setting({"b": HOURLY}, SCHEDULE_OWNER="billing")

    report = sync_schedules()

    assert (report.created, report.removed) == (["b"], [])
    assert named("a").removed_at is None
    declare_setting({"a": HOURLY, "b": HOURLY}, SCHEDULE_OWNER="billing")
    assert mentions(sync_schedules().refused["a"], "'code'")


def test_taken_name_and_unknown_job_type_do_not_stop_the_sync(declare_setting, caplog):
    create_schedule("mine", HOURLY, actor="olga")
    declare_setting({"mine": {**HOURLY, "cron": "1 * * * *"}, "odd": {**HOURLY, "job": "shop.nobody"}, "good": HOURLY})

    report = sync_schedules()

    assert report.created == ["good"]
    assert set(report.refused) == {"mine", "odd"}
    assert "shop.nobody" in report.refused["odd"]
    assert named("mine").owner is None
    assert named("mine").definition["cron"] == "0 * * * *"
    message = [record.fields["schedule"] for record in caplog.records if record.event == "schedule.refused"]
    assert sorted(message) == ["mine", "odd"]


def test_duplicate_name_error_names_both_declarations(declare, declare_setting):
    declare(cron("0 7 * * *", tz="UTC", name="daily"))
    declare_setting({"daily": HOURLY})

    with pytest.raises(ConfigurationError, match=mentioning("daily", "shop.report", "SCHEDULES")):
        sync_schedules()
    prepare_database("default")
    assert not Schedule.objects.exists()


@pytest.mark.parametrize(
    ("make", "error", "message"),
    [
        (lambda: cron("0 25 * * *", tz="UTC"), InvalidSchedule, "hour"),
        (lambda: cron("0 7 * * *", tz="Berlin"), InvalidSchedule, "tz"),
        (lambda: every(timedelta(seconds=0.5)), InvalidSchedule, "every"),
        (lambda: once(datetime(2030, 1, 1)), InvalidSchedule, "at"),
        (lambda: cron("0 7 * * *", tz="UTC", job="shop.x"), InvalidSchedule, "job"),
        (lambda: cron("0 7 * * *", tz="UTC", misfires="skip"), InvalidSchedule, "misfire"),
        (lambda: job("shop.bad", schedule="0 7 * * *"), ConfigurationError, "shop.bad"),
        (lambda: job("shop.bad", schedule=every(60))(lambda day: day), ConfigurationError, mentioning("'day'")),
        (
            lambda: job("shop.bad", schedule=every(60, name="odd", arguments={"colour": "red"}))(lambda day="": day),
            ConfigurationError,
            mentioning("odd", "shop.bad", "colour"),
        ),
        (lambda: job("shop.bad", schedule=[every(60), every(90)]), ConfigurationError, mentioning("shop.bad", "name=")),
    ],
)
def test_invalid_schedule_is_rejected_at_declaration(make, error, message):
    with pytest.raises(error, match=message):
        make()


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ([], mentioning("SCHEDULES", "[]")),
        ({"a": "0 7 * * *"}, mentioning("['a']", "0 7 * * *")),
        ({"a": {**HOURLY, "cron": "61 * * * *"}}, mentioning("['SCHEDULES']['a']", "minute")),
        ({"a": {**HOURLY, "tenant": ""}}, "tenant"),
        ({7: HOURLY}, mentioning("name", 7)),
    ],
)
def test_invalid_setting_error_names_the_schedule(declare_setting, setting, message):
    declare_setting(setting)
    with pytest.raises(ConfigurationError, match=message):
        sync_schedules()


@pytest.mark.parametrize(("make", "own"), [(cron, {"expression"}), (every, {"interval"}), (once, {"at"})])
def test_every_schedule_option_can_be_given_in_code(make, own):
    """The typed options must match the options accepted at runtime."""
    assert set(ScheduleOptions.__annotations__) == set(SCHEDULE_OPTIONS) - {
        "job",
        "run_group",
        "cron",
        "every",
        "at",
        "tz",
    }
    assert own | {"tz", "name", "tenant", "words"} == set(inspect.signature(make).parameters)


def test_concurrent_syncs_create_each_schedule_once(declare):
    declare([every(HOUR, name=f"s{number}") for number in range(20)])
    reports = []

    def sync():
        from django.db import connection

        try:
            reports.append(sync_schedules())
        finally:
            connection.close()

    threads = [threading.Thread(target=sync) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(30)

    assert sorted(len(report.created) for report in reports) == [0, 0, 20]
    assert Schedule.objects.count() == 20
