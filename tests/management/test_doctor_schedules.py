"""The doctor's checks for schedules that are late, failing, out of sync, or have no worker for their jobs."""

import json
from datetime import timedelta
from io import StringIO

import pytest
from django.core.management import call_command

from django_pgbroker import create_schedule, cron, disable_schedule, job, pause_queue, sync_schedules
from django_pgbroker.operations.doctor import schedules as schedule_checks
from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.runner import CHECKS
from django_pgbroker.registry import registry
from tests.fixtures.schedules import JOB, NOON
from tests.fixtures.statistics import analyse_broker_tables, reset_statistics
from tests.messages import mentions, numbers_in

pytestmark = pytest.mark.usefixtures("without_autovacuum")

MINUTE = timedelta(minutes=1)
SECOND = timedelta(seconds=1)
HOURLY = {"job": JOB, "cron": "0 * * * *", "tz": "UTC"}


@pytest.fixture(autouse=True)
def noon(schedules):
    schedules.set_clock(NOON)


@pytest.fixture
def run_check(schedules):
    return lambda topic: CHECKS[topic](CheckContext("default", schedules.rows.gateway))


@pytest.fixture
def declare(settings):
    """Return a function that sets ``PGBROKER["SCHEDULES"]``."""

    def declare(schedules, **more):
        settings.PGBROKER = {**settings.PGBROKER, "SCHEDULES": schedules, **more}

    return declare


@pytest.fixture
def add_worker(schedules):
    """Return a function that adds a live worker for the given job types and queues."""

    def add_worker(*names, queues=("default", "slow")):
        knows = [schedules.rows.job_type(name) for name in names]
        worker = schedules.rows.worker(knows=knows)
        schedules.rows.run(
            "update pgbroker.worker set heartbeat_at = pgbroker.clock(), queues = %s::jsonb where id = %s",
            json.dumps(dict.fromkeys(queues, 1)),
            worker,
        )
        return worker

    return add_worker


def test_all_checks_pass_without_schedules(run_check):
    assert not numbers_in(run_check("schedules").summary)
    for topic in ("schedules", "failing_schedules", "schedule_targets", "declared_schedules"):
        assert run_check(topic).level is Level.OK


@pytest.mark.parametrize(
    ("seconds", "level"), [(15, Level.OK), (16, Level.WARNING), (299, Level.WARNING), (300, Level.ALARM)]
)
def test_late_schedule_is_a_warning_and_then_an_alarm(schedules, run_check, seconds, level):
    schedule = schedules.add("nightly", cron="0 * * * *")
    schedules.set_clock(NOON + seconds * SECOND)
    found = run_check("schedules")
    assert found.level is level
    if level is not Level.OK:
        assert mentions(found.summary, "nightly")
        assert "pgbroker_scheduler" in found.remedy
        assert "--no-maintenance" in found.remedy
        assert found.figures["late"] == [
            {"id": schedule, "name": "nightly", "tenant": "default", "seconds": float(seconds)}
        ]


def test_disabled_removed_and_future_schedules_are_not_late(schedules, run_check):
    schedules.add("disabled", cron="0 * * * *")
    disable_schedule("disabled", actor="ada")
    removed = schedules.add("removed", cron="0 * * * *")
    schedules.rows.run("update pgbroker.schedule set removed_at = pgbroker.clock() where id = %s", removed)
    schedules.add("later", cron="0 * * * *", since=NOON + MINUTE)
    schedules.set_clock(NOON + 10 * MINUTE)
    found = run_check("schedules")
    assert found.level is Level.OK
    assert mentions(found.summary, 1, "removed", "disabled", "enabled")


def test_failing_schedule_is_reported_and_is_late_only_after_its_retry_time(schedules, run_check):
    schedule = schedules.add("broken", cron="0 * * * *", job="nobody.knows")
    schedules.tick()

    found = run_check("failing_schedules")
    assert found.level is Level.WARNING
    assert mentions(found.summary, "broken", "nobody.knows")
    [entry] = found.figures["failing"]
    assert (entry["id"], entry["tenant"], entry["failures"], entry["failed_at"]) == (schedule, "default", 1, NOON)

    again = schedules.state(schedule, "wake_at")
    schedules.set_clock(again)
    assert run_check("schedules").level is Level.OK
    schedules.set_clock(again + MINUTE)
    assert run_check("schedules").figures["late"][0]["seconds"] == 60.0


def test_job_type_without_a_live_worker_is_reported_with_its_schedules(schedules, run_check, add_worker):
    schedules.add("a", cron="0 * * * *")
    schedules.add("b", cron="0 * * * *")
    schedules.add("c", cron="0 * * * *", job="shop.other")
    assert run_check("schedule_targets").level is Level.OK  # The `workers` check reports that no worker is alive.

    worker = add_worker("shop.other")
    found = run_check("schedule_targets")
    assert found.level is Level.WARNING
    assert mentions(found.summary, JOB, "'a'", 1)
    assert found.figures == {
        "unknown_types": {JOB: ["a", "b"]}, "paused_queues": {}, "unserved_queues": {}, "untaken": []
    }  # fmt: skip

    add_worker(JOB)
    assert run_check("schedule_targets").level is Level.OK
    schedules.rows.run(
        "update pgbroker.worker set heartbeat_at = pgbroker.clock() - interval '1 h' where id = %s", worker
    )
    assert run_check("schedule_targets").figures["unknown_types"] == {"shop.other": ["c"]}


def test_run_group_callbacks_are_checked_and_disabled_schedules_are_not(schedules, run_check, add_worker):
    add_worker(JOB)
    create_schedule(
        "group",
        {
            "run_group": {"jobs": {"a": {"job": JOB}, "b": {"job": JOB, "queue": "slow"}}, "on_failed": {"job": JOB}},
            "cron": "0 * * * *",
            "tz": "UTC",
        },
        actor="ada",
    )
    schedules.rows.run(
        "update pgbroker.schedule set definition = jsonb_set(definition, '{run_group,on_failed,job}', '\"shop.sorry\"')"
    )
    assert run_check("schedule_targets").figures["unknown_types"] == {"shop.sorry": ["group"]}
    disable_schedule("group", actor="ada")
    assert run_check("schedule_targets").level is Level.OK


def test_paused_queue_is_reported_whether_explicit_or_default(schedules, run_check, add_worker):
    add_worker(JOB)
    schedules.add("by default", cron="0 * * * *")
    schedules.add("slow", cron="0 * * * *", queue="slow")
    schedules.rows.queue("slow")
    schedules.rows.queue("default")
    assert run_check("schedule_targets").level is Level.OK

    pause_queue("slow", actor="ada")
    found = run_check("schedule_targets")
    assert found.level is Level.WARNING
    assert mentions(found.summary, "slow", "paused")
    pause_queue("default", actor="ada")
    assert run_check("schedule_targets").figures["paused_queues"] == {"default": ["by default"], "slow": ["slow"]}


def test_a_schedule_follows_the_queue_of_its_tenant(schedules, run_check, settings):
    schedules.add("routed", cron="0 * * * *")
    schedules.rows.queue("slow")
    pause_queue("slow", actor="ada")
    settings.PGBROKER = {"TENANTS": {"default": {"queue": "slow"}}}
    assert run_check("schedule_targets").figures["paused_queues"] == {"slow": ["routed"]}


def test_unserved_queue_is_reported_before_it_has_jobs(schedules, run_check, add_worker):
    schedules.add("nightly", cron="0 3 * * *", queue="mial")
    assert run_check("schedule_targets").level is Level.OK  # The `workers` check reports that no worker is alive.

    add_worker(JOB, queues=["default"])
    found = run_check("schedule_targets")
    assert found.level is Level.WARNING
    assert mentions(found.summary, "mial", "nightly")
    assert "pgbroker_worker --queues" in found.remedy
    assert found.figures["unserved_queues"] == {"mial": ["nightly"]}

    worker = add_worker(JOB, queues=["mial"])
    assert run_check("schedule_targets").level is Level.OK
    schedules.rows.run("update pgbroker.worker set paused_queues = '[\"mial\"]' where id = %s", worker)
    assert run_check("schedule_targets").figures["unserved_queues"] == {"mial": ["nightly"]}


def test_run_group_queues_are_reported_as_unserved_or_paused(schedules, run_check, add_worker):
    add_worker(JOB, queues=["default"])
    members = {"a": {"job": JOB}, "b": {"job": JOB, "queue": "slow"}}
    group = {"jobs": members, "on_ended": {"job": JOB, "queue": "mail"}}
    schedules.add("group", cron="0 * * * *", run_group=group)
    assert run_check("schedule_targets").figures["unserved_queues"] == {"mail": ["group"], "slow": ["group"]}

    schedules.rows.queue("mail")
    pause_queue("mail", actor="ada")
    found = run_check("schedule_targets").figures
    assert (set(found["unserved_queues"]), set(found["paused_queues"])) == ({"slow"}, {"mail"})
    disable_schedule("group", actor="ada")
    assert run_check("schedule_targets").level is Level.OK


def test_unserved_queue_is_reported_only_for_runs_due_within_a_day(schedules, run_check, add_worker):
    schedules.add("monthly", cron="0 12 2 12 *", queue="rare")
    add_worker(JOB)
    assert run_check("schedule_targets").level is Level.OK
    schedules.set_clock(NOON + timedelta(days=1))
    add_worker(JOB)
    assert run_check("schedule_targets").figures["unserved_queues"] == {"rare": ["monthly"]}


def test_job_type_served_only_in_other_queues_is_reported(schedules, run_check, add_worker):
    schedules.add("nightly", cron="0 3 * * *", queue="slow")
    add_worker(JOB, queues=["default"])
    add_worker("shop.other", queues=["slow"])
    found = run_check("schedule_targets")
    assert mentions(found.summary, JOB, "slow", "nightly")
    assert found.figures["untaken"] == [{"queue": "slow", "job_type": JOB, "schedules": ["nightly"]}]
    add_worker(JOB, queues=["slow"])
    assert run_check("schedule_targets").level is Level.OK


def test_declared_schedule_is_out_of_sync_until_it_is_synced(run_check, declare):
    declare({"hourly": HOURLY})
    found = run_check("declared_schedules")
    assert found.level is Level.WARNING
    [fault] = found.figures["faults"]
    assert fault.pop("why")
    assert fault == {"tenant": "default", "name": "hourly"}
    assert "pgbroker_schedules sync" in found.remedy

    sync_schedules()
    found = run_check("declared_schedules")
    assert (found.level, numbers_in(found.summary)) == (Level.OK, [1])
    disable_schedule("hourly", actor="ada")
    assert run_check("declared_schedules").level is Level.OK


def test_each_difference_from_the_code_is_reported(run_check, declare):
    declare({"other": HOURLY, "gone": HOURLY, "back": HOURLY})
    sync_schedules()
    declare({"other": HOURLY, "gone": HOURLY})
    sync_schedules()
    create_schedule("mine", HOURLY, actor="ada")
    declare({
        "other": HOURLY | {"cron": "5 * * * *"},
        "back": HOURLY,
        "mine": HOURLY,
        "wrong": HOURLY | {"job": "nobody.knows"},
    })  # fmt: skip

    faults = {each["name"]: each["why"] for each in run_check("declared_schedules").figures["faults"]}

    assert mentions(faults.pop("wrong"), "PGBROKER['SCHEDULES']['wrong']", "nobody.knows")
    assert set(faults) == {"other", "back", "mine", "gone"}
    assert len(set(faults.values())) == 4, "each difference has its own explanation"
    sync_schedules()
    assert {each["name"] for each in run_check("declared_schedules").figures["faults"]} == {"mine", "wrong"}


def test_duplicate_declaration_is_reported_and_other_databases_are_skipped(run_check, declare):
    declare({"shop.report": HOURLY})
    job("shop.report", schedule=cron("0 * * * *", tz="UTC"))(lambda: None)
    try:
        found = run_check("declared_schedules")
        assert found.level is Level.WARNING
        assert mentions(found.summary, "@job", "PGBROKER['SCHEDULES']['shop.report']")
    finally:
        registry.forget("shop.report")
    found = CHECKS["declared_schedules"](CheckContext("elsewhere", None))
    assert found.level is Level.OK


def test_json_output_includes_the_schedule_checks(schedules, declare):
    schedules.add("broken", cron="0 * * * *", job="nobody.knows")
    schedules.tick()
    output = StringIO()
    with pytest.raises(SystemExit):
        call_command("pgbroker_doctor", "--json", stdout=output)
    found = {each["topic"]: each for each in json.loads(output.getvalue())["findings"]}
    assert found["failing_schedules"]["figures"]["failing"][0]["name"] == "broken"
    assert found["schedules"]["figures"]["standings"]["failing"] == 1


@pytest.mark.parametrize("is_analysed", [False, True])
@pytest.mark.drill
def test_late_schedule_query_uses_the_due_index(schedules, is_analysed):
    schedules.rows.run(
        "insert into pgbroker.schedule (tenant_id, name, definition, counts_from, next_run_at, wake_at)"
        " select (select min(id) from pgbroker.tenant), 's' || number, '{}', moment, moment, moment"
        " from generate_series(1, 20000) as number"
        " cross join lateral (select pgbroker.clock() + (number - 10) * interval '1 minute' as moment) as at"
    )
    reset_statistics()
    if is_analysed:
        analyse_broker_tables()
    plan = schedule_checks._list_late("default").explain(analyze=True)
    assert "schedule_due" in plan
    assert "Seq Scan on schedule" not in plan
    assert len(schedule_checks._list_late("default")) == 9
    reset_statistics()
