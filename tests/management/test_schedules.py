"""The ``pgbroker_schedules`` command."""

import json
import re
from datetime import UTC, datetime, timedelta

import pytest

from django_pgbroker import create_schedule, disable_schedule
from django_pgbroker.models import AuditEntry, Job, RunGroup, Schedule, ScheduleRun
from tests import factories
from tests.fixtures.schedules import JOB, NOON
from tests.management.commands import MALICIOUS_TEXTS, FakeStdin, has_control_characters, make_user, run
from tests.messages import Mentions, mentions, numbers_in

HOUR = timedelta(hours=1)
GROUP = {"run_group": {"jobs": {"a": {"job": JOB}, "b": {"job": JOB, "depends_on": ["a"]}}}}


@pytest.fixture(autouse=True)
def noon(schedules):
    """Freeze the database clock at noon on Monday, 30 November 2026."""
    schedules.set_clock(NOON)


def command(*arguments, **options):
    return run("pgbroker_schedules", *arguments, **options)


def create(name="nightly", **options):
    target = {} if "run_group" in options else {"job": JOB}
    timing = {} if {"every", "at"} & set(options) else {"cron": "30 2 * * *"}
    return create_schedule(name, {**target, **timing, "tz": "Europe/Berlin", **options}, actor="ada")


def only() -> Schedule:
    return Schedule.objects.get()


def test_list_is_sorted_by_name_and_supports_filters(schedules):
    create("weekly", cron="0 7 * * mon")
    create("nightly")
    create("group", every=6 * HOUR, **GROUP)
    schedules.set_clock(NOON + 6 * HOUR + timedelta(seconds=10))
    schedules.tick()
    disable_schedule("weekly", actor="ada")

    group, nightly, weekly = command("list").rows

    assert group[1:7] == ["group", "default", Mentions(2), Mentions("6 h"), "2026-12-01T00:00:00Z", "enabled"]
    assert group[7] == "open"
    assert nightly[3:8] == [JOB, Mentions("02:30", "Europe/Berlin"), "2026-12-01T01:30:00Z", "enabled", ""]
    assert (weekly[1], weekly[6]) == ("weekly", "disabled")
    assert [row[1] for row in command("list", "--status", "disabled").rows] == ["weekly"]
    assert [row[1] for row in command("list", "--type", JOB).rows] == ["nightly", "weekly"]
    assert [row[1] for row in command("list", "--text", "LY").rows] == ["nightly", "weekly"]
    assert command("list", "--tenant", "default", "--status", "late", terminal=True).is_empty_notice
    assert command("list", "--tenant", "defualt").status == 1
    assert [each["standing"] for each in command("list", "--json").json["schedules"]] == [
        "enabled", "enabled", "disabled"
    ]  # fmt: skip


def test_list_is_paged_with_after():
    ids = [create(name) for name in ("c", "a", "b")]

    first = command("list", "--limit", "2", "--json")

    assert [each["name"] for each in first.json["schedules"]] == ["a", "b"]
    assert (first.json["next_after"], "--after" in first.error) == (ids[2], True)
    assert [row[1] for row in command("list", "--after", str(ids[2])).rows] == ["c"]


def test_show_prints_definition_upcoming_runs_and_history(schedules):
    schedule = create(cron="30 2 * * *", overlap="skip", misfire="skip", grace=300)
    for day in (2, 3, 4):
        schedules.set_clock(datetime(2026, 12, day, 1, 30, 2, tzinfo=UTC))
        schedules.tick()
    job_id = ScheduleRun.objects.get(state=0).job_id

    out = command("show", "nightly").out

    for values in (
        ["nightly", f"#{schedule}"],
        ["02:30", "Europe/Berlin"],
        ["5 min"],
        ["2026-12-05T01:30:00Z", "23 h"],
        [1, "missed", "2026-12-01 01:30:00 UTC"],
    ):
        assert any(mentions(line, *values) for line in out.splitlines()), values
    assert "last run\t2026-12-02T01:30:00Z\ndelay\t2.0 s\n" in out
    assert "missed\t1\nskipped\t2\n" in out
    options = ("--cron", "30 2 * * *", "--tz", "Europe/Berlin", "--misfire", "skip", "--json")
    policies = command("check", *options, "--definition", '{"overlap": "skip", "grace": 300}').json["policies"]
    assert policies
    assert all(f"\t{policy}\n" in out for policy in policies.values())
    assert "Sat 2026-12-05 02:30:00 CET\t2026-12-05T01:30:00Z\t\n" in out
    assert f"2026-12-02T01:30:00Z\t2.0 s\tdue\tpending\tjob {job_id}\t\n" in out
    assert "2026-12-03T01:30:00Z\t\tdue\tskipped\t\t\n" in out
    assert "2026-11-30  ·m▪ss\n" in out
    assert "\tada\tcode\tschedule.create\t" in out
    assert f"manage.py pgbroker_schedules disable '#{schedule}' --reason" in out
    assert command("show", "weekly").status == 5


def test_show_as_json(schedules):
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


def test_show_explains_late_failing_and_disabled_schedules(schedules):
    late = create("late", cron="0 * * * *")
    broken = schedules.insert("broken", '{"job": "gone.job", "tz": "Atlantis/Capital"}', NOON + 2 * HOUR)
    Schedule.objects.filter(pk=broken).update(failures=3, failure="gone.job is unknown")
    schedules.set_clock(NOON + 2 * HOUR)

    shown = command("show", "late").out
    assert "\tlate\n" in shown
    assert mentions(shown, "2026-11-30T13:00:00Z", "60 min", "CET")
    assert "manage.py pgbroker_scheduler" in shown
    failing = command("show", "broken").out
    assert any(mentions(section, 3, "gone.job is unknown") for section in failing.split("\n\n"))
    assert not re.search(r"^\w{3} \d{4}-", failing, re.M), "no upcoming runs are listed"

    disable_schedule(late, actor="ada", reason="too loud")
    disabled = command("show", "late").out
    assert "Disabled:\nsince\t2026-11-30T14:00:00Z\nby\tada\nreason\ttoo loud\n" in disabled
    assert f"manage.py pgbroker_schedules enable '#{late}'" in disabled


def test_control_characters_are_escaped():
    for number, name in enumerate(MALICIOUS_TEXTS):
        factories.ScheduleFactory(name=name, failures=1, failure=name, disabled_by=name, disabled_reason=name)
        assert not has_control_characters(command("show", f"#{Schedule.objects.latest('pk').pk}").out), number
        assert not has_control_characters(command("next", "--within", "9w", terminal=True).out), number
    for terminal in (True, False):
        assert not has_control_characters(command("list", terminal=terminal).out)
    assert len(command("list").rows) == len(MALICIOUS_TEXTS)


def test_next_lists_the_soonest_run_first(schedules):
    create("evening", cron="0 20 * * *")
    create("soon", cron="5 * * * *")
    create("monday", cron="0 7 * * mon")

    assert [row[:4:3] + row[1:2] for row in command("next").rows] == [
        ["2026-11-30T12:05:00Z", "soon", "in 5 min"], ["2026-11-30T19:00:00Z", "evening", "in 7 h"]
    ]  # fmt: skip
    assert [row[3] for row in command("next", "--within", "8d").rows] == ["soon", "evening", "monday"]
    assert command("next", "--within", "4min", terminal=True).is_empty_notice
    assert [each["name"] for each in command("next", "--json").json["schedules"]] == ["soon", "evening"]


def test_check_previews_a_definition_without_saving_it():
    options = ("--cron", "30 2 * * *", "--tz", "America/New_York", "--as-of", "2026-03-07T12:00Z", "--count", "2")

    out = command("check", *options).out

    assert mentions(out.splitlines()[0], "02:30", "America/New_York")
    assert re.search(r"Sun 2026-03-08 03:00:00 EDT\t2026-03-08T07:00:00Z\t.*02:30", out)
    skipping = command("check", *options, "--definition", '{"missing": "skip"}').out
    assert skipping.splitlines()[1] != out.splitlines()[1], "the policy is described"
    assert "2026-03-08T07:00:00Z" not in skipping
    assert command("check", "--every", "6h", "--tz", "UTC", "--json").json["words"] == "Every 6 h"
    assert (
        command("check", "--at", "2026-12-24T18:00+01:00", "--tz", "UTC", "--definition", json.dumps(GROUP)).status == 0
    )
    assert not Schedule.objects.exists()


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        (("--cron", "61 2 * * *", "--tz", "UTC"), ["minute", 61]),
        (("--cron", "1 2 * * *", "--tz", "Berlin"), ["tz", "Europe/Berlin"]),
        (("--cron", "1 2 * * *", "--tz", "UTC", "--every", "2h"), ["cron, every, at"]),
        (("--cron", "1 2 * * *", "--tz", "UTC", "--misfire", "hope"), ["misfire", "hope"]),
        (("--cron", "1 2 * * *", "--tz", "UTC", "--definition", '{"color": 1}'), ["color"]),
        (("--cron", "1 2 * * *", "--tz", "UTC", "--definition", "[]"), ["--definition", "JSON"]),
        (("--cron", "1 2 * * *", "--tz", "UTC", "--definition", "{"), ["--definition", "JSON"]),
        (("--cron", "1 2 * * *", "--tz", "UTC", "--count", "0"), ["--count", "1,000"]),
        (("--cron", "1 2 * * *", "--tz", "UTC", "--as-of", "2h"), ["--as-of", "2h"]),
        (("--cron", "1 2 * * *", "--tz", "UTC", "--as-of", "2026-03-07T12:00"), ["--as-of", "+01:00"]),
    ],
)
def test_check_names_the_invalid_option(options, expected):
    ran = command("check", *options)
    assert (ran.status, mentions(ran.error, *expected)) == (1, True), ran.error


def test_create_and_edit_from_options():
    ran = command("create", "report", "--job", JOB, "--arguments", '{"text": "x"}', "--every", "6h", "--tz", "UTC",
                  "--definition", '{"anchor": "2026-11-30T07:00Z"}', "--overlap", "skip", "--reason", "asked for",
                  terminal=True)  # fmt: skip

    made = only()
    assert (ran.status, mentions(ran.out, "report", made.pk)) == (0, True)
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


def test_invalid_create_saves_nothing():
    create("taken")
    options = ("--cron", "0 7 * * *", "--tz", "UTC")
    for ran, code, expected in (
        (command("create", "taken", "--job", JOB, *options), "schedule_exists", "taken"),
        (command("create", "s", "--job", "shop.unknown", *options), "unknown_job_type", "shop.unknown"),
        (command("create", "s", *options), "invalid_schedule", "job:"),
        (command("create", "s", "--job", JOB, "--at", "2026-11-01T00:00Z", "--tz", "UTC"), "invalid_schedule", "at:"),
    ):
        assert (ran.status, ran.code, expected in ran.error) == (1, code, True), ran.error
    assert only().name == "taken"
    assert command("create", "s", "--job", JOB, *options, "--disabled").status == 0
    assert not Schedule.objects.get(name="s").is_enabled


def test_disable_and_enable_are_audited_and_repeats_are_refused():
    create()

    assert command("disable", "nightly", "--reason", "too loud").status == 0
    assert (only().is_enabled, only().disabled_reason) == (False, "too loud")
    again = command("disable", "nightly")
    assert (again.status, again.code, "nightly" in again.error) == (5, "verb_refused", True)
    assert command("enable", "nightly", "--json").json["changed"] == 1
    assert command("enable", "nightly").status == 5
    assert list(AuditEntry.objects.order_by("pk").values_list("action", "source"))[1:] == [
        ("schedule.disable", "command"), ("schedule.enable", "command")
    ]  # fmt: skip


def test_run_now_reports_the_created_job_or_run_group():
    create()
    create("group", **GROUP)

    assert command("run-now", "nightly", "--dry-run", "--json").json["created"] == []
    assert not Job.objects.exists()
    ran = command("run-now", "nightly", terminal=True)
    assert mentions(ran.out, "nightly", Job.objects.get().pk)
    group = command("run-now", "group", "--json").json
    assert group["created"] == [RunGroup.objects.get().pk]
    assert command("run-now", "weekly").status == 5


def test_overlapping_run_now_is_refused(schedules):
    create(overlap="skip")
    command("run-now", "nightly")
    schedules.set_clock(NOON + HOUR)

    ran = command("run-now", "nightly")

    assert (ran.status, ran.code) == (5, "verb_refused")
    assert mentions(ran.error, Job.objects.get().pk)


def test_backfill_creates_each_past_occurrence_once(monkeypatch):
    create(cron="0 * * * *")
    options = ("backfill", "nightly", "--from", "2026-11-29T00:00Z", "--to", "2026-11-29T03:00Z")

    assert command(*options).status == 4, "there is no terminal to prompt on"
    dry_run = command(*options, "--dry-run")
    assert [row[0] for row in dry_run.rows] == [f"2026-11-29T0{hour}:00:00Z" for hour in range(3)]
    assert numbers_in(dry_run.error)[:2] == [3, 0]
    assert command(*options, "--dry-run", "--json").json["there_already"] == 0
    monkeypatch.setattr("sys.stdin", FakeStdin("n\n"))
    assert command(*options).status == 4
    assert not Job.objects.exists()

    monkeypatch.setattr("sys.stdin", FakeStdin("y\n"))
    ran = command(*options, terminal=True)
    assert mentions(ran.out, 3, "nightly")
    assert mentions(ran.error, 3, "[y/N]")
    assert Job.objects.count() == 3
    assert command(*options, "--yes").status == 5
    assert command("backfill", "nightly", "--from", "12h", "--to", "10h", "--yes", "--json").json["changed"] == 2
    most = command("backfill", "nightly", "--from", "9h", "--to", "1h", "--max", "3", "--yes")
    assert (most.status, most.code, mentions(most.error, 3)) == (1, "invalid_option", True)
    assert AuditEntry.objects.filter(action="schedule.backfill").count() == 2


def test_schedule_declared_in_code_cannot_be_deleted_or_edited():
    schedule = create()
    factories.ScheduleFactory(name="declared", owner="code")

    assert command("delete", "nightly", "--reason", "not needed").status == 0
    ran = command("delete", "declared")

    assert (ran.status, ran.code) == (5, "verb_refused")
    assert not Schedule.objects.filter(pk=schedule).exists()
    edit = command("edit", "declared", "--cron", "0 9 * * *")
    assert (edit.status, edit.code) == (5, "verb_refused")


def test_sync_reports_the_result_for_each_schedule(settings):
    options = {"job": JOB, "cron": "0 * * * *", "tz": "UTC"}
    create("taken")
    settings.PGBROKER = {**settings.PGBROKER, "SCHEDULES": {"a": options, "b": options, "taken": options}}

    first = command("sync")
    settings.PGBROKER = {**settings.PGBROKER, "SCHEDULES": {"a": {**options, "cron": "5 * * * *"}, "c": options}}
    second = command("sync", "--json")
    third = command("sync")

    assert first.status == 3
    assert [row[:2] for row in first.rows] == [["created", "a"], ["created", "b"], ["refused", "taken"]]
    assert first.rows[2][2]
    assert numbers_in(first.error) == [1]
    assert second.json == {
        "created": ["c"], "changed": ["a"], "removed": ["b"], "restored": [], "unchanged": [], "held": [], "refused": {}
    }  # fmt: skip
    assert (third.status, third.rows) == (0, [["unchanged", "a", ""], ["unchanged", "c", ""]])
    assert [row[1] for row in command("list", "--status", "removed").rows] == ["b"]


def test_actions_require_the_users_permission():
    create()
    make_user("viewer", "view_schedule")
    make_user("operator", "toggle_schedule")

    ran = command("disable", "nightly", "--as", "viewer")
    assert (ran.status, only().is_enabled) == (4, True)
    assert command("disable", "nightly", "--as", "operator").status == 0
    assert command("edit", "nightly", "--cron", "0 1 * * *", "--as", "operator").status == 4
    assert AuditEntry.objects.filter(actor="operator").count() == 1


def test_hour_step_and_hourly_cron_describe_different_policies():
    policies = command("check", "--cron", "0 */2 * * *", "--tz", "Europe/Berlin", "--json").json["policies"]

    hourly = command("check", "--cron", "0 * * * *", "--tz", "Europe/Berlin", "--json").json["policies"]
    assert policies.keys() == hourly.keys()
    assert policies != hourly


def test_run_now_message_names_the_run_group():
    create(**GROUP)

    assert mentions(command("run-now", "nightly", terminal=True).out, "group", RunGroup.objects.get().pk)


def test_schedule_removed_from_code_has_no_next_run():
    create()
    assert "2026-12-01T01:30:00Z" in command("show", "nightly").out
    Schedule.objects.update(owner="code")
    command("sync")

    shown = command("show", "nightly").out

    assert command("list").rows[0][5:7] == ["", "removed"]
    assert command("show", "nightly", "--json").json["next_run_at"] is None
    assert "\tremoved\n" in shown
    assert "2026-12-01T01:30:00Z" not in shown


def test_migrate_prints_changed_schedules_unless_verbosity_is_zero(settings):
    settings.PGBROKER = {**settings.PGBROKER, "SCHEDULES": {"hourly": {"job": JOB, "every": 3600, "tz": "UTC"}}}

    assert "hourly" in run("migrate").out
    assert "hourly" not in run("migrate").out
    settings.PGBROKER = {**settings.PGBROKER, "SCHEDULES": {}}
    assert run("migrate", "--verbosity=0").out == ""
