"""The schedule form: preview, validation, saving and concurrent edits."""

import json
from datetime import UTC, date, datetime, time, timedelta
from itertools import product
from typing import Any

import pytest
from django.contrib.auth.models import User
from django.test import Client

from django_pgbroker import job
from django_pgbroker.admin.schedules import form as form_module
from django_pgbroker.admin.schedules.form import ScheduleForm
from django_pgbroker.admin.schedules.timing import REPEAT_FIELDS, Repeat
from django_pgbroker.domain.actions import CREATE_SCHEDULE
from django_pgbroker.domain.schedules.occurrence_states import Cause
from django_pgbroker.domain.schedules.spec import read_schedule
from django_pgbroker.models import AuditEntry, JobPayload, Schedule
from django_pgbroker.registry import registry
from tests import factories
from tests.admin.pages import detail_url, levels_of, list_url, notices_in
from tests.admin.schedules import GROUP, NEW, ONLY_GROUP, form_errors, make, send, text_of
from tests.fixtures.schedules import Schedules
from tests.messages import mentions

pytestmark = [pytest.mark.django_db, pytest.mark.usefixtures("receipts")]

WORKDAYS = ["mon", "tue", "wed", "thu", "fri"]


def test_form_saves_the_schedule_and_audits_the_user(operator: Client):
    page = send(operator, tz="Europe/Berlin", cron="0 7 * * mon-fri", jitter="5 min", overlap="skip", queue="")

    assert "created." in page.content.decode()
    stored = Schedule.objects.get()
    assert stored.definition == read_schedule(
        {
            "job": "shop.send_receipt",
            "arguments": {"order_id": 7},
            "cron": "0 7 * * mon-fri",
            "tz": "Europe/Berlin",
            "jitter": 300,
            "overlap": "skip",
        }
    ).as_json() | {"grace": stored.definition["grace"]}
    entry = AuditEntry.objects.get()
    assert (entry.actor, entry.action, entry.source, entry.reason) == ("root", "schedule.create", "ui", "asked for")


def test_preview_shows_the_next_ten_runs_and_saves_nothing(operator: Client):
    page = send(operator, button="preview", tz="Europe/Berlin", cron="30 2 * * *").content.decode()

    shown = page.partition('id="preview"')[2]
    assert mentions(shown, "02:30", "Europe/Berlin")
    assert shown.count(" CET<") + shown.count(" CEST<") == 10
    assert 'value="30 2 * * *"' in page
    assert not Schedule.objects.exists()
    assert not AuditEntry.objects.exists()


def test_preview_explains_daylight_saving_changes(operator: Client):
    changes = {"cron": "30 2 25-31 3 *", "tz": "Europe/Berlin", "start": "2090-03-01", "end": "2099-01-01"}
    page = send(operator, button="preview", **changes).content.decode()
    assert any(mentions(cell, "02:30", "03:00") for cell in page.partition('id="preview"')[2].split("<td>")[1:])


@pytest.mark.parametrize(
    ("changes", "field", "expected_text"),
    [
        ({"cron": "61 * * * *"}, "cron", "61"),
        ({"cron": "*/30 * * * * *"}, "cron", "seconds"),
        ({"cron": ""}, "cron", "required"),
        ({"repeat": "weekly", "time": "07:30"}, "weekdays", "day"),
        ({"repeat": "weekly", "weekdays": "mon", "time": "25:00"}, "time", "time"),
        ({"repeat": "monthly", "month_day": "31", "time": "07:30"}, "month_day", "31"),
        ({"repeat": "interval", "every": "999999999", "unit": "weeks"}, "every", "3660 d"),
        ({"timeout": "999999999 w"}, "timeout", "366 d"),
        ({"tz": "EST"}, "tz", "America/New_York"),
        ({"tz": "Europe/Berlni"}, "tz", "Europe/Berlin"),
        ({"tz": ""}, "tz", "required"),
        ({"jitter": "5 apples"}, "jitter", "15 min"),
        ({"jitter": "2 d"}, "jitter", "1 d"),
        ({"grace": "0 s"}, "grace", "31 d"),
        ({"catch_up_count": "1001"}, "catch_up_count", "1000"),
        ({"catch_up_window": "9999 d"}, "catch_up_window", "366 d"),
        ({"end": "soon"}, "end", "2026-05-05 12:00"),
        ({"start": "2026-03-29 02:30", "tz": "Europe/Berlin"}, "start", "Europe/Berlin"),
        ({"start": "2026-10-25 02:30", "tz": "Europe/Berlin"}, "start", "+02:00"),
        ({"start": "2027-01-01", "end": "2026-12-31"}, "end", "start"),
        ({"anchor": "2027-01-01"}, "anchor", "interval"),
        ({"end": "2001-01-01"}, "end", "UTC"),
        ({"repeat": "once", "at": "2001-01-01 07:00"}, "at", "UTC"),
        ({"argument.order_id": "seven"}, "argument.order_id", "integer"),
        ({"argument.order_id": ""}, "argument.order_id", "required"),
        (ONLY_GROUP | {"run_group": "[1]"}, "run_group", "JSON"),
        ({"job": ""}, "job", "group"),
        ({"run_group": GROUP}, "job", "run_group"),
        (ONLY_GROUP | {"run_group": '{"jobs": {"a": {"job": "shop.nothing"}}}'}, "run_group", "shop.nothing"),
        (ONLY_GROUP | {"run_group": '{"jobs": {"a": {}}}'}, "run_group", "job type"),
        ({"priority": "101"}, "priority", "-100"),
        ({"priority": "urgentest"}, "priority", "urgentest"),
        ({"max_attempts": "5000"}, "max_attempts", "1000"),
        ({"timeout": "9999 d"}, "timeout", "366 d"),
        ({"queue": "nowhere"}, "queue", "nowhere"),
        ({"misfire": "perhaps"}, "misfire", "perhaps"),
        ({"name": "#1"}, "name", "#"),
        ({"name": ""}, "name", "required"),
        ({"name": "\x1b"}, "name", "name"),
    ],
)  # fmt: skip
def test_invalid_input_is_a_field_error_and_saves_nothing(
    operator: Client, changes: dict[str, str], field: str, expected_text: str
):
    wrong = form_errors(send(operator, **changes))

    assert list(wrong) == [field]
    assert expected_text in wrong[field][0]
    assert not Schedule.objects.exists()
    assert not AuditEntry.objects.exists()


def test_duplicate_name_is_a_field_error(operator: Client):
    make()
    assert "already" in form_errors(send(operator))["name"][0]
    assert Schedule.objects.count() == 1


def test_run_group_schedule_is_saved_and_displayed(operator: Client):
    page = send(operator, job="", run_group=GROUP).content.decode()

    assert Schedule.objects.get().definition["run_group"]["jobs"]["mail"]["depends_on"] == ["load"]
    assert mentions(page, "load", "mail", "shop.send_receipt")
    assert "2 jobs" in text_of(operator, list_url("schedule"))


def test_times_are_interpreted_in_the_schedules_time_zone(operator: Client):
    send(operator, repeat="once", at="2099-07-01 07:00", tz="America/New_York")
    assert Schedule.objects.get().next_run_at == datetime(2099, 7, 1, 11, tzinfo=UTC)


@pytest.mark.parametrize(
    ("entered", "stored"),
    [
        ({"repeat": "weekly", "weekdays": WORKDAYS, "time": "07:30"}, {"cron": "30 7 * * mon-fri"}),
        ({"repeat": "weekly", "weekdays": ["sun", "wed"], "time": "00:00"}, {"cron": "0 0 * * wed,sun"}),
        ({"repeat": "weekly", "weekdays": [*WORKDAYS, "sat", "sun"], "time": "23:05"}, {"cron": "5 23 * * *"}),
        ({"repeat": "monthly", "month_day": "L", "time": "18:00", "has_seconds": "on"}, {"cron": "0 18 L * *"}),
        ({"repeat": "interval", "every": "1", "unit": "days", "time": "never"}, {"every": 86_400}),
        ({"every": "often", "grace": "1 day 2 Hours"}, {"cron": "0 9 * * *", "grace": 93_600}),
    ],
)
def test_only_the_chosen_timing_is_saved(operator: Client, entered: dict[str, Any], stored: dict[str, Any]):
    send(operator, **entered)
    expected = {"job": "shop.send_receipt", "arguments": {"order_id": 7}, "tz": "UTC", **stored}
    assert Schedule.objects.get().definition == read_schedule(expected).as_json()


@pytest.mark.parametrize("button", ["confirmed", "preview"])
def test_choosing_a_job_type_first_shows_its_arguments(operator: Client, button: str):
    form = send(operator, button=button, shown_job="", repeat="weekly", weekdays=WORKDAYS, time="07:30").context["form"]

    assert not form.errors
    assert not Schedule.objects.exists()
    assert {"argument.order_id", "argument.note"} < form.fields.keys()
    assert [form[name].value() for name in ("name", "weekdays", "time")] == ["receipts", WORKDAYS, "07:30"]


def open_edit_form(browser: Client, schedule: Schedule) -> dict[str, Any]:
    """Return the values that a browser would post for the untouched form."""
    context = browser.post(f"{list_url('schedule')}{schedule.pk}/edit/").context
    values = {each.name: each.value() for each in context["form"] if each.value() not in (None, False)}
    for name, value in values.items():
        if isinstance(value, str):
            values[name] = value.replace("\n", "\r\n")
        elif isinstance(value, time):
            values[name] = f"{value:%H:%M}"
    return {**values, **dict(context["hidden"]), "confirmed": "1"}


def save(browser: Client, schedule: Schedule, values: dict[str, Any]) -> Any:
    return browser.post(f"{list_url('schedule')}{schedule.pk}/edit/", values, follow=True)


EVERY_OPTION = {
    "cron": None, "every": timedelta(hours=30), "anchor": datetime(2026, 10, 25, 1, 30, 0, 5, tzinfo=UTC),
    "end": datetime(2099, 1, 1, tzinfo=UTC), "misfire": "catch_up", "grace": 90, "catch_up_count": 3,
    "catch_up_window": 7_200, "overlap": "cancel_previous", "priority": -3, "timeout": 61, "repeated": "both",
    "max_attempts": 2, "jitter": 3_661, "tags": ["monthly"],
}  # fmt: skip


@pytest.mark.parametrize(
    ("options", "shown"),
    [
        (EVERY_OPTION, {"repeat": "interval", "every": 30, "unit": "hours"}),
        ({"cron": None, "every": 61}, {"repeat": "interval", "every": 61, "unit": "seconds"}),
        ({"cron": "30 07 * * 1-5"}, {"repeat": "weekly", "weekdays": WORKDAYS, "time": "07:30"}),
        ({"cron": "@weekly"}, {"repeat": "weekly", "weekdays": ["sun"], "time": "00:00"}),
        ({"cron": "0 6 01 * ?"}, {"repeat": "monthly", "month_day": "1", "time": "06:00"}),
        ({"cron": None, "at": datetime(2099, 1, 1, tzinfo=UTC)}, {"repeat": "once", "at": "2099-01-01 01:00"}),
        ({"cron": "0 0 7 * * *", "has_seconds": True}, {"repeat": "cron"}),
        *[
            ({"cron": text}, {"repeat": "cron", "cron": text})
            for text in ("0 7,8 * * *", "0 7 31 * *", "0 7 1 * mon", "0 7 * jan *", "0 7 * * mon,fri#2")
        ],
        ({"job": None, "arguments": None, "run_group": json.loads(GROUP)}, {"repeat": "weekly"}),
    ],
)
def test_edit_form_opens_in_the_simplest_fields_and_saving_it_changes_nothing(
    operator: Client, options: dict[str, Any], shown: dict[str, Any]
):
    schedule = make(**options)
    values = open_edit_form(operator, schedule)

    assert {name: values[name] for name in shown} == shown
    assert levels_of(save(operator, schedule, values)) == ["warning"]
    assert Schedule.objects.get().definition == schedule.definition


def test_arguments_are_converted_only_if_one_is_edited(operator: Client):
    @job("shop.export")
    def export(day: date, columns: list[str], is_full: bool, pages: int = 3) -> None: ...

    try:
        schedule = make(job="shop.export", arguments={"day": "2026-01-31", "columns": ["a"], "is_full": False})
        values = open_edit_form(operator, schedule)
        assert levels_of(save(operator, schedule, values)) == ["warning"]
        older = make("older", job="shop.export", arguments=schedule.definition["arguments"])
        incomplete = older.definition | {"arguments": {"day": "2026-01-31", "columns": []}}
        Schedule.objects.filter(pk=older.pk).update(definition=incomplete)
        save(operator, older, open_edit_form(operator, older))
        assert Schedule.objects.get(pk=older.pk).definition == incomplete
        save(operator, schedule, values | {"argument.is_full": "on", "argument.day": '"2026-02-01"'})
        edited = open_edit_form(operator, schedule)
    finally:
        registry.forget("shop.export")

    assert [edited.get(f"argument.{name}") for name in ("day", "is_full", "pages")] == ["2026-02-01", True, None]


@pytest.mark.parametrize("is_during_the_request", [False, True])
def test_edit_is_rejected_after_a_concurrent_change(
    operator: Client, monkeypatch: pytest.MonkeyPatch, is_during_the_request: bool
):
    schedule = make()
    values = open_edit_form(operator, schedule)

    def edit_elsewhere(*args: Any) -> None:
        Schedule.objects.update(definition=schedule.definition | {"cron": "5 5 * * *"})

    if is_during_the_request:
        monkeypatch.setattr(form_module, "check_entered_target", edit_elsewhere)
    else:
        edit_elsewhere()
    response = save(operator, schedule, values | {"time": "01:01"})

    assert response.redirect_chain == [(detail_url("schedule", schedule.pk), 302)]
    assert mentions(notices_in(response.text, "error"), "Nothing was changed", "edited")
    assert Schedule.objects.get().definition["cron"] == "5 5 * * *"


@pytest.mark.parametrize("action", ["edit", "backfill"])
def test_form_of_a_deleted_schedule_says_that_nothing_was_changed(operator: Client, action: str):
    response = send(operator, f"4711/{action}/")
    assert response.redirect_chain == [(list_url("schedule"), 302)]
    assert mentions(notices_in(response.text, "error"), "Nothing was changed", "no longer exists")


EXTREMES = ("999999999 w", "1e308", "nan", str(10**30), "0001-01-01 00:00+14:00", "9999-12-31 23:59-12:00", "\x00")


@pytest.mark.parametrize("repeat", ["weekly", "monthly", "interval", "once", "cron"])
def test_extreme_values_are_errors_of_the_form(operator: Client, repeat: str):
    valid = NEW | {"repeat": repeat, "month_day": "1", "time": "07:00", "every": "1", "unit": "days"}
    valid |= {"weekdays": ["mon"], "at": "2099-01-01"}
    form = ScheduleForm(valid, action=CREATE_SCHEDULE)
    assert form.is_valid()
    free_text = {"name", "reason", "is_enabled", "has_seconds", "argument.note", "argument.order_id"}
    others = form.fields.keys() - free_text - {name for names in REPEAT_FIELDS.values() for name in names}
    for name, value in product([*REPEAT_FIELDS[Repeat(repeat)], *(others if repeat == "interval" else ())], EXTREMES):
        assert name in ScheduleForm(valid | {name: value}, action=CREATE_SCHEDULE).errors, (name, value)


def test_weekdays_keep_their_local_time_across_a_clock_change(broker_database: None, schedules: Schedules):
    operator = Client()
    operator.force_login(User.objects.create_superuser("root"))
    schedules.set_clock(datetime(2027, 3, 25, 12, tzinfo=UTC))
    send(operator, repeat="weekly", weekdays=WORKDAYS, time="07:30", tz="Europe/Berlin")

    for day, hour in product(range(26, 30), (5, 6)):
        schedules.set_clock(datetime(2027, 3, day, hour, 30, tzinfo=UTC))
        schedules.tick()

    friday, monday = datetime(2027, 3, 26, 6, 30, tzinfo=UTC), datetime(2027, 3, 29, 5, 30, tzinfo=UTC)
    assert [(run.scheduled_for, run.cause) for run in schedules.runs(Schedule.objects.get().pk)] == [
        (friday, Cause.DUE),
        (monday, Cause.DUE),
    ]
    assert [each.arguments for each in JobPayload.objects.all()] == [{"order_id": 7}] * 2


def test_schedule_declared_in_code_can_be_disabled_but_not_edited(operator: Client):
    schedule = factories.ScheduleFactory(owner="shop")
    page = text_of(operator, detail_url("schedule", schedule.pk))
    assert "(shop)" in page
    assert f"{schedule.pk}/edit/" not in page
    assert f"{schedule.pk}/delete/" not in page
    assert f"{schedule.pk}/disable/" in page

    refused = send(operator, f"{schedule.pk}/edit/", cron="1 1 * * *").content.decode()

    assert mentions(notices_in(refused, "error"), "shop")
    assert Schedule.objects.get().definition == schedule.definition


def test_invalid_stored_definition_can_be_viewed_and_fixed(operator: Client):
    schedule = make()
    Schedule.objects.update(definition=schedule.definition | {"tz": "Europe/Atlantis"})

    assert schedule.name in text_of(operator, list_url("schedule"))
    assert "Europe/Atlantis" in text_of(operator, detail_url("schedule", schedule.pk))
    assert 'value="Europe/Atlantis"' in operator.post(f"{list_url('schedule')}{schedule.pk}/edit/").content.decode()
    send(operator, f"{schedule.pk}/edit/", tz="Europe/Athens")
    assert Schedule.objects.get().definition["tz"] == "Europe/Athens"
