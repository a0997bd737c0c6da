"""What ``pgbroker_schedules`` prints, and what it changes."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from django_pgbroker import create_schedule, disable_schedule
from django_pgbroker.models import AuditEntry, Job, RunGroup, Schedule, ScheduleRun
from tests import factories
from tests.fixtures.schedules import JOB, NOON
from tests.management.commands import HOSTILE, Typed, has_control_characters, make_user, run

HOUR = timedelta(hours=1)
GROUP = {"run_group": {"jobs": {"a": {"job": JOB}, "b": {"job": JOB, "depends_on": ["a"]}}}}


@pytest.fixture(autouse=True)
def noon(schedules):
    """The clock of the database stands at noon, on Monday, 30 November 2026."""
    schedules.set_clock(NOON)


def command(*arguments, **options):
    return run("pgbroker_schedules", *arguments, **options)


def create(name="nightly", **words):
    target = {} if "run_group" in words else {"job": JOB}
    timing = {} if {"every", "at"} & set(words) else {"cron": "30 2 * * *"}
    return create_schedule(name, {**target, **timing, "tz": "Europe/Berlin", **words}, actor="ada")


def only() -> Schedule:
    return Schedule.objects.get()


def test_schedules_are_listed_by_name_with_how_they_stand(schedules):
    create("weekly", cron="0 7 * * mon")
    create("nightly")
    create("group", every=6 * HOUR, **GROUP)
    schedules.set_clock(NOON + 6 * HOUR + timedelta(seconds=10))
    schedules.tick()
    disable_schedule("weekly", actor="ada")

    group, nightly, weekly = command("list").rows

    assert group[1:7] == ["group", "default", "a run group of 2 jobs", "Every 6 h", "2026-12-01T00:00:00Z", "enabled"]
    assert group[7] == "open"
    assert nightly[3:8] == [JOB, "At 02:30 every day, in Europe/Berlin", "2026-12-01T01:30:00Z", "enabled", ""]
    assert (weekly[1], weekly[6]) == ("weekly", "disabled")
    assert [row[1] for row in command("list", "--standing", "disabled").rows] == ["weekly"]
    assert [row[1] for row in command("list", "--type", JOB).rows] == ["nightly", "weekly"]
    assert [row[1] for row in command("list", "--text", "LY").rows] == ["nightly", "weekly"]
    assert command("list", "--tenant", "default", "--standing", "late", terminal=True).out == "No schedule matches.\n"
    assert command("list", "--tenant", "defualt").status == 1
    assert [each["standing"] for each in command("list", "--json").json["schedules"]] == [
        "enabled", "enabled", "disabled"
    ]  # fmt: skip


def test_a_list_goes_on_after_the_last_of_the_page_before():
    ids = [create(name) for name in ("c", "a", "b")]

    first = command("list", "--limit", "2", "--json")

    assert [each["name"] for each in first.json["schedules"]] == ["a", "b"]
    assert (first.json["next_after"], "--after" in first.error) == (ids[2], True)
    assert [row[1] for row in command("list", "--after", str(ids[2])).rows] == ["c"]


def test_one_is_shown_with_its_words_instants_and_what_came_of_it(schedules):
    schedule = create(cron="30 2 * * *", overlap="skip", misfire="skip", grace=300)
    for day in (2, 3, 4):
        schedules.set_clock(datetime(2026, 12, day, 1, 30, 2, tzinfo=UTC))
        schedules.tick()
    job_id = ScheduleRun.objects.get(state=0).job_id

    out = command("show", "nightly").out

    assert f"schedule\tnightly (#{schedule})\n" in out
    assert "when\tAt 02:30 every day, in Europe/Berlin\n" in out
    assert "missed occurrences\twhen more than 5 min late, none runs\n" in out
    assert "while the one before runs\tthe next one is skipped\n" in out
    assert "next\t2026-12-05T01:30:00Z, in 23 h\n" in out
    assert "last made\t2026-12-02T01:30:00Z, 2.0 s late\n" in out
    assert "occurrences\t1 made, 1 missed, 2 skipped\n" in out
    assert "Sat 2026-12-05 02:30:00 CET\t2026-12-05T01:30:00Z\t\n" in out
    assert f"2026-12-02T01:30:00Z\t2.0 s\tdue\tpending\tjob {job_id}\t\n" in out
    assert "2026-12-03T01:30:00Z\t2.0 s\tdue\tskipped\t\t\n" in out
    assert "1 occurrence was missed, at 2026-12-01 01:30:00 UTC" in out
    assert "2026-11-30  ·m▪ss\n" in out
    assert "\tada\tcode\tschedule.create\t" in out
    assert f"manage.py pgbroker_schedules disable '#{schedule}' --reason" in out
    assert command("show", "weekly").status == 5


def test_the_same_as_json(schedules):
    schedule = create(cron="30 2 * * *", misfire="skip")
    schedules.set_clock(datetime(2026, 12, 2, 1, 30, 2, tzinfo=UTC))
    schedules.tick()

    shown = command("show", f"#{schedule}", "--json").json

    assert (shown["id"], shown["standing"], shown["last_outcome"], shown["made"]) == (schedule, "enabled", "pending", 1)
    assert shown["definition"]["cron"] == "30 2 * * *"
    assert shown["preview"]["to_come"][0] == {
        "instant": "2026-12-03T01:30:00+00:00", "local": "2026-12-03T02:30:00+01:00", "note": ""
    }  # fmt: skip
    made, missed = shown["occurrences"]
    assert (made["latency_seconds"], made["state"], made["cause"], made["missed"]) == (2.0, "made", "due", None)
    assert (missed["state"], missed["job"], missed["missed"]["count"]) == ("missed", None, 1)
    assert {day["day"]: day for day in shown["days"]}["2026-12-01"]["missed"] == 1
    assert [entry["action"] for entry in shown["audit"]] == ["schedule.create"]


def test_what_stands_in_the_way_is_shown_with_what_to_do_next(schedules):
    late = create("late", cron="0 * * * *")
    broken = schedules.insert("broken", '{"job": "gone.job", "tz": "Atlantis/Capital"}', NOON + 2 * HOUR)
    Schedule.objects.filter(pk=broken).update(failures=3, failure="gone.job is unknown")
    schedules.set_clock(NOON + 2 * HOUR)

    shown = command("show", "late").out
    assert "standing\tlate\n" in shown
    assert "next\t2026-11-30T13:00:00Z, due 60 min ago\n" in shown
    assert "manage.py pgbroker_scheduler" in shown
    failing = command("show", "broken").out
    assert "failing\t3 times in a row: gone.job is unknown\n" in failing
    assert "next instants" not in failing

    disable_schedule(late, actor="ada", reason="too loud")
    rests = command("show", "late").out
    assert "disabled\t2026-11-30T14:00:00Z by ada: too loud\n" in rests
    assert f"manage.py pgbroker_schedules enable '#{late}'" in rests


def test_hostile_names_reach_no_terminal():
    for number, name in enumerate(HOSTILE):
        factories.ScheduleFactory(name=name, failures=1, failure=name, disabled_by=name, disabled_reason=name)
        assert not has_control_characters(command("show", f"#{Schedule.objects.latest('pk').pk}").out), number
        assert not has_control_characters(command("next", "--within", "9w", terminal=True).out), number
    for terminal in (True, False):
        assert not has_control_characters(command("list", terminal=terminal).out)
    assert len(command("list").rows) == len(HOSTILE)


def test_what_is_due_next_comes_soonest_first(schedules):
    create("evening", cron="0 20 * * *")
    create("soon", cron="5 * * * *")
    create("monday", cron="0 7 * * mon")

    assert [row[:4:3] + row[1:2] for row in command("next").rows] == [
        ["2026-11-30T12:05:00Z", "soon", "in 5 min"], ["2026-11-30T19:00:00Z", "evening", "in 7 h"]
    ]  # fmt: skip
    assert [row[3] for row in command("next", "--within", "8d").rows] == ["soon", "evening", "monday"]
    assert command("next", "--within", "4min", terminal=True).out == "Nothing is due in this time.\n"
    assert [each["name"] for each in command("next", "--json").json["schedules"]] == ["soon", "evening"]


def test_a_definition_is_tried_and_nothing_is_stored():
    words = ("--cron", "30 2 * * *", "--tz", "America/New_York", "--as-of", "2026-03-07T12:00Z", "--count", "2")

    out = command("check", *words).out

    assert out.startswith(
        "At 02:30 every day, in America/New_York\n  a time that the clock jumps over: runs at the first"
    )
    assert (
        "Sun 2026-03-08 03:00:00 EDT\t2026-03-08T07:00:00Z\t"
        "02:30 does not exist on 2026-03-08; runs when the clock has jumped to 03:00\n"
    ) in out
    skipping = command("check", *words, "--definition", '{"missing": "skip"}').out
    assert "a time that the clock jumps over: does not run\n" in skipping
    assert "2026-03-08T07:00:00Z" not in skipping
    assert command("check", "--every", "6h", "--tz", "UTC", "--json").json["words"] == "Every 6 h"
    assert (
        command("check", "--at", "2026-12-24T18:00+01:00", "--tz", "UTC", "--definition", json.dumps(GROUP)).status == 0
    )
    assert not Schedule.objects.exists()


@pytest.mark.parametrize(
    ("words", "told"),
    [
        (("--cron", "61 2 * * *", "--tz", "UTC"), "minute: 61 is out of bounds"),
        (("--cron", "1 2 * * *"), "tz: is missing"),
        (("--cron", "1 2 * * *", "--tz", "UTC", "--every", "2h"), "give exactly one of the three"),
        (("--cron", "1 2 * * *", "--tz", "UTC", "--misfire", "hope"), "misfire: 'hope' is unknown"),
        (("--cron", "1 2 * * *", "--tz", "UTC", "--definition", '{"color": 1}'), "color: is no word of a schedule"),
        (("--cron", "1 2 * * *", "--tz", "UTC", "--definition", "[]"), "must be a JSON object"),
        (("--cron", "1 2 * * *", "--tz", "UTC", "--definition", "{"), "no JSON"),
        (("--cron", "1 2 * * *", "--tz", "UTC", "--count", "0"), "from 1 to 1,000"),
        (("--cron", "1 2 * * *", "--tz", "UTC", "--as-of", "2h"), "is no time"),
        (("--cron", "1 2 * * *", "--tz", "UTC", "--as-of", "2026-03-07T12:00"), "no time zone"),
    ],
)
def test_what_cannot_be_is_refused_with_the_word_and_the_reason(words, told):
    ran = command("check", *words)
    assert (ran.status, told in ran.error) == (1, True), ran.error


def test_one_is_created_and_edited_by_its_words():
    ran = command("create", "report", "--job", JOB, "--arguments", '{"text": "x"}', "--every", "6h", "--tz", "UTC",
                  "--definition", '{"anchor": "2026-11-30T07:00Z"}', "--overlap", "skip", "--reason", "asked for",
                  terminal=True)  # fmt: skip

    made = only()
    assert (ran.status, ran.out) == (0, f"1 schedule created: report, as {made.pk}.\n")
    assert made.next_run_at == NOON + HOUR
    assert AuditEntry.objects.get().reason == "asked for"

    assert command("edit", "report", "--cron", "0 7 * * *").rows == [["report", "changed", ""]]
    edited = only().definition
    assert (edited["cron"], edited["overlap"], edited["arguments"]) == ("0 7 * * *", "skip", {"text": "x"})
    assert {"every", "anchor"}.isdisjoint(edited)
    assert command("edit", "report", "--cron", "0 7 * * *").status == 5
    assert command("edit", "report", "--definition", json.dumps(GROUP)).status == 0
    assert only().definition["run_group"]
    assert command("edit", "report", "--job", JOB, "--at", "2026-12-24T18:00+01:00", "--dry-run").status == 0
    assert only().definition["cron"], "a dry run"
    assert command("edit", "report", "--job", JOB, "--at", "2026-12-24T18:00+01:00").status == 0
    assert only().next_run_at == datetime(2026, 12, 24, 17, tzinfo=UTC)


def test_one_that_cannot_be_created_is_refused_and_nothing_is_stored():
    create("taken")
    words = ("--cron", "0 7 * * *", "--tz", "UTC")
    for ran, told in (
        (command("create", "taken", "--job", JOB, *words), "has a schedule 'taken' already"),
        (command("create", "s", "--job", "shop.unknown", *words), "no job type is registered as 'shop.unknown'"),
        (command("create", "s", *words), "job"),
        (command("create", "s", "--job", JOB, "--at", "2026-11-01T00:00Z", "--tz", "UTC"), "it would never run"),
    ):
        assert (ran.status, told in ran.error) == (1, True), ran.error
    assert only().name == "taken"
    assert command("create", "s", "--job", JOB, *words, "--disabled").status == 0
    assert not Schedule.objects.get(name="s").is_enabled


def test_one_is_disabled_and_enabled_once():
    create()

    assert command("disable", "nightly", "--reason", "too loud").status == 0
    assert (only().is_enabled, only().disabled_reason) == (False, "too loud")
    again = command("disable", "nightly")
    assert (again.status, "is disabled already: nothing was changed" in again.error) == (5, True)
    assert command("enable", "nightly", "--json").json["changed"] == 1
    assert command("enable", "nightly").status == 5
    assert list(AuditEntry.objects.order_by("pk").values_list("action", "source"))[1:] == [
        ("schedule.disable", "command"), ("schedule.enable", "command")
    ]  # fmt: skip


def test_a_run_by_hand_tells_its_job_or_run_group():
    create()
    create("group", **GROUP)

    assert command("run-now", "nightly", "--dry-run", "--json").json["created"] == []
    assert not Job.objects.exists()
    ran = command("run-now", "nightly", terminal=True)
    assert ran.out == f"1 schedule run: nightly, as job {Job.objects.get().pk}.\n"
    group = command("run-now", "group", "--json").json
    assert group["created"] == [RunGroup.objects.get().pk]
    assert command("run-now", "weekly").status == 5


def test_a_run_by_hand_that_overlaps_is_refused(schedules):
    create(overlap="skip")
    command("run-now", "nightly")
    schedules.set_clock(NOON + HOUR)

    ran = command("run-now", "nightly")

    assert (ran.status, f"job {Job.objects.get().pk} still waits or runs" in ran.error) == (5, True)


def test_a_range_of_the_past_is_made_up_for_once(monkeypatch):
    create(cron="0 * * * *")
    words = ("backfill", "nightly", "--from", "2026-11-29T00:00Z", "--to", "2026-11-29T03:00Z")

    assert command(*words).status == 4, "nobody can be asked"
    trial = command(*words, "--dry-run")
    assert [row[0] for row in trial.rows] == [f"2026-11-29T0{hour}:00:00Z" for hour in range(3)]
    assert "3 in the range, 0 of them are in the history already" in trial.error
    assert command(*words, "--dry-run", "--json").json["there_already"] == 0
    monkeypatch.setattr("sys.stdin", Typed("n\n"))
    assert command(*words).status == 4
    assert not Job.objects.exists()

    monkeypatch.setattr("sys.stdin", Typed("y\n"))
    ran = command(*words, terminal=True)
    assert (ran.out, Job.objects.count()) == ("3 occurrences backfilled: nightly.\n", 3)
    assert "3 occurrences would be backfilled" in ran.error
    assert command(*words, "--yes").status == 5
    assert command("backfill", "nightly", "--from", "12h", "--to", "10h", "--yes", "--json").json["changed"] == 2
    most = command("backfill", "nightly", "--from", "9h", "--to", "1h", "--most", "3", "--yes")
    assert (most.status, "more than 3 occurrences" in most.error) == (1, True)
    assert AuditEntry.objects.filter(action="schedule.backfill").count() == 2


def test_one_is_deleted_and_one_of_the_code_is_not():
    schedule = create()
    factories.ScheduleFactory(name="declared", owner="code")

    assert command("delete", "nightly", "--reason", "not needed").status == 0
    ran = command("delete", "declared")

    assert (ran.status, "declared in code: take" in ran.error) == (5, True)
    assert not Schedule.objects.filter(pk=schedule).exists()
    edit = command("edit", "declared", "--cron", "0 9 * * *")
    assert (edit.status, "edit it there" in edit.error) == (5, True)


def test_the_schedules_of_the_code_are_synced_and_each_is_told(settings):
    words = {"job": JOB, "cron": "0 * * * *", "tz": "UTC"}
    create("taken")
    settings.PGBROKER = {**settings.PGBROKER, "SCHEDULES": {"a": words, "b": words, "taken": words}}

    first = command("sync")
    settings.PGBROKER = {**settings.PGBROKER, "SCHEDULES": {"a": {**words, "cron": "5 * * * *"}, "c": words}}
    second = command("sync", "--json")
    third = command("sync")

    assert first.status == 3
    assert [row[:2] for row in first.rows] == [["created", "a"], ["created", "b"], ["refused", "taken"]]
    assert "people have made" in first.rows[2][2]
    assert "1 of the schedules in the code were refused" in first.error
    assert second.json == {
        "created": ["c"], "changed": ["a"], "removed": ["b"], "restored": [], "unchanged": [], "held": [], "refused": {}
    }  # fmt: skip
    assert (third.status, third.rows) == (0, [["unchanged", "a", ""], ["unchanged", "c", ""]])
    assert [row[1] for row in command("list", "--standing", "removed").rows] == ["b"]


def test_permissions_of_the_user_count():
    create()
    make_user("viewer", "view_schedule")
    make_user("operator", "toggle_schedule")

    ran = command("disable", "nightly", "--as", "viewer")
    assert (ran.status, only().is_enabled) == (4, True)
    assert command("disable", "nightly", "--as", "operator").status == 0
    assert command("edit", "nightly", "--cron", "0 1 * * *", "--as", "operator").status == 4
    assert AuditEntry.objects.filter(actor="operator").count() == 1


def test_a_step_of_hours_is_not_said_to_run_in_elapsed_time():
    policies = command("check", "--cron", "0 */2 * * *", "--tz", "Europe/Berlin", "--json").json["policies"]

    assert "one gap is shorter or longer" in policies["when the clock changes"]


def test_a_run_group_that_is_made_by_hand_is_called_one():
    create(**GROUP)

    assert command("run-now", "nightly", terminal=True).out.endswith(f"as run group {RunGroup.objects.get().pk}.\n")


def test_one_that_is_gone_from_the_code_has_no_next_instant():
    create()
    Schedule.objects.update(owner="code")
    command("sync")

    shown = command("show", "nightly").out

    assert command("list").rows[0][5:7] == ["", "removed"]
    assert command("show", "nightly", "--json").json["next_run_at"] is None
    assert "none while it is removed" in shown
    assert "next instants" not in shown


def test_migrate_names_the_schedules_that_it_changes_unless_it_is_to_be_quiet(settings):
    settings.PGBROKER = {**settings.PGBROKER, "SCHEDULES": {"hourly": {"job": JOB, "every": 3600, "tz": "UTC"}}}

    assert "  Schedules created: hourly\n" in run("migrate").out
    assert "Schedules" not in run("migrate").out
    settings.PGBROKER = {**settings.PGBROKER, "SCHEDULES": {}}
    assert run("migrate", "--verbosity=0").out == ""
