"""Schedule actions: what they store, reject and audit. Changing a schedule never triggers past occurrences."""

from datetime import datetime, timedelta

import pytest
from django.contrib.auth.models import Permission, User
from django.db import transaction

from django_pgbroker import (
    ActionRefused,
    InvalidOption,
    InvalidSchedule,
    NotPermitted,
    RunGroupHandle,
    ScheduleExists,
    ScheduleNotFound,
    UnknownJobType,
    backfill_schedule,
    create_schedule,
    delete_schedule,
    disable_schedule,
    edit_schedule,
    enable_schedule,
    run_schedule_now,
)
from django_pgbroker.models import AuditEntry, Job, JobName, JobPayload, RunGroup, Schedule, ScheduleRun
from tests.fixtures.schedules import JOB, NOON
from tests.messages import mentioning

HOURLY = {"job": JOB, "cron": "0 * * * *", "tz": "Europe/Berlin"}
HOUR = timedelta(hours=1)
GROUP = {"run_group": {"jobs": {"a": {"job": JOB}, "b": {"job": JOB, "depends_on": ["a"]}}}}


@pytest.fixture(autouse=True)
def noon(schedules):
    """Freeze the database clock at noon."""
    schedules.set_clock(NOON)


def get_schedule() -> Schedule:
    return Schedule.objects.get()


def audited() -> list[str]:
    return list(AuditEntry.objects.order_by("id").values_list("action", flat=True))


def permitted(*codenames: str) -> User:
    user = User.objects.create(username="olga", is_staff=True)
    user.user_permissions.set(Permission.objects.filter(codename__in=codenames))
    return User.objects.get(pk=user.pk)


def test_new_schedule_is_due_at_first_occurrence_after_now():
    schedule_id = create_schedule("hourly", HOURLY, actor="olga", reason="asked for")

    made = get_schedule()
    assert made.id == schedule_id
    assert (made.counts_from, made.next_run_at, made.wake_at) == (NOON, NOON + HOUR, NOON + HOUR)
    assert (made.job_type, made.cron_expression, made.time_zone) == (JOB, "0 * * * *", "Europe/Berlin")
    assert (made.created_by, made.owner, made.is_enabled) == ("olga", None, True)
    entry = AuditEntry.objects.get()
    assert (entry.action, entry.actor, entry.reason) == ("schedule.create", "olga", "asked for")
    assert entry.target == {"schedule": schedule_id, "name": "hourly"}
    assert entry.after["definition"]["cron"] == "0 * * * *"
    assert entry.tenant_id == made.tenant_id


def test_schedule_created_disabled_does_not_run(schedules):
    create_schedule("hourly", HOURLY, actor="olga", is_enabled=False)

    assert (get_schedule().is_enabled, get_schedule().disabled_by, get_schedule().disabled_at) == (False, "olga", NOON)
    schedules.set_clock(NOON + 2 * HOUR)
    assert schedules.tick().made == 0


@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ({"cron": "0 25 * * *"}, InvalidSchedule, "hour"),
        ({"tz": "Europe/Berln"}, InvalidSchedule, "Europe/Berlin"),
        ({"job": "shop.unknown"}, UnknownJobType, "shop.unknown"),
        ({"arguments": {"text": object()}}, InvalidSchedule, "arguments"),
        ({"cron": None, "at": NOON - HOUR}, InvalidSchedule, mentioning(f"{NOON:%Y-%m-%d %H:%M}")),
        ({"end": NOON - HOUR}, InvalidSchedule, mentioning(f"{NOON:%Y-%m-%d %H:%M}")),
        ({"queue": "no queue"}, InvalidSchedule, "queue"),
        ({"overlap": "sometimes"}, InvalidSchedule, "overlap"),
    ],
)
def test_invalid_definition_is_rejected_and_nothing_is_stored(options, error, message):
    with pytest.raises(error, match=message):
        create_schedule("s", {**HOURLY, **options}, actor="olga", tenant="new")

    assert not Schedule.objects.exists()
    assert not AuditEntry.objects.exists()


@pytest.mark.parametrize("name", ["", "x" * 201, "a\nb", None, 7, "#3"])
def test_invalid_schedule_name_is_rejected(name):
    with pytest.raises(InvalidOption, match=mentioning("name")):
        create_schedule(name, HOURLY, actor="olga")


def test_name_is_unique_per_tenant_and_conflict_leaves_transaction_usable():
    create_schedule("s", HOURLY, actor="olga")
    with transaction.atomic():
        User.objects.create(username="kept")
        with pytest.raises(ScheduleExists, match=mentioning("'s'")):
            create_schedule("s", HOURLY, actor="olga")
    assert User.objects.filter(username="kept").exists()

    create_schedule("s", HOURLY, actor="olga", tenant="other")
    assert Schedule.objects.count() == 2
    with pytest.raises(InvalidOption, match=mentioning("default", "other")):
        disable_schedule("s", actor="olga")
    assert disable_schedule("s", actor="olga", tenant="other")


def test_create_rolls_back_with_callers_transaction():
    with transaction.atomic():
        create_schedule("s", HOURLY, actor="olga")
        transaction.set_rollback(True)

    assert not Schedule.objects.exists()
    assert not AuditEntry.objects.exists()


def test_changed_timing_takes_effect_from_the_edit(schedules):
    create_schedule("s", HOURLY, actor="olga")
    schedules.set_clock(NOON + timedelta(hours=3, minutes=20))

    assert edit_schedule("s", {**HOURLY, "cron": "15 * * * *"}, actor="olga")

    assert get_schedule().next_run_at == NOON + timedelta(hours=4, minutes=15)
    assert schedules.tick().made == 0
    before, after = AuditEntry.objects.filter(action="schedule.edit").values_list("before", "after").get()
    assert (before["definition"]["cron"], after["definition"]["cron"]) == ("0 * * * *", "15 * * * *")


def test_editing_arguments_keeps_due_occurrence(schedules):
    create_schedule("s", HOURLY, actor="olga")
    schedules.set_clock(NOON + HOUR)

    assert edit_schedule("s", {**HOURLY, "arguments": {"text": "new"}}, actor="olga")

    assert get_schedule().next_run_at == NOON + HOUR
    assert schedules.tick().made == 1
    assert JobPayload.objects.get().arguments == {"text": "new"}


def test_editing_jitter_keeps_due_occurrence(schedules):
    create_schedule("s", HOURLY, actor="olga")
    schedules.set_clock(NOON + HOUR)

    assert edit_schedule("s", {**HOURLY, "jitter": 60}, actor="olga")

    assert schedules.tick().made == 1


def test_edit_resets_failures_and_backoff(schedules):
    create_schedule("s", HOURLY, actor="olga")
    Schedule.objects.update(failures=5, failure="broken", failed_at=NOON, wake_at=NOON + 9 * HOUR)

    edit_schedule("s", {**HOURLY, "priority": 5}, actor="olga")

    assert (get_schedule().failures, get_schedule().failure, get_schedule().failed_at, get_schedule().wake_at) == (
        0,
        None,
        None,
        NOON + HOUR,
    )


def test_edit_with_equivalent_definition_is_a_no_op():
    create_schedule("s", HOURLY, actor="olga")

    assert not edit_schedule("s", {**HOURLY, "misfire": "run_once", "grace": 60}, actor="olga")
    assert audited() == ["schedule.create"]


def test_enable_does_not_catch_up_on_missed_occurrences(schedules):
    create_schedule("s", HOURLY, actor="olga")
    assert disable_schedule("s", actor="olga", reason="too loud")
    assert (get_schedule().is_enabled, get_schedule().disabled_by, get_schedule().disabled_reason) == (
        False,
        "olga",
        "too loud",
    )
    assert not disable_schedule("s", actor="emil", reason="another")
    assert get_schedule().disabled_reason == "too loud"

    schedules.set_clock(NOON + timedelta(hours=5, minutes=30))
    assert schedules.tick().made == 0
    assert enable_schedule("s", actor="olga")
    assert not enable_schedule("s", actor="olga")

    assert schedules.tick().made == 0
    assert get_schedule().next_run_at == NOON + timedelta(hours=6)
    assert (get_schedule().disabled_at, get_schedule().disabled_by, get_schedule().disabled_reason) == (
        None,
        None,
        None,
    )
    assert audited() == ["schedule.create", "schedule.disable", "schedule.enable"]


def test_declared_schedule_can_be_disabled_but_not_edited_or_deleted():
    create_schedule("s", HOURLY, actor="olga")
    Schedule.objects.update(owner="code")

    with pytest.raises(ActionRefused, match=mentioning("'s'", "code")):
        edit_schedule("s", {**HOURLY, "cron": "1 * * * *"}, actor="olga")
    with pytest.raises(ActionRefused, match=mentioning("'s'", "code")):
        delete_schedule("s", actor="olga")
    assert disable_schedule("s", actor="olga")
    assert enable_schedule("s", actor="olga")

    Schedule.objects.update(removed_at=NOON, is_enabled=False)
    with pytest.raises(ActionRefused, match=mentioning("'s'", "code")):
        enable_schedule("s", actor="olga")
    delete_schedule("s", actor="olga")
    assert not Schedule.objects.exists()


def test_manual_run_does_not_change_next_run_time(schedules):
    create_schedule("s", {**HOURLY, "jitter": 600, "arguments": {"text": "x"}}, actor="olga")

    handle = run_schedule_now("s", actor="olga")

    run = ScheduleRun.objects.get()
    assert (run.job_id, run.get_cause_display(), run.get_state_display()) == (handle.id, "manual", "made")
    assert run.scheduled_for == NOON + timedelta(microseconds=1)
    assert get_schedule().next_run_at == NOON + HOUR
    assert (get_schedule().last_run_at, get_schedule().last_lateness) == (run.scheduled_for, timedelta(0))
    assert JobPayload.objects.get().headers["pgbroker.schedule"]["cause"] == "manual"
    schedules.set_clock(NOON + HOUR)
    assert schedules.tick().made == 1


def test_disabled_run_group_schedule_can_be_run_manually():
    create_schedule("s", {**GROUP, "cron": "0 * * * *", "tz": "UTC"}, actor="olga", is_enabled=False)

    handle = run_schedule_now("s", actor="olga")

    assert isinstance(handle, RunGroupHandle)
    assert RunGroup.objects.get().id == handle.id == ScheduleRun.objects.get().run_group_id
    assert sorted(JobName.objects.values_list("name", flat=True)) == ["a", "b"]


def test_skip_policy_refuses_manual_run_while_previous_is_unfinished(schedules):
    create_schedule("s", {**HOURLY, "overlap": "skip"}, actor="olga")
    first = run_schedule_now("s", actor="olga")

    with pytest.raises(ActionRefused, match=mentioning(first.id)):
        run_schedule_now("s", actor="olga")
    first.cancel(actor="olga")
    schedules.set_clock(NOON + timedelta(seconds=1))
    run_schedule_now("s", actor="olga")
    assert ScheduleRun.objects.count() == 2


def test_backfill_creates_each_missing_occurrence_once(schedules):
    create_schedule("s", {**HOURLY, "cron": "*/30 * * * *"}, actor="olga")
    schedules.set_clock(NOON + HOUR)
    schedules.tick_until_done()
    before = set(ScheduleRun.objects.values_list("scheduled_for", flat=True))
    assert before == {NOON + HOUR}
    first, last = NOON - HOUR, NOON + 2 * HOUR

    tried = backfill_schedule("s", first, last, actor="olga", dry_run=True)
    assert set(ScheduleRun.objects.values_list("scheduled_for", flat=True)) == before
    done = backfill_schedule("s", first, last, actor="olga")
    again = backfill_schedule("s", first, last, actor="olga")

    assert tried == done
    assert done.times == tuple(first + number * HOUR / 2 for number in range(5))
    assert (done.created, done.existing) == (done.times[:-1], 1)
    assert set(ScheduleRun.objects.values_list("scheduled_for", flat=True)) == set(done.times)
    causes = [headers["pgbroker.schedule"]["cause"] for headers in JobPayload.objects.values_list("headers", flat=True)]
    assert sorted(causes) == ["backfill"] * 4 + ["due"]
    assert (again.created, again.existing) == ((), len(done.times))
    assert audited().count("schedule.backfill") == 1
    entry = AuditEntry.objects.get(action="schedule.backfill")
    assert (entry.count, entry.after["made"]) == (len(done.created), len(done.created))


@pytest.mark.parametrize(
    ("first", "last", "message"),
    [
        (NOON, NOON, mentioning("first", "last")),
        (NOON - HOUR, datetime(2026, 11, 30, 12), mentioning("last", "make_aware")),
        (NOON + HOUR, NOON + 2 * HOUR, mentioning("first", "13:00:00")),
        (NOON - timedelta(days=60), NOON, mentioning("1,000")),
    ],
)
def test_invalid_backfill_range_is_rejected(first, last, message):
    create_schedule("s", HOURLY, actor="olga")

    with pytest.raises(InvalidOption, match=message):
        backfill_schedule("s", first, last, actor="olga")
    assert not Job.objects.exists()


def test_backfill_leaves_due_occurrences_to_the_scheduler(schedules):
    create_schedule("s", HOURLY, actor="olga")
    schedules.set_clock(NOON + 2 * HOUR)

    done = backfill_schedule("s", NOON - HOUR, NOON + 3 * HOUR, actor="olga")

    assert done.created == (NOON - HOUR, NOON)
    assert schedules.tick_until_done() >= 1
    assert Schedule.objects.get().conflict_count == 0


def test_backfill_creates_run_groups_and_ignores_overlap():
    create_schedule("s", {**GROUP, "cron": "0 * * * *", "tz": "UTC", "overlap": "queue_behind"}, actor="olga")

    done = backfill_schedule("s", NOON - 3 * HOUR, NOON, actor="olga")

    assert len(done.created) == RunGroup.objects.count() == 3
    assert set(JobName.objects.filter(name="a").values_list("job_id", flat=True)) == set(
        Job.objects.filter(state=0).values_list("id", flat=True)
    )


def test_each_schedule_action_requires_its_permission():
    create_schedule("s", HOURLY, actor="root")
    user = permitted("toggle_schedule")

    assert disable_schedule("s", actor=user)
    for forbidden in (
        lambda: create_schedule("t", HOURLY, actor=user),
        lambda: edit_schedule("s", {**HOURLY, "cron": "1 * * * *"}, actor=user),
        lambda: delete_schedule("s", actor=user),
        lambda: run_schedule_now("s", actor=user),
        lambda: backfill_schedule("s", NOON - HOUR, NOON, actor=user),
    ):
        with pytest.raises(NotPermitted, match="olga"):
            forbidden()
    assert not Job.objects.exists()


@pytest.mark.parametrize("identifier", ["nothing", "#999", 999, "999"])
def test_unknown_schedule_raises_not_found(identifier):
    with pytest.raises(ScheduleNotFound, match=mentioning(str(identifier).lstrip("#"))):
        disable_schedule(identifier, actor="olga")


def test_edit_rejects_invalid_arguments(schedules):
    create_schedule("s", HOURLY, actor="olga")

    with pytest.raises(InvalidSchedule, match="arguments.text"):
        edit_schedule("s", {**HOURLY, "arguments": {"text": object()}}, actor="olga")
    assert get_schedule().definition.get("arguments") is None


@pytest.mark.parametrize(
    "identifier",
    [10**5000, -(10**5000), "0" * 25 + "9" * 19, "#" + "9" * 40],
    ids=["huge", "negative", "zeros", "nines"],
)
def test_out_of_range_id_raises_not_found(identifier):
    with pytest.raises(ScheduleNotFound):
        disable_schedule(identifier, actor="olga")


@pytest.mark.parametrize("options", [{"queue": "gone"}, {"priority": "odd"}])
def test_schedule_with_undeclared_queue_or_priority_can_still_be_managed(settings, options):
    for name in ("a", "b"):
        create_schedule(name, HOURLY, actor="olga")
    Schedule.objects.update(definition={**only_definition(), **options})
    settings.PGBROKER = {**settings.PGBROKER, "QUEUES": ["default"]}

    assert disable_schedule("a", actor="olga")
    assert edit_schedule("a", HOURLY, actor="olga")
    assert enable_schedule("a", actor="olga")
    delete_schedule("b", actor="olga")


@pytest.mark.parametrize("given", [None, "no", 0, []])
def test_is_enabled_must_be_a_boolean(given):
    with pytest.raises(InvalidOption, match="is_enabled"):
        create_schedule("s", HOURLY, actor="olga", is_enabled=given)


def only_definition():
    return Schedule.objects.values_list("definition", flat=True)[0]
