"""Manual runs and backfills: start times, overlap policies, limits and permissions."""

from datetime import UTC, datetime, timedelta

import pytest
from django.contrib.auth.models import Permission, User
from django.db import transaction

from django_pgbroker import (
    InvalidName,
    InvalidOption,
    NameTaken,
    NotPermitted,
    backfill_schedule,
    create_schedule,
    delete_schedule,
    disable_schedule,
    edit_schedule,
    enable_schedule,
    run_schedule_now,
)
from django_pgbroker.domain.schedules.occurrence_header import name_occurrence
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, AuditEntry, Job, JobDependency, Schedule, ScheduleRun
from django_pgbroker.operations.schedules import manual_runs
from tests.fixtures.schedules import JOB, NOON
from tests.messages import mentioning, mentions

HOUR = timedelta(hours=1)
HOURLY = {"job": JOB, "cron": "0 * * * *", "tz": "UTC"}
GROUP = {"run_group": {"jobs": {"a": {"job": JOB}}}, "cron": "0 * * * *", "tz": "UTC"}
PLAIN_LINKED_AND_GROUP = pytest.mark.parametrize(
    "definition", [HOURLY, {**HOURLY, "overlap": "queue_behind"}, GROUP], ids=["plain", "linked", "group"]
)


@pytest.fixture(autouse=True)
def noon(schedules):
    """Freeze the database clock at noon."""
    schedules.set_clock(NOON)


@PLAIN_LINKED_AND_GROUP
def test_manual_run_ignores_jitter(definition):
    create_schedule("s", {**definition, "jitter": 86_400}, actor="olga")

    run_schedule_now("s", actor="olga")

    made = Job.objects.get()
    assert (made.state, made.available_at) == (JobState.PENDING, NOON)


@PLAIN_LINKED_AND_GROUP
def test_created_count_includes_regular_manual_and_backfilled_runs(schedules, definition):
    schedule_id = create_schedule("s", definition, actor="olga")
    run_schedule_now("s", actor="olga")
    backfill_schedule("s", NOON - 3 * HOUR, NOON, actor="olga", dry_run=True)
    backfill_schedule("s", NOON - 3 * HOUR, NOON, actor="olga")
    backfill_schedule("s", NOON - 4 * HOUR, NOON, actor="olga")
    schedules.set_clock(NOON + HOUR)
    schedules.tick_until_done()

    assert schedules.state(schedule_id, "made_count") == len(schedules.made(schedule_id)) == 1 + 3 + 1 + 1


@PLAIN_LINKED_AND_GROUP
def test_backfill_ignores_jitter(definition):
    create_schedule("s", {**definition, "jitter": 86_400}, actor="olga")

    backfill_schedule("s", NOON - 5 * HOUR, NOON, actor="olga")

    assert list(Job.objects.values_list("state", "available_at")) == [(JobState.PENDING, NOON)] * 5


@pytest.mark.parametrize(("bounds", "later"), [({"start": NOON + HOUR}, 0), ({"end": NOON + 2 * HOUR}, 3)])
def test_manual_run_ignores_start_and_end(schedules, bounds, later):
    create_schedule("s", {**HOURLY, **bounds}, actor="olga")
    schedules.set_clock(NOON + later * HOUR)

    run_schedule_now("s", actor="olga")

    assert Job.objects.get().available_at == NOON + later * HOUR


def test_regular_occurrence_applies_jitter(schedules):
    schedule_id = create_schedule("s", {**HOURLY, "jitter": 86_400}, actor="olga")
    schedules.set_clock(NOON + HOUR)
    schedules.tick()

    assert schedules.of("job", "state", schedule_id) == [JobState.SCHEDULED]


@pytest.mark.parametrize("definition", [HOURLY, GROUP], ids=["job", "group"])
def test_manual_run_respects_queue_behind(schedules, definition):
    create_schedule("s", {**definition, "overlap": "queue_behind"}, actor="olga")
    first = run_schedule_now("s", actor="olga")
    schedules.set_clock(NOON + timedelta(seconds=5))

    run_schedule_now("s", actor="olga")

    earlier, later = Job.objects.order_by("id")
    assert (earlier.state, later.state) == (JobState.PENDING, JobState.BLOCKED)
    edge = JobDependency.objects.get(job_id=later.id)
    assert first.id in {edge.depends_on_job_id, edge.depends_on_group_id}


@pytest.mark.parametrize("definition", [HOURLY, GROUP], ids=["job", "group"])
def test_manual_run_respects_cancel_previous(schedules, definition):
    create_schedule("s", {**definition, "overlap": "cancel_previous"}, actor="olga")
    run_schedule_now("s", actor="olga")
    earlier = Job.objects.get()
    schedules.set_clock(NOON + timedelta(seconds=5))

    run_schedule_now("s", actor="olga")

    assert ArchivedJob.objects.get().id == earlier.id
    assert ArchivedJob.objects.get().state == JobState.CANCELLED
    assert Job.objects.exclude(id=earlier.id).count() == 1


@pytest.mark.parametrize("definition", [HOURLY, GROUP], ids=["job", "group"])
def test_manual_run_rolls_back_with_callers_transaction(definition):
    create_schedule("s", definition, actor="olga")
    with transaction.atomic():
        run_schedule_now("s", actor="olga")
        assert Job.objects.count() == ScheduleRun.objects.count() == 1
        transaction.set_rollback(True)

    assert not Job.objects.exists()
    assert not ScheduleRun.objects.exists()
    assert [entry.action for entry in AuditEntry.objects.all()] == ["schedule.create"]


@pytest.mark.parametrize(
    ("definition", "take", "error"),
    [
        (
            HOURLY,
            "insert into pgbroker.job_name (tenant_id, name, job_id) select tenant_id, %s, 9 from pgbroker.schedule",
            NameTaken,
        ),
        (
            GROUP,
            "insert into pgbroker.run_group (tenant_id, name) select tenant_id, %s from pgbroker.schedule",
            NameTaken,
        ),
    ],
    ids=["plain", "group"],
)
def test_backfill_creates_nothing_if_last_occurrence_fails(rows, definition, take, error):
    """The name of the last occurrence's job or run group is already taken."""
    schedule_id = create_schedule("s", definition, actor="olga")
    backfill_schedule("s", NOON - 9 * HOUR, NOON - 8 * HOUR, actor="olga")
    rows.run(take, name_occurrence(schedule_id, NOON - HOUR))

    with transaction.atomic():
        User.objects.create(username="kept")
        with pytest.raises(error):
            backfill_schedule("s", NOON - 5 * HOUR, NOON, actor="olga")

    assert User.objects.filter(username="kept").exists()
    assert (Job.objects.count(), ScheduleRun.objects.count()) == (1, 1)
    assert AuditEntry.objects.filter(action="schedule.backfill").count() == 1


@pytest.mark.parametrize("definition", [HOURLY, {**GROUP, "cron": "0 * * * *", "tz": "UTC"}], ids=["plain", "group"])
def test_backfill_creates_missed_occurrences_and_keeps_outage_details(schedules, definition):
    create_schedule("s", {**definition, "misfire": "skip"}, actor="olga")
    schedules.set_clock(NOON + timedelta(hours=3, minutes=30))
    schedules.tick_until_done()
    [outage] = ScheduleRun.objects.all()
    assert outage.details["missed"]["count"] == 3

    done = backfill_schedule("s", NOON + HOUR, NOON + 4 * HOUR, actor="olga")

    assert (done.created, done.existing) == (tuple(NOON + hours * HOUR for hours in (1, 2, 3)), 0)
    runs = ScheduleRun.objects.order_by("scheduled_for")
    assert [(run.state, run.cause) for run in runs] == [(0, 3)] * 3
    assert all((run.job_id or run.run_group_id) for run in runs)
    assert runs[2].details == outage.details
    assert backfill_schedule("s", NOON + HOUR, NOON + 4 * HOUR, actor="olga").existing == 3


def test_tick_does_not_recreate_skipped_occurrence(schedules):
    schedule_id = create_schedule("s", HOURLY, actor="olga")
    ScheduleRun.objects.create(schedule_id=schedule_id, scheduled_for=NOON + HOUR, state=2)
    schedules.set_clock(NOON + HOUR)

    assert schedules.tick().made == 0
    assert ScheduleRun.objects.get().state == 2


def test_backfill_before_1971_is_rejected():
    create_schedule("s", {"job": JOB, "every": HOUR, "tz": "UTC"}, actor="olga")

    for first in (datetime.min.replace(tzinfo=UTC), datetime(1970, 12, 31, 23, tzinfo=UTC)):
        with pytest.raises(InvalidOption, match=mentioning("first", 1971)):
            backfill_schedule("s", first, NOON, actor="olga")


def test_backfill_over_job_limit_is_rejected_with_suggested_range():
    member = {"job": JOB}
    template = {"jobs": {f"j{number}": member for number in range(198)}, "on_failed": member, "on_ended": member}
    create_schedule("s", {**GROUP, "run_group": template}, actor="olga")

    for is_dry in (True, False):
        with pytest.raises(InvalidOption) as refused:
            backfill_schedule("s", NOON - 11 * HOUR, NOON, actor="olga", dry_run=is_dry)
        message = str(refused.value)
        assert mentions(message, 11, 200, "2,200", "2,000", 10, "2026-11-30 11:00:00")
    assert not Job.objects.exists()
    cut = backfill_schedule("s", NOON - 11 * HOUR, NOON - HOUR, actor="olga", dry_run=True)
    assert len(cut.created) == 10


def test_existing_occurrences_do_not_count_against_backfill_limit(monkeypatch):
    monkeypatch.setattr(manual_runs, "MAX_BACKFILLED_JOBS", 2)
    create_schedule("s", HOURLY, actor="olga")
    backfill_schedule("s", NOON - 4 * HOUR, NOON - 2 * HOUR, actor="olga")

    assert len(backfill_schedule("s", NOON - 4 * HOUR, NOON, actor="olga").created) == 2


def test_backfill_creates_no_future_occurrences_after_clock_is_set_back(schedules):
    create_schedule("s", HOURLY, actor="olga")
    schedules.set_clock(NOON + 9 * HOUR)
    schedules.tick_until_done()
    schedules.set_clock(NOON + HOUR)

    done = backfill_schedule("s", NOON, NOON + 5 * HOUR, actor="olga")
    assert done.times == (NOON, NOON + HOUR)
    with pytest.raises(InvalidOption, match=mentioning("first", "15:00:00")):
        backfill_schedule("s", NOON + 3 * HOUR, NOON + 5 * HOUR, actor="olga")


@pytest.mark.parametrize("tenant", ["", 7, ["x"], "a\0b", "\ud800", "x" * 201])
def test_invalid_tenant_is_rejected_before_lookup(tenant):
    create_schedule("s", HOURLY, actor="olga")

    for act in (
        lambda: edit_schedule("s", GROUP, actor="olga", tenant=tenant),
        lambda: enable_schedule("s", actor="olga", tenant=tenant),
        lambda: disable_schedule("s", actor="olga", tenant=tenant),
        lambda: delete_schedule("s", actor="olga", tenant=tenant),
        lambda: run_schedule_now("s", actor="olga", tenant=tenant),
        lambda: backfill_schedule("s", NOON - HOUR, NOON, actor="olga", tenant=tenant),
    ):
        with pytest.raises(InvalidName, match=mentioning("tenant")):
            act()
    assert Schedule.objects.get().is_enabled


def only_queue_red(user, action, *, queue, tenant):
    """A permission hook that allows only one queue in one tenant."""
    return queue in {None, "red"} and tenant in {None, "default"}


def test_permission_hook_checks_tenant_and_old_and_new_queues(settings):
    settings.PGBROKER = {**settings.PGBROKER, "PERMISSION_HOOK": f"{__name__}.only_queue_red"}
    olga = User.objects.create(username="olga", is_staff=True)
    olga.user_permissions.set(Permission.objects.filter(content_type__app_label="django_pgbroker"))
    olga = User.objects.get(pk=olga.pk)
    red, blue = {**HOURLY, "queue": "red"}, {**HOURLY, "queue": "blue"}
    create_schedule("mine", red, actor=olga)
    create_schedule("theirs", blue, actor="root")
    create_schedule("elsewhere", red, actor="root", tenant="acme")

    assert edit_schedule("mine", {**red, "priority": 5}, actor=olga)
    for act in (
        lambda: edit_schedule("mine", blue, actor=olga),
        lambda: edit_schedule("theirs", red, actor=olga),
        lambda: run_schedule_now("theirs", actor=olga),
        lambda: disable_schedule("elsewhere", actor=olga),
        lambda: create_schedule("new", red, actor=olga, tenant="acme"),
        lambda: create_schedule("new", blue, actor=olga),
    ):
        with pytest.raises(NotPermitted, match="olga"):
            act()
    assert not Job.objects.exists()
    assert AuditEntry.objects.filter(actor="olga").count() == 2
