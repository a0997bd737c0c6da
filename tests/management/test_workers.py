"""``pgbroker_workers``: the list of workers, and the control commands that it stores."""

from datetime import timedelta

import pytest
from django.utils import timezone

from django_pgbroker.models import AuditEntry, Worker
from tests.factories import WorkerFactory
from tests.management.commands import MALICIOUS_TEXTS, has_control_characters, make_user, run
from tests.messages import mentions, numbers_in

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def worker(broker_database):
    return WorkerFactory(name="w1", hostname="host", process_id=11, version="0.1.0", queues={"mail": 1, "bulk": 5},
                         concurrency=10, running_count=2, paused_queues=["bulk"])  # fmt: skip


def workers(*arguments, **options):
    return run("pgbroker_workers", *arguments, **options)


def test_list_shows_state_concurrency_queues_and_control_commands(worker):
    Worker.objects.update(ordered_concurrency=20, started_at=timezone.now() - timedelta(hours=2))
    # An age that is shown in minutes doesn't change while the test runs.
    Worker.objects.update(heartbeat_seconds=300, heartbeat_at=timezone.now() - timedelta(minutes=3))
    WorkerFactory(name="gone", stopped_at=timezone.now(), stop_reason="stopped")
    [row] = workers("list").rows
    assert row[:12] == [
        str(worker.pk), "w1", "alive", "3 min ago", "2/10", "bulk:5, mail", "bulk", "20", "host", "11", "0.1.0", "2 h",
    ]  # fmt: skip
    [shown] = workers("list", "--json").json["workers"]
    assert (shown["id"], shown["presence"], shown["ordered_concurrency"]) == (worker.pk, "alive", 20)
    assert (shown["queues"], shown["paused_queues"]) == ({"mail": 1, "bulk": 5}, ["bulk"])
    assert mentions(workers("list", terminal=True).out.splitlines()[1], "w1", "bulk")


def test_empty_list_prints_a_notice():
    Worker.objects.all().delete()
    assert workers("list", terminal=True).is_empty_notice
    assert workers("list").rows == []


@pytest.mark.parametrize("text", MALICIOUS_TEXTS)
def test_control_characters_are_escaped(text):
    Worker.objects.update(name=text, hostname=text, version=text, queues={text: 1}, paused_queues=[text])
    for terminal in (True, False):
        ran = workers("list", terminal=terminal)
        assert ran.status == 0
        assert not has_control_characters(ran.out)
    assert len(workers("list").out.splitlines()) == 2


CONTROL_COMMANDS = [
    (["drain"], "worker.drain", "drain_worker"),
    (["stop"], "worker.stop", "stop_worker"),
    (["set", "--concurrency", "20"], "worker.resize", "resize_worker"),
    (["pause-queue", "mail"], "worker.pause_queue", "pause_queue_on_worker"),
    (["resume-queue", "bulk"], "worker.resume_queue", "pause_queue_on_worker"),
]
each_control_command = pytest.mark.parametrize(
    ("arguments", "action", "permission"),
    CONTROL_COMMANDS,
    ids=lambda value: value[0] if isinstance(value, list) else "",
)


def control_state():
    fields = ("drain_requested_at", "stop_requested_at", "ordered_concurrency", "paused_queues")
    return Worker.objects.order_by("id").values_list(*fields).first()


@each_control_command
def test_control_command_supports_dry_run_and_refuses_a_repeat(worker, arguments, action, permission):
    before = control_state()
    ran = workers(*arguments, str(worker.pk), "--dry-run")
    assert (ran.status, ran.rows) == (0, [[str(worker.pk), "would change", ""]])
    assert control_state() == before

    ran = workers(*arguments, str(worker.pk), "--reason", "a deploy", "--json")
    assert (ran.status, ran.json["verb"], ran.json["ids"]) == (0, action, [worker.pk])
    assert control_state() != before
    entry = AuditEntry.objects.get()
    assert (entry.action, entry.source, entry.reason) == (action, "command", "a deploy")

    ran = workers(*arguments, str(worker.pk))
    assert (ran.status, [row[:2] for row in ran.rows]) == (5, [[str(worker.pk), "refused"]])
    assert AuditEntry.objects.count() == 1


@each_control_command
def test_control_command_requires_the_users_permission(worker, arguments, action, permission):
    before = control_state()
    make_user("eve")
    ran = workers(*arguments, str(worker.pk), "--as", "eve")
    assert ran.status == 4
    assert f"'django_pgbroker.{permission}'" in ran.error
    assert control_state() == before
    assert not AuditEntry.objects.exists()
    make_user("ada", permission)
    assert workers(*arguments, str(worker.pk), "--as", "ada").status == 0
    assert AuditEntry.objects.get().actor == "ada"


@each_control_command
def test_several_workers_need_confirmation_and_a_stopped_one_is_skipped(worker, arguments, action, permission):
    ended = WorkerFactory(name="ended", stopped_at=timezone.now(), stop_reason="lost", queues={"mail": 1, "bulk": 1})
    ids = [str(worker.pk), str(ended.pk)]
    assert workers(*arguments, *ids).status == 4
    assert not AuditEntry.objects.exists()

    ran = workers(*arguments, *ids, "--yes", "--json")
    assert (ran.status, ran.json["ids"], ran.json["refused"]) == (3, [worker.pk], 1)
    [refusal] = ran.json["refusals"]
    assert refusal["id"] == ended.pk
    assert mentions(refusal["why"], "lost")


def test_unknown_worker_is_refused():
    ran = workers("drain", "4711")
    assert ran.status == 5
    assert ran.rows[0][:2] == ["4711", "refused"]
    assert "4711" in ran.rows[0][2]


def test_worker_that_does_not_serve_the_queue_is_skipped_with_a_reason(worker):
    other = WorkerFactory(name="w2", queues={"bulk": 1})
    ran = workers("pause-queue", "mail", str(worker.pk), str(other.pk), "--yes", "--json")
    assert (ran.status, ran.json["ids"]) == (3, [worker.pk])
    assert mentions(ran.json["refusals"][0]["why"], "w2", "mail", "bulk")
    ran = workers("pause-queue", "mial", str(worker.pk))
    assert ran.status == 5
    assert mentions(ran.rows[0][2], "mial", "bulk", "'mail'")


@pytest.mark.parametrize("arguments", [["drain", "w1"], ["drain", "0"], ["set", "1", "--concurrency", "0"]])
def test_invalid_id_or_concurrency_is_rejected(arguments):
    assert workers(*arguments).status in {1, 2}
    assert control_state()[:3] == (None, None, None)


def test_terminal_output_names_the_worker(worker):
    assert numbers_in(workers("drain", str(worker.pk), terminal=True).out) == [worker.pk]
