"""``pgbroker_workers``: the list of workers, and the control commands that it stores."""

from datetime import timedelta

import pytest
from django.utils import timezone

from django_pgbroker.models import AuditEntry, Worker
from tests.factories import WorkerFactory
from tests.management.commands import HOSTILE, has_control_characters, make_user, run
from tests.messages import mentions, numbers_in

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def one(broker_database):
    return WorkerFactory(name="w1", hostname="host", process_id=11, version="0.1.0", queues={"mail": 1, "bulk": 5},
                         concurrency=10, running_count=2, paused_queues=["bulk"])  # fmt: skip


def workers(*arguments, **options):
    return run("pgbroker_workers", *arguments, **options)


def test_list_shows_state_concurrency_queues_and_control_commands(one):
    Worker.objects.update(ordered_concurrency=20, started_at=timezone.now() - timedelta(hours=2))
    # An age that is shown in minutes doesn't change while the test runs.
    Worker.objects.update(heartbeat_seconds=300, heartbeat_at=timezone.now() - timedelta(minutes=3))
    WorkerFactory(name="gone", stopped_at=timezone.now(), stop_reason="stopped")
    [row] = workers("list").rows
    assert row == [
        str(one.pk), "w1", "alive", "3 min ago", "2/10", "bulk:5, mail", "bulk", "20", "host", "11", "0.1.0", "2 h",
    ]  # fmt: skip
    [shown] = workers("list", "--json").json["workers"]
    assert (shown["id"], shown["presence"], shown["ordered_concurrency"]) == (one.pk, "alive", 20)
    assert (shown["queues"], shown["paused_queues"]) == ({"mail": 1, "bulk": 5}, ["bulk"])
    assert mentions(workers("list", terminal=True).out.splitlines()[1], "w1", "bulk")


def test_empty_list_prints_a_notice():
    Worker.objects.all().delete()
    assert workers("list", terminal=True).is_empty_notice
    assert workers("list").rows == []


@pytest.mark.parametrize("text", HOSTILE)
def test_control_characters_are_escaped(text):
    Worker.objects.update(name=text, hostname=text, version=text, queues={text: 1}, paused_queues=[text])
    for terminal in (True, False):
        ran = workers("list", terminal=terminal)
        assert ran.status == 0
        assert not has_control_characters(ran.out)
    assert len(workers("list").out.splitlines()) == 2


ORDERS = [
    (["drain"], "worker.drain", "drain_worker"),
    (["stop"], "worker.stop", "stop_worker"),
    (["set", "--concurrency", "20"], "worker.resize", "resize_worker"),
    (["pause-queue", "mail"], "worker.pause_queue", "pause_queue_on_worker"),
    (["resume-queue", "bulk"], "worker.resume_queue", "pause_queue_on_worker"),
]
each_order = pytest.mark.parametrize(
    ("words", "action", "permission"), ORDERS, ids=lambda value: value[0] if isinstance(value, list) else ""
)


def standing():
    fields = ("drain_requested_at", "stop_requested_at", "ordered_concurrency", "paused_queues")
    return Worker.objects.order_by("id").values_list(*fields).first()


@each_order
def test_control_command_supports_dry_run_and_refuses_a_repeat(one, words, action, permission):
    before = standing()
    ran = workers(*words, str(one.pk), "--dry-run")
    assert (ran.status, ran.rows) == (0, [[str(one.pk), "would change", ""]])
    assert standing() == before

    ran = workers(*words, str(one.pk), "--reason", "a deploy", "--json")
    assert (ran.status, ran.json["verb"], ran.json["ids"]) == (0, action, [one.pk])
    assert standing() != before
    entry = AuditEntry.objects.get()
    assert (entry.action, entry.source, entry.reason) == (action, "command", "a deploy")

    ran = workers(*words, str(one.pk))
    assert (ran.status, [row[:2] for row in ran.rows]) == (5, [[str(one.pk), "refused"]])
    assert AuditEntry.objects.count() == 1


@each_order
def test_control_command_requires_the_users_permission(one, words, action, permission):
    before = standing()
    make_user("eve")
    ran = workers(*words, str(one.pk), "--as", "eve")
    assert ran.status == 4
    assert f"'django_pgbroker.{permission}'" in ran.error
    assert standing() == before
    assert not AuditEntry.objects.exists()
    make_user("ada", permission)
    assert workers(*words, str(one.pk), "--as", "ada").status == 0
    assert AuditEntry.objects.get().actor == "ada"


@each_order
def test_several_workers_need_confirmation_and_a_stopped_one_is_skipped(one, words, action, permission):
    ended = WorkerFactory(name="ended", stopped_at=timezone.now(), stop_reason="lost", queues={"mail": 1, "bulk": 1})
    ids = [str(one.pk), str(ended.pk)]
    assert workers(*words, *ids).status == 4
    assert not AuditEntry.objects.exists()

    ran = workers(*words, *ids, "--yes", "--json")
    assert (ran.status, ran.json["ids"], ran.json["refused"]) == (3, [one.pk], 1)
    [refusal] = ran.json["refusals"]
    assert refusal["id"] == ended.pk
    assert mentions(refusal["why"], "lost")


def test_unknown_worker_is_refused():
    ran = workers("drain", "4711")
    assert ran.status == 5
    assert ran.rows[0][:2] == ["4711", "refused"]
    assert "4711" in ran.rows[0][2]


def test_worker_that_does_not_serve_the_queue_is_skipped_with_a_reason(one):
    other = WorkerFactory(name="w2", queues={"bulk": 1})
    ran = workers("pause-queue", "mail", str(one.pk), str(other.pk), "--yes", "--json")
    assert (ran.status, ran.json["ids"]) == (3, [one.pk])
    assert mentions(ran.json["refusals"][0]["why"], "w2", "mail", "bulk")
    ran = workers("pause-queue", "mial", str(one.pk))
    assert ran.status == 5
    assert mentions(ran.rows[0][2], "mial", "bulk", "'mail'")


@pytest.mark.parametrize("words", [["drain", "w1"], ["drain", "0"], ["set", "1", "--concurrency", "0"]])
def test_invalid_id_or_concurrency_is_rejected(words):
    assert workers(*words).status in {1, 2}
    assert standing()[:3] == (None, None, None)


def test_terminal_output_names_the_worker(one):
    assert numbers_in(workers("drain", str(one.pk), terminal=True).out) == [one.pk]
