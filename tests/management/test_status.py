"""The text and JSON output of ``pgbroker_status``."""

import json
import re
from datetime import timedelta
from io import StringIO

import pytest
from django.core.management import CommandError, call_command
from django.utils import timezone

from django_pgbroker.models import Queue
from tests import factories
from tests.fixtures.schedules import NOON
from tests.messages import mentioning, mentions, numbers_in

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def without_declared_names(db: None) -> None:
    """Delete the queues that ``migrate`` registers, so that each test creates its own."""
    Queue.objects.all().delete()


def status(*arguments: str) -> str:
    output = StringIO()
    call_command("pgbroker_status", *arguments, stdout=output)
    return output.getvalue()


def sampled_queue(name: str, **fields: object) -> object:
    counts = dict.fromkeys(("running_count", "scheduled_count", "parked_count", "blocked_count"), 0)
    return factories.QueueFactory(name=name, **({"sampled_at": timezone.now(), "pending_count": 0} | counts | fields))


def test_empty_system_suggests_starting_a_worker():
    text = status()

    assert "queue" in text.splitlines()[0]
    assert "manage.py pgbroker_worker" in text
    assert json.loads(status("--json")) == {
        "problems": [],
        "latency_objectives": {},
        "queues": [],
        "workers": [],
        "unknown_types": [],
        "unserved_queues": [],
        "new_dead_letters": [],
        "tripped_breakers": [],
        "quarantined_types": [],
        "quarantined_errors": [],
        "schedules": {
            "standings": dict.fromkeys(("removed", "disabled", "failing", "late", "ended", "enabled"), 0),
            "late_seconds": 0.0,
            **dict.fromkeys(("made", "missed", "skipped", "conflicts", "failures"), 0),
            "punctuality": {"count": 0, "median_seconds": None, "p95_seconds": None, "longest_seconds": None},
        },
    }
    assert "pgbroker_schedules" not in text


def test_queues_are_printed_with_the_longest_wait_first():
    now = timezone.now()
    sampled_queue("idle")
    sampled_queue("brisk", pending_count=2, oldest_pending_at=now - timedelta(seconds=5))
    sampled_queue("late", pending_count=1234, oldest_pending_at=now - timedelta(minutes=3), running_count=7)

    lines = status().splitlines()
    columns = re.split(r" {2,}", lines[1])

    assert [line.split()[0] for line in lines[:4]] == ["queue", "late", "brisk", "idle"]
    assert columns[2:7] == ["1,234", "7", "0", "0", "0"]
    assert columns[1].startswith("3 min")
    assert [queue["name"] for queue in json.loads(status("--json"))["queues"]] == ["late", "brisk", "idle"]


def test_json_has_counts_and_flags():
    now = timezone.now()
    sampled_queue("late", pending_count=9, oldest_pending_at=now - timedelta(minutes=3), paused_at=now, paused_by="ada")

    (queue,) = json.loads(status("--json"))["queues"]

    assert 180 <= queue["oldest_pending_seconds"] < 240
    assert (queue["pending"], queue["is_paused"], queue["is_stale"], queue["paused_by"]) == (9, True, False, "ada")


def test_old_samples_are_marked_and_fresh_ones_are_not():
    sampled_queue("fresh")
    assert " *" not in status()

    sampled_queue("old", sampled_at=timezone.now() - timedelta(seconds=31))
    factories.QueueFactory(name="new")
    text = status()

    assert re.search(r"^old .* \* +unused$", text, re.M)
    assert re.search(r"^new .* \* +unused$", text, re.M)
    assert re.search(r"^fresh [^*\n]* unused$", text, re.M)
    assert any(mentions(line, "*", 30, "pgbroker_reaper") for line in text.splitlines())
    assert {q["name"]: q["is_stale"] for q in json.loads(status("--json"))["queues"]} == {
        "fresh": False,
        "old": True,
        "new": True,
    }


def test_paused_queue_shows_actor_and_reason():
    sampled_queue("mail", paused_at=timezone.now(), paused_by="ada", pause_reason="bank is down")

    assert mentions(status(), "paused", "ada", "bank is down")


def test_workers_are_alive_draining_or_lost():
    now = timezone.now()
    factories.WorkerFactory(name="alive", heartbeat_at=now, queues={"default": 1, "critical": 5}, running_count=3)
    factories.WorkerFactory(name="silent", heartbeat_at=now - timedelta(seconds=61))
    factories.WorkerFactory(name="buried", heartbeat_at=now, stopped_at=now, stop_reason="lost")
    factories.WorkerFactory(name="leaving", heartbeat_at=now, drain_requested_at=now)
    factories.WorkerFactory(name="gone", heartbeat_at=now, stopped_at=now, stop_reason="drained")
    factories.WorkerFactory(name="forgotten", stopped_at=now - timedelta(hours=2), stop_reason="lost")

    workers = {worker["name"]: worker["presence"] for worker in json.loads(status("--json"))["workers"]}

    assert workers == {"alive": "alive", "silent": "lost", "buried": "lost", "leaving": "draining"}
    assert re.search(r"^\d+ +alive +alive +.*3/10 +default, critical:5 ", status(), re.M)
    assert "`manage.py pgbroker_worker`" not in status()


def test_queue_with_pending_jobs_and_no_live_worker_is_flagged():
    now = timezone.now()
    for name, pending in (("mail", 3), ("mial", 2), ("empty", 0)):
        factories.QueueFactory(name=name, pending_count=pending, sampled_at=now)
    factories.WorkerFactory(name="alive", heartbeat_at=now, queues={"mail": 1})
    factories.WorkerFactory(name="silent", heartbeat_at=now - timedelta(seconds=61), queues={"mial": 1})

    states = {line.split()[0]: line.split("  ")[-1].strip() for line in status().splitlines()[1:4]}

    assert states == {"mail": "active", "mial": "no worker", "empty": "unused"}


def test_starting_a_worker_is_suggested_when_all_workers_are_lost():
    factories.WorkerFactory(name="silent", heartbeat_at=timezone.now() - timedelta(seconds=61))

    assert "`manage.py pgbroker_worker`" in status()
    assert "silent" in status()


def test_job_types_that_no_live_worker_knows_are_named():
    known, parked, pending = (
        factories.JobTypeFactory(name=name) for name in ("shop.known", "old.parked", "new.pending")
    )
    factories.WorkerFactory(job_type_ids=[known.pk], heartbeat_at=timezone.now())
    factories.WorkerFactory(job_type_ids=[parked.pk], heartbeat_at=timezone.now() - timedelta(minutes=2))
    factories.JobFactory(job_type=known)
    factories.JobFactory.create_batch(2, job_type=pending, queue=factories.QueueFactory(name="other"))
    factories.JobFactory(job_type=parked, state=4, parked_reason=4, parked_on=-parked.pk)
    factories.JobFactory(job_type=factories.JobTypeFactory(name="later.scheduled"), scheduled=True)

    assert json.loads(status("--json"))["unknown_types"] == [
        {"name": "new.pending", "waiting": 2},
        {"name": "old.parked", "waiting": 1},
    ]
    assert mentions(status(), "new.pending", "old.parked")


def test_unknown_types_are_not_reported_without_live_workers():
    factories.JobFactory()

    assert json.loads(status("--json"))["unknown_types"] == []


def test_control_characters_are_escaped():
    sampled_queue("\x1b[2J\nfake  active")

    text = status()

    assert "\x1b" not in text
    assert "\\x1b[2J\\nfake" in text


def test_an_unknown_database_is_an_error_that_names_it():
    with pytest.raises(CommandError, match=mentioning("replica", "DATABASES")):
        status("--database", "replica")


def test_missing_schema_suggests_migrate():
    from django.db import connection, transaction

    with transaction.atomic():
        with connection.cursor() as cursor:
            cursor.execute("alter schema pgbroker rename to elsewhere")
        with pytest.raises(CommandError, match="manage.py migrate --database default"), transaction.atomic():
            status()
        with connection.cursor() as cursor:
            cursor.execute("alter schema elsewhere rename to pgbroker")


def test_schedule_summary_in_text_and_json(schedules):
    schedules.set_clock(NOON)
    schedules.add("minutely", cron="* * * * *")
    schedules.add("broken", cron="* * * * *", job="nobody.knows")
    schedules.set_clock(NOON + timedelta(seconds=2))
    schedules.tick()

    states, totals, delays = status().partition("\n\nProblems:")[0].splitlines()[-3:]
    assert mentions(states, "pgbroker_schedules", "failing", "enabled")
    assert numbers_in(totals) == [1, 0, 0, 0, 1]
    assert delays.count("2.0") == 3
    found = json.loads(status("--json"))["schedules"]
    assert (found["made"], found["failures"], found["late_seconds"], found["standings"]["failing"]) == (1, 1, 2.0, 1)
    assert found["punctuality"] == {
        "count": 1, "median_seconds": 2.0, "p95_seconds": 2.0, "longest_seconds": 2.0,
    }  # fmt: skip

    schedules.set_clock(NOON + timedelta(minutes=3))
    assert mentions(status().partition("Problems:")[2], "minutely", "pgbroker_schedules show")


def test_the_help_explains_the_json():
    from django_pgbroker.management.commands.pgbroker_status import Command

    text = Command().create_parser("manage.py", "pgbroker_status").format_help()

    for key in ("oldest_pending_seconds", "sampled_seconds_ago", "unknown_types", "presence", "punctuality"):
        assert key in text
