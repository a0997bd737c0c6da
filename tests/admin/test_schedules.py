"""The admin pages of schedules and occurrences: lists, details, actions and permissions."""

import json
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from html import unescape
from typing import Any

import pytest
from django.db import connection
from django.test import Client
from django.test.utils import CaptureQueriesContext
from django.utils.html import strip_tags

from django_pgbroker.admin.pagination import KeysetChangeList
from django_pgbroker.domain.schedules.occurrence_states import Cause
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import AuditEntry, Job, Schedule, ScheduleRun
from tests import factories
from tests.admin.pages import detail_url, heading_of, list_url, notices_in, sections_of
from tests.admin.schedules import CREATE, act, make, send, text_of
from tests.management.commands import run
from tests.messages import mentions, numbers_in

pytestmark = [pytest.mark.django_db, pytest.mark.usefixtures("receipts"), pytest.mark.slow, pytest.mark.oldest]


def test_disable_enable_run_now_and_delete_are_audited(operator: Client):
    schedule = make()
    assert "This field is required." in act(operator, schedule, "disable")
    page = act(operator, schedule, "disable", reason="the shop is shut")
    assert mentions(notices_in(page, "success"), "receipts")
    assert "the shop is shut" in page
    assert page.count("07:00") >= 10, "upcoming runs are still listed"
    act(operator, schedule, "enable")
    page = act(operator, schedule, "run_now")
    job = Job.objects.get()
    assert numbers_in(notices_in(page, "success")) == [job.pk]
    assert detail_url("job", job.pk) in page
    assert "manual" in page
    assert mentions(notices_in(act(operator, schedule, "delete", reason="obsolete"), "success"), "receipts")

    assert not Schedule.objects.exists()
    entries = AuditEntry.objects.order_by("pk").exclude(actor="ada")
    assert [each.action for each in entries] == [
        "schedule.disable", "schedule.enable", "schedule.run_now", "schedule.delete",
    ]  # fmt: skip
    assert {(each.actor, each.source) for each in entries} == {("root", "ui")}


def test_bulk_disable_reports_each_schedule_separately(operator: Client):
    one, two, other = make("one"), make("two"), make("other")
    Schedule.objects.filter(pk=two.pk).update(is_enabled=False)
    chosen = {"action": "disable", "index": "0", "_selected_action": [one.pk, two.pk]}

    asked = operator.post(list_url("schedule"), chosen).content.decode()
    assert numbers_in(heading_of(asked)) == [2]
    assert Schedule.objects.filter(is_enabled=True).count() == 2
    page = operator.post(
        list_url("schedule"), {**chosen, "confirmed": "1", "reason": "holidays"}, follow=True
    ).content.decode()

    assert numbers_in(notices_in(page, "success")) == [1]
    assert numbers_in(notices_in(page, "warning")) == [1, two.pk]
    assert list(Schedule.objects.filter(is_enabled=True)) == [other]


def test_refusal_for_one_selected_schedule_does_not_stop_the_others(operator: Client):
    one = make("one", overlap="skip")
    two = make("two")
    act(operator, one, "run_now")
    chosen = {"action": "run_now", "index": "0", "_selected_action": [one.pk, two.pk], "confirmed": "1"}

    page = operator.post(list_url("schedule"), chosen, follow=True).content.decode()

    assert numbers_in(notices_in(page, "success")) == [1]
    assert mentions(notices_in(page, "warning"), 1, ScheduleRun.objects.get(schedule=one).job_id)
    assert ScheduleRun.objects.filter(schedule=two).count() == 1


def test_backfill_can_be_previewed_before_it_runs(operator: Client):
    schedule = make()
    given = {"first": "2026-03-28 00:00", "last": "2026-03-31 00:00", "reason": "lost"}
    address = f"{list_url('schedule')}{schedule.pk}/backfill/"

    looked = operator.post(address, {**given, "preview": "1"})
    assert mentions(looked.context["words"], 3, "2026-03-28 06:00:00 UTC", "2026-03-30 05:00:00 UTC")
    assert b'name="confirmed"' in looked.content
    assert not ScheduleRun.objects.exists()
    assert mentions(notices_in(act(operator, schedule, "backfill", **given), "success"), 3)
    again = operator.post(address, {**given, "preview": "1"})
    assert numbers_in(again.context["words"]) == [3]
    assert b'name="confirmed"' not in again.content

    assert ScheduleRun.objects.count() == Job.objects.count() == 3
    assert AuditEntry.objects.get(action="schedule.backfill").count == 3


@pytest.mark.parametrize(("change", "count"), [("range", 34), ("shifted", 3), ("occurrence", 2), ("arguments", 3)])
def test_backfill_creates_nothing_but_what_its_preview_showed(operator: Client, change: str, count: int):
    schedule = make()
    address = f"{list_url('schedule')}{schedule.pk}/backfill/"
    given = {"first": "2026-01-01", "last": "2026-01-04"}
    given |= dict(operator.post(address, {**given, "preview": "1"}).context["hidden"])
    if change == "occurrence":
        factories.ScheduleRunFactory(schedule=schedule, scheduled_for=datetime(2026, 1, 2, 6, tzinfo=UTC))
    elif change == "arguments":
        Schedule.objects.update(definition=schedule.definition | {"arguments": {"order_id": 8}})
    else:
        given |= {"first": "2026-01-01" if change == "range" else "2026-02-01", "last": "2026-02-04"}

    again = operator.post(address, {**given, "confirmed": "1"})

    assert not Job.objects.exists()
    assert mentions(notices_in(again.text, "warning"), "Nothing was changed")
    assert f"Create {count} occurrences" in again.text
    act(operator, schedule, "backfill", **given | dict(again.context["hidden"]))
    assert Job.objects.count() == count


@pytest.mark.parametrize(
    ("first", "last", "expected_text"),
    [
        ("2026-03-29 02:30", "2026-04-01", "Europe/Berlin"),
        ("2026-03-01", "2026-02-01", "2026-02-01 00:00:00 CET"),
        ("2099-03-01", "2099-04-01", "2099-03-01 00:00:00 CET"),
        ("2000-01-01", "2026-01-01", "1,000"),
        ("0001-01-01", "9999-12-31", "1971"),
        ("yesterday", "2026-01-01", "2026-05-05 12:00"),
    ],
)
def test_a_range_that_cannot_be_backfilled_is_refused(
    operator: Client, settings: Any, first: str, last: str, expected_text: str
):
    settings.TIME_ZONE = "Europe/Berlin"
    sent = {"confirmed": "1", "first": first, "last": last}
    form = operator.post(f"{list_url('schedule')}{make().pk}/backfill/", sent).context["form"]
    assert expected_text in form.errors.as_text()
    assert not ScheduleRun.objects.exists()


def test_page_shows_the_outcomes_of_recent_occurrences(operator: Client):
    schedule = make()
    day = datetime.now(UTC).replace(hour=6, minute=0, second=0, microsecond=0) - timedelta(days=3)
    dead = factories.ArchivedJobFactory(dead=True)
    last = day + timedelta(days=1)
    first = last - timedelta(days=4)
    missed = {"count": 5, "is_exact": True, "first": first.isoformat(), "last": last.isoformat()}
    factories.ScheduleRunFactory(schedule=schedule, scheduled_for=day, created_at=day, job_id=dead.pk)
    factories.ScheduleRunFactory(
        schedule=schedule, scheduled_for=day + timedelta(days=1), state=1, job_id=None, details={"missed": missed}
    )
    factories.ScheduleRunFactory(schedule=schedule, scheduled_for=day + timedelta(days=2), state=2, job_id=None)

    page = text_of(operator, detail_url("schedule", schedule.pk))

    assert "1 failed" in page
    assert ": 5 missed" in page
    assert ": 1 skipped" in page
    assert mentions(page, f"{first:%Y-%m-%d %H:%M:%S}", f"{last:%Y-%m-%d %H:%M:%S} UTC")
    assert f"job {dead.pk}</a>" in page
    assert ">skipped</span>" in text_of(operator, list_url("schedule"))


def test_late_and_failing_schedules_are_flagged_with_a_reason(operator: Client):
    late, failing = make("late one"), make("failing one")
    Schedule.objects.filter(pk=late.pk).update(next_run_at=late.created_at - timedelta(hours=2))
    Schedule.objects.filter(pk=failing.pk).update(failures=3, failed_at=late.created_at, failure="no queue 'x'")

    [notice] = [section for section in sections_of(operator, detail_url("schedule", late.pk)) if section.tone]
    assert mentions(notice, "2 h")
    page = text_of(operator, detail_url("schedule", failing.pk))
    assert "no queue &#x27;x&#x27;" in page
    for state, found, other in (("late", late, failing), ("failing", failing, late)):
        listed = text_of(operator, f"{list_url('schedule')}?state={state}")
        assert found.name in listed
        assert other.name not in listed


def test_redundant_job_name_is_omitted(operator: Client):
    every_hour = {"cron": None, "every": 3600, "tz": "UTC"}
    make("shop.send_receipt", **every_hour)
    listed = text_of(operator, list_url("schedule"))
    assert listed.count("shop.<wbr>send_<wbr>receipt") == 1

    make("receipts")
    listed = text_of(operator, list_url("schedule"))
    assert listed.count("shop.<wbr>send_<wbr>receipt") == 2


def test_failures_and_last_run_say_what_happened(operator: Client):
    schedule = make()
    old = datetime(2020, 1, 1, tzinfo=UTC)
    states = [JobState.DEAD] * 5 + [JobState.CANCELLED, JobState.COMPLETED]
    runs = [
        factories.ScheduleRunFactory(
            schedule=schedule,
            scheduled_for=old + timedelta(days=day),
            job_id=factories.ArchivedJobFactory(state=state).pk,
        )
        for day, state in enumerate(states)
    ]
    factories.ScheduleRunFactory(job_id=runs[0].job_id)
    act(operator, schedule, "run_now")
    manual = ScheduleRun.objects.get(cause=Cause.MANUAL).scheduled_for
    act(operator, schedule, "backfill", first="2026-01-01", last="2026-01-03")

    facts = dict(sections_of(operator, detail_url("schedule", schedule.pk))[0].facts)

    def listed(label: str) -> list[Any]:
        return operator.get(unescape(facts[label].split('"')[1])).context["cl"].result_list

    assert strip_tags(facts["Failures"]) == "6 dead or cancelled"
    assert listed("Failures") == runs[5::-1]
    assert f"{manual:%Y-%m-%d %H:%M:%S}" in facts["Last run"]
    assert len(listed("Runs created")) == len(runs) + 3
    assert "6 dead or cancelled" in run("pgbroker_schedules", "show", "receipts").out
    shown = json.loads(run("pgbroker_schedules", "show", "receipts", "--json").out)
    assert (shown["failed_runs"], shown["last_run_at"]) == (6, manual.isoformat())


def test_a_filter_searches_the_occurrences_of_its_schedule_window_by_window(
    operator: Client, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(KeysetChangeList, "window_rows", 2)
    schedule, start = make(), datetime(2026, 1, 1, tzinfo=UTC)
    missed = {"missed": {"count": 1, "is_exact": True, "first": start.isoformat(), "last": start.isoformat()}}
    runs = [
        factories.ScheduleRunFactory(schedule=schedule, scheduled_for=start - timedelta(days=day), details=details)
        for day, details in enumerate([missed, None, None, missed, missed])
    ]
    factories.ScheduleRunFactory.create_batch(3)
    query, pages = f"?schedule={schedule.pk}&problem=missed", []
    while query:
        changelist = operator.get(list_url("schedulerun") + query).context["cl"]
        pages.append(changelist.result_list)
        query = changelist.older_query
    assert pages == [[runs[0]], [runs[3]], [runs[4]]]


def test_job_page_links_to_its_schedule(operator: Client):
    schedule = make()
    act(operator, schedule, "run_now")
    page = text_of(operator, detail_url("job", Job.objects.get().pk))

    assert f'href="{detail_url("schedule", schedule.pk)}"' in page
    other = factories.JobFactory()
    assert detail_url("schedule", schedule.pk) not in text_of(operator, detail_url("job", other.pk))


def test_occurrences_of_one_schedule_are_paged_by_scheduled_time(operator: Client):
    schedule, other = make("one"), make("other")
    start = datetime(2026, 1, 1, tzinfo=UTC)
    # Insert the later occurrences first, as happens with a backfill.
    for hours in range(250, 0, -1):
        factories.ScheduleRunFactory(schedule=schedule, scheduled_for=start + timedelta(hours=hours))
    factories.ScheduleRunFactory(schedule=other)
    query, seen = f"?schedule={schedule.pk}", []
    while query:
        page = operator.get(list_url("schedulerun") + query)
        seen += [row.scheduled_for for row in page.context["cl"].result_list]
        query = page.context["cl"].older_query
    assert seen == [start + timedelta(hours=hours) for hours in range(250, 0, -1)]
    back = operator.get(list_url("schedulerun") + page.context["cl"].newer_query)
    assert [row.scheduled_for for row in back.context["cl"].result_list] == seen[100:200]


def test_the_occurrences_of_a_deleted_schedule_are_listed_until_they_are_pruned(operator: Client):
    run = factories.ScheduleRunFactory(schedule=make("gone soon"))
    Schedule.objects.all().delete()

    page = operator.get(list_url("schedulerun"))

    assert [row.pk for row in page.context["cl"].result_list] == [run.pk]
    assert operator.get(detail_url("schedulerun", run.pk)).status_code == 200


def test_job_type_filter_accepts_types_that_it_does_not_list(operator: Client):
    schedule, _ = make(), factories.JobTypeFactory(name="shop.other")
    rare = factories.ScheduleFactory(definition={**schedule.definition, "job": "shop.rare"})

    offered = text_of(operator, list_url("schedule"))
    found = operator.get(list_url("schedule"), {"job_type": "shop.rare"})

    assert "?job_type=shop.other" in offered
    assert [row.pk for row in found.context["cl"].result_list] == [rare.pk]


def test_view_only_user_gets_no_buttons_or_forms(staff_with: Callable[..., Client]):
    schedule = make()
    browser = staff_with("view_schedule")

    assert "pgb-button" not in text_of(browser, detail_url("schedule", schedule.pk))
    assert "pgb-button" not in text_of(browser, list_url("schedule"))
    for place in (CREATE, f"{schedule.pk}/edit/", f"{schedule.pk}/backfill/"):
        assert send(browser, place).status_code == 403
        assert send(browser, place, button="preview").status_code == 403
    assert Schedule.objects.count() == 1


def test_list_query_count_is_bounded_with_a_thousand_schedules(operator: Client):
    def queries() -> int:
        with CaptureQueriesContext(connection) as captured:
            assert operator.get(list_url("schedule")).status_code == 200
        return len(captured)

    template = make()
    few = queries()
    fields = {"tenant": template.tenant, "definition": template.definition, "counts_from": template.counts_from}
    fields |= {"next_run_at": template.next_run_at, "wake_at": template.wake_at}
    made = Schedule.objects.bulk_create(Schedule(name=f"s{n}", **fields) for n in range(1_000))
    ScheduleRun.objects.bulk_create(
        ScheduleRun(schedule_id=row.pk, scheduled_for=template.counts_from - timedelta(hours=n), job_id=factories_id)
        for row in made[-150:]
        for n, factories_id in enumerate((1, 2, 3))
    )
    # The two extra queries load the outcomes for the page.
    assert queries() <= few + 2
