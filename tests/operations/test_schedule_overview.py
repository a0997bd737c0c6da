"""Read-only views of schedules: lists, statuses, previews, occurrence history and the daily heat strip."""

from datetime import UTC, date, datetime, timedelta

import pytest

from django_pgbroker import (
    InvalidOption,
    InvalidSchedule,
    ScheduleNotFound,
    create_schedule,
    cron,
    disable_schedule,
    preview_schedule,
)
from django_pgbroker.domain.schedules.status import ScheduleFilter, ScheduleStatus
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Schedule, ScheduleRun
from django_pgbroker.operations.schedules.history import MAX_HEATMAP_RUNS, build_heatmap, list_runs, read_recent_runs
from django_pgbroker.operations.schedules.overview import (
    LATE_AFTER,
    ScheduleOverview,
    filter_by_status,
    find_schedule,
    list_schedules,
    list_upcoming,
    with_overview_fields,
)
from tests import factories
from tests.fixtures.schedules import JOB, NOON
from tests.messages import mentioning, mentions

SECOND = timedelta(seconds=1)
MINUTE = timedelta(minutes=1)
HOUR = timedelta(hours=1)
DAY = timedelta(days=1)
HOURLY = {"job": JOB, "cron": "0 * * * *", "tz": "Europe/Berlin"}
GROUP = {"jobs": {"a": {"job": JOB}, "b": {"job": JOB, "depends_on": ["a"]}}}


@pytest.fixture(autouse=True)
def noon(schedules):
    """Freeze the database clock at noon."""
    schedules.set_clock(NOON)


def names(page):
    return [each.schedule.name for each in page.rows]


def overview(schedule_id) -> ScheduleOverview:
    return ScheduleOverview(with_overview_fields(Schedule.objects.all()).get(pk=schedule_id))


def add_occurrence_row(schedule, at, state=0, **columns):
    return ScheduleRun.objects.create(
        schedule_id=schedule, scheduled_for=at, state=state, **{"created_at": at + SECOND, **columns}
    )


def missed(count, first, last):
    return {"missed": {"count": count, "is_exact": True, "first": first.isoformat(), "last": last.isoformat()}}


@pytest.fixture
def one_of_each(schedules):
    """Create one schedule for each status, and return their IDs by status."""
    made = {status: schedules.add(status.value, cron="0 * * * *") for status in ScheduleStatus}
    rows = Schedule.objects.filter
    rows(pk=made[ScheduleStatus.REMOVED]).update(removed_at=NOON, owner="code", is_enabled=False, failures=1)
    rows(pk=made[ScheduleStatus.DISABLED]).update(is_enabled=False, failures=1, next_run_at=NOON - DAY)
    rows(pk=made[ScheduleStatus.FAILING]).update(failures=1, next_run_at=NOON - DAY)
    rows(pk=made[ScheduleStatus.LATE]).update(next_run_at=NOON - LATE_AFTER - SECOND)
    rows(pk=made[ScheduleStatus.ENDED]).update(next_run_at=None)
    rows(pk=made[ScheduleStatus.ENABLED]).update(next_run_at=NOON - LATE_AFTER)
    return made


@pytest.mark.parametrize("status", ScheduleStatus)
def test_sql_and_python_agree_on_schedule_status(one_of_each, status):
    assert overview(one_of_each[status]).status is status
    assert [row.name for row in filter_by_status(Schedule.objects.all(), status)] == [status.value]
    assert names(list_schedules(ScheduleFilter(status=status))) == [status.value]


def test_lateness_is_zero_for_disabled_and_ended_schedules(one_of_each):
    assert overview(one_of_each[ScheduleStatus.LATE]).lateness == LATE_AFTER + SECOND
    assert overview(one_of_each[ScheduleStatus.FAILING]).lateness == DAY
    assert overview(one_of_each[ScheduleStatus.DISABLED]).lateness == timedelta(0)
    assert overview(one_of_each[ScheduleStatus.ENDED]).lateness == timedelta(0)


def test_list_filters_by_tenant_job_type_and_name_substring(schedules):
    schedules.add("Nightly report", cron="0 1 * * *")
    schedules.add("nightly 100%_x", cron="0 1 * * *", tenant="acme")
    schedules.add("group", cron="0 1 * * *", run_group=GROUP)

    assert names(list_schedules(ScheduleFilter(text="NIGHTLY"))) == ["Nightly report", "nightly 100%_x"]
    assert names(list_schedules(ScheduleFilter(text="%_"))) == ["nightly 100%_x"]
    assert names(list_schedules(ScheduleFilter(tenant="acme"))) == ["nightly 100%_x"]
    assert names(list_schedules(ScheduleFilter(job_type=JOB, tenant="default"))) == ["Nightly report"]
    with pytest.raises(InvalidOption, match=mentioning("acne", "acme")):
        list_schedules(ScheduleFilter(tenant="acne"))
    with pytest.raises(InvalidOption, match=mentioning("lazy", "disabled")):
        ScheduleFilter(status="lazy")


def test_pagination_orders_by_name_then_id(schedules):
    for name, tenant in (("b", "default"), ("a", "default"), ("b", "acme"), ("b", "zoo"), ("c", "default")):
        schedules.add(name, cron="0 * * * *", tenant=tenant)
    seen, after = [], None
    while True:
        page = list_schedules(after=after, limit=2)
        seen += [(each.schedule.name, each.schedule.tenant.name) for each in page.rows]
        after = page.next_before
        if after is None:
            break

    assert seen == [("a", "default"), ("b", "default"), ("b", "acme"), ("b", "zoo"), ("c", "default")]


def test_list_query_count_is_constant(schedules, django_assert_num_queries):
    for number in range(30):
        add_occurrence_row(schedules.add(f"s{number}", cron="0 * * * *"), NOON - HOUR, job_id=factories.JobFactory().pk)

    with django_assert_num_queries(4):
        page = list_schedules()

    assert {each.last.outcome for each in page.rows} == {"pending"}


def test_schedule_with_invalid_definition_can_still_be_shown(schedules):
    broken = schedules.insert("broken", '{"job": "gone", "tz": "Atlantis/Capital", "cron": "* * * * *"}', NOON)

    shown = overview(broken)
    detail = find_schedule("broken")

    assert (shown.target, shown.spec) == ("gone", None)
    assert shown.description
    assert (detail.preview, detail.runs) == (None, ())


def test_schedule_is_found_by_name_or_id(schedules):
    number = schedules.add("7", cron="0 * * * *")
    schedules.add("s", cron="0 * * * *")

    assert find_schedule("7").overview.pk == find_schedule(f"#{number}").overview.pk == number
    with pytest.raises(ScheduleNotFound, match=mentioning("weekly")):
        find_schedule("weekly")


def test_last_outcome_uses_latest_scheduled_time_not_latest_row(schedules):
    schedule = schedules.add("s", cron="0 * * * *")
    add_occurrence_row(schedule, NOON, job_id=factories.JobFactory().pk)
    add_occurrence_row(schedule, NOON - DAY, job_id=factories.ArchivedJobFactory(dead=True).pk, cause=3)
    other = schedules.add("other", cron="0 * * * *")

    last = {each.pk: each.last for each in list_schedules().rows}

    assert (last[schedule].outcome, last[other]) == ("pending", None)


def test_outcomes_cover_live_jobs_archived_jobs_and_run_groups(schedules):
    schedule = schedules.add("s", cron="0 * * * *")
    dead, done = factories.ArchivedJobFactory(dead=True), factories.ArchivedJobFactory(state=JobState.COMPLETED)
    failed = factories.RunGroupFactory(state=2, reason="one is dead")
    columns = [
        {"job_id": factories.JobFactory(running=True).pk},
        {"job_id": dead.pk},
        {"job_id": done.pk, "cause": 2},
        {"run_group_id": failed.pk},
        {"job_id": 999},
        {"state": 2},
        {"state": 1, "cause": 1, "details": missed(7, NOON - 7 * HOUR, NOON - HOUR)},
    ]
    for number, each in enumerate(columns):
        add_occurrence_row(schedule, NOON - number * HOUR, **each)

    shown = list_runs(schedule).rows

    assert [(each.outcome, each.has_failed) for each in shown] == [
        ("running", False), ("dead", True), ("completed", False), ("failed", True), ("gone", False),
        ("skipped", False), ("missed", False),
    ]  # fmt: skip
    assert shown[2].cause.label == "manual"
    assert shown[0].latency == SECOND
    assert (shown[0].missed, shown[6].missed.count) == (None, 7)


def test_occurrences_are_paginated_newest_first(schedules, django_assert_num_queries):
    schedule = schedules.add("s", cron="0 * * * *")
    for number in range(5):
        add_occurrence_row(schedule, NOON - number * HOUR, job_id=factories.JobFactory().pk)
    add_occurrence_row(schedules.add("other", cron="0 * * * *"), NOON)

    first = list_runs(schedule, limit=3)
    with django_assert_num_queries(2):
        second = list_runs(schedule, before=first.next_before, limit=3)

    assert [NOON - each.run.scheduled_for for each in (*first.rows, *second.rows)] == [n * HOUR for n in range(5)]
    assert second.next_before is None


def test_upcoming_list_is_soonest_first_and_omits_disabled_schedules(schedules):
    schedules.add("evening", cron="0 20 * * *")
    schedules.add("soon", cron="5 * * * *")
    schedules.add("next week", cron="0 7 * * mon", since=NOON)
    create_schedule("rests", HOURLY, actor="ada")
    disable_schedule("rests", actor="ada")

    assert [each.schedule.name for each in list_upcoming(NOON + DAY)] == ["soon", "evening"]
    assert [each.schedule.name for each in list_upcoming(NOON + DAY, limit=1)] == ["soon"]


def test_preview_uses_database_clock_and_stores_nothing():
    preview = preview_schedule(HOURLY)

    assert mentions(preview.description, "hour", "Europe/Berlin")
    assert [each.instant for each in preview.past] == [NOON - number * HOUR for number in range(9, -1, -1)]
    assert [each.instant for each in preview.upcoming] == [NOON + number * HOUR for number in range(1, 11)]
    assert not Schedule.objects.exists()


def test_preview_notes_daylight_saving_transitions():
    nightly = {"job": JOB, "cron": "30 2 * * *", "tz": "America/New_York"}

    preview = preview_schedule(nightly, count=2, now=datetime(2026, 3, 7, 12, tzinfo=UTC))

    jumped, following = preview.upcoming
    assert (jumped.instant.hour, jumped.local.hour, jumped.local.minute) == (7, 3, 0)
    assert mentions(jumped.note, "02:30", "2026-03-08")
    assert following.note == ""
    assert [each.note for each in preview.past] == ["", ""]


def test_preview_of_finite_schedule_shows_only_existing_occurrences():
    once = preview_schedule({"job": JOB, "at": NOON + HOUR, "tz": "UTC"})
    assert (once.past, [each.instant for each in once.upcoming]) == ([], [NOON + HOUR])
    ended = preview_schedule({**HOURLY, "start": NOON - 3 * HOUR, "end": NOON})
    assert ([each.instant for each in ended.past], ended.upcoming) == ([NOON - n * HOUR for n in (3, 2, 1)], [])


@pytest.mark.parametrize("options", [{"cron": "61 * * * *"}, {"tz": "Berlin"}, {"colour": "red"}, {"job": None}])
def test_preview_of_invalid_definition_names_the_field(options):
    with pytest.raises(InvalidSchedule) as raised:
        preview_schedule({**HOURLY, **options})
    assert raised.value.field in {"minute", "tz", "colour", "job"}


def strip_of(schedule, zone="UTC", days=91):
    return build_heatmap(read_recent_runs(schedule), zone, NOON, days=days)


def by_day(strip):
    return {day.day: (day.made, day.failed, day.missed, day.skipped) for day in strip.days if day.worst != "none"}


def test_heatmap_covers_thirteen_weeks_up_to_today(schedules):
    strip = strip_of(schedules.add("s", cron="0 * * * *"))

    assert [strip.days[0].day, strip.days[-1].day, len(strip.days)] == [date(2026, 9, 1), date(2026, 11, 30), 91]
    assert {(day.worst, day.sentence.partition(": ")[2]) for day in strip.days} == {("none", "no occurrences")}
    assert not strip.is_truncated


def test_heatmap_groups_days_by_schedule_time_zone(schedules):
    schedule = schedules.add("s", cron="0 * * * *")
    for at in (datetime(2026, 11, 29, 22, 59, tzinfo=UTC), datetime(2026, 11, 29, 23, tzinfo=UTC)):
        add_occurrence_row(schedule, at)
    add_occurrence_row(schedule, datetime(2026, 8, 31, 23, 59, tzinfo=UTC))

    assert by_day(strip_of(schedule)) == {date(2026, 11, 29): (2, 0, 0, 0)}
    assert by_day(strip_of(schedule, "Europe/Berlin")) == {
        date(2026, 11, 29): (1, 0, 0, 0), date(2026, 11, 30): (1, 0, 0, 0), date(2026, 9, 1): (1, 0, 0, 0)
    }  # fmt: skip


def test_heatmap_day_reports_worst_outcome_and_counts(schedules):
    schedule = schedules.add("s", cron="0 * * * *")
    for number, job in enumerate((factories.JobFactory(), factories.ArchivedJobFactory(dead=True))):
        add_occurrence_row(schedule, NOON - number * HOUR, job_id=job.pk)
    add_occurrence_row(schedule, NOON - 2 * HOUR, state=2)
    add_occurrence_row(schedule, NOON - DAY, state=1, details=missed(20, NOON - 2 * DAY, NOON - DAY))

    today, yesterday = strip_of(schedule).days[:-3:-1]

    assert (today.worst, today.sentence) == ("failed", "2026-11-30: 2 created, 1 failed, 1 skipped")
    assert (yesterday.worst, yesterday.sentence) == ("missed", "2026-11-29: 20 missed")


def test_heatmap_counts_occurrences_replaced_by_one_run_as_missed(schedules):
    schedule = schedules.add("s", cron="0 * * * *")
    add_occurrence_row(schedule, NOON, details=missed(30, NOON - 31 * HOUR, NOON - DAY))

    assert by_day(strip_of(schedule)) == {date(2026, 11, 30): (1, 0, 0, 0), date(2026, 11, 29): (0, 0, 30, 0)}


def fill(schedules, schedule, span, count, first=0):
    """Insert occurrences at a fixed interval, counting back from noon and omitting the ``first`` most recent."""
    schedules.rows.run(
        "insert into pgbroker.schedule_run (schedule_id, scheduled_for)"
        " select %s, %s - number * %s::interval from generate_series(%s, %s - 1) as number",
        schedule, NOON, span, first, count,
    )  # fmt: skip


def test_heatmap_is_truncated_at_a_day_boundary(schedules):
    schedule = schedules.add("s", cron="*/5 * * * *")
    fill(schedules, schedule, 5 * MINUTE, MAX_HEATMAP_RUNS)
    whole = strip_of(schedule)
    fill(schedules, schedule, SECOND, 10, first=1)

    strip = strip_of(schedule)

    assert (whole.is_truncated, len(whole.days), strip.is_truncated) == (False, 91, True)
    assert by_day(strip) == {day: count for day, count in by_day(whole).items() if day > min(by_day(whole))} | {
        date(2026, 11, 30): (145 + 9, 0, 0, 0)
    }


def test_heatmap_shows_part_of_a_day_that_exceeds_the_limit(schedules):
    schedule = schedules.add("s", every=1)
    fill(schedules, schedule, SECOND, MAX_HEATMAP_RUNS + 7)

    strip = strip_of(schedule)

    assert (strip.is_truncated, by_day(strip)) == (True, {date(2026, 11, 30): (MAX_HEATMAP_RUNS, 0, 0, 0)})


def test_heatmap_takes_three_queries(schedules, django_assert_num_queries):
    schedule = schedules.add("s", cron="0 * * * *")
    add_occurrence_row(schedule, NOON, job_id=factories.JobFactory().pk)
    add_occurrence_row(schedule, NOON - HOUR, run_group_id=factories.RunGroupFactory().pk)

    with django_assert_num_queries(3):
        strip_of(schedule)


def test_declared_and_stored_schedules_have_the_same_preview(schedules):
    now = datetime(2026, 3, 28, 12, tzinfo=UTC)
    stored = schedules.add("early", cron="30 2 * * *", tz="Europe/Berlin")

    preview = preview_schedule(cron("30 2 * * *", tz="Europe/Berlin"), now=now)

    assert preview == preview_schedule("early", now=now) == preview_schedule(stored, now=now)
    assert (len(preview.past), len(preview.upcoming)) == (10, 10)
    first = preview.upcoming[0]
    assert (f"{first.local:%H:%M %Z}", f"{first.instant:%H:%M %Z}") == ("03:00 CEST", "01:00 UTC")
    assert mentions(first.note, "02:30")


@pytest.mark.parametrize(
    ("option", "value"),
    [
        ("count", 0),
        ("count", 1001),
        ("now", NOON.replace(tzinfo=None)),
        ("now", NOON.replace(year=2899)),
        ("now", NOON.replace(year=1)),
    ],
)
def test_preview_rejects_invalid_count_or_now(option, value):
    with pytest.raises(InvalidOption, match=mentioning(option)):
        preview_schedule(HOURLY, **{option: value})
