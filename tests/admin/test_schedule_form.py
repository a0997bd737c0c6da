"""The schedule form: preview, validation, saving and concurrent edits."""

from datetime import UTC, datetime, timedelta

import pytest
from django.test import Client

from django_pgbroker.domain.schedules.spec import read_schedule
from django_pgbroker.models import AuditEntry, Schedule
from tests import factories
from tests.admin.pages import detail_url, list_url, notices_in
from tests.admin.schedules import GROUP, ONLY_GROUP, form_errors, make, send, text_of
from tests.messages import mentions

pytestmark = [pytest.mark.django_db, pytest.mark.usefixtures("receipts")]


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
        ({"cron": ""}, "cron", "interval"),
        ({"every": "6 h"}, "cron", "interval"),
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
        ({"cron": "", "at": "2001-01-01 07:00"}, "at", "UTC"),
        ({"arguments": "{"}, "arguments", "JSON"),
        ({"arguments": "[1]"}, "arguments", "JSON"),
        ({"arguments": '{"order": 7}'}, "arguments", "order_id"),
        ({"job": "", "arguments": ""}, "job", "group"),
        ({"run_group": GROUP}, "job", "run_group"),
        (ONLY_GROUP | {"run_group": '{"jobs": {"a": {"job": "shop.nothing"}}}'}, "run_group", "shop.nothing"),
        (ONLY_GROUP | {"run_group": '{"jobs": {"a": {}}}'}, "run_group", "job type"),
        ({"priority": "101"}, "priority", "-100"),
        ({"priority": "urgentest"}, "priority", "urgentest"),
        ({"max_attempts": "5000"}, "max_attempts", "1000"),
        ({"timeout": "9999 d"}, "timeout", "366 d"),
        ({"queue": "nowhere"}, "queue", "nowhere"),
        ({"misfire": "perhaps"}, "misfire", "perhaps"),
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
    page = send(operator, job="", arguments="", run_group=GROUP).content.decode()

    assert Schedule.objects.get().definition["run_group"]["jobs"]["mail"]["depends_on"] == ["load"]
    assert mentions(page, "load", "mail", "shop.send_receipt")
    assert "2 jobs" in text_of(operator, list_url("schedule"))


def test_times_are_interpreted_in_the_schedules_time_zone(operator: Client):
    send(operator, cron="", at="2099-07-01 07:00", tz="America/New_York")
    assert Schedule.objects.get().next_run_at == datetime(2099, 7, 1, 11, tzinfo=UTC)


def test_resubmitting_the_prefilled_edit_form_changes_nothing(operator: Client):
    expected_text = {
        "cron": None, "every": timedelta(hours=30), "anchor": datetime(2026, 10, 25, 1, 30, 0, 5, tzinfo=UTC),
        "end": datetime(2099, 1, 1, tzinfo=UTC), "misfire": "catch_up", "grace": 90, "catch_up_count": 3,
        "catch_up_window": 7_200, "overlap": "cancel_previous", "priority": -3, "timeout": 61, "repeated": "both",
        "max_attempts": 2, "jitter": 3_661,
    }  # fmt: skip
    schedule = make(**expected_text)
    asked = operator.post(f"{list_url('schedule')}{schedule.pk}/edit/")
    form = asked.context["form"]
    begun = {name: form[name].value() for name in form.fields}
    given = {name: value for name, value in begun.items() if value not in (None, "", False)}

    page = operator.post(
        f"{list_url('schedule')}{schedule.pk}/edit/", {**given, "confirmed": "1"}, follow=True
    ).content.decode()

    assert mentions(notices_in(page, "warning"), schedule.name)
    assert Schedule.objects.get().definition == schedule.definition


def test_edit_is_rejected_after_a_concurrent_change(operator: Client):
    schedule = make()
    seen = dict(operator.post(f"{list_url('schedule')}{schedule.pk}/edit/").context["hidden"])
    Schedule.objects.update(definition=schedule.definition | {"cron": "5 5 * * *"})

    page = send(operator, f"{schedule.pk}/edit/", cron="1 1 * * *", **seen).content.decode()

    assert len(notices_in(page, "error")) == 1
    assert 'value="5 5 * * *"' in page
    assert Schedule.objects.get().definition["cron"] == "5 5 * * *"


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
