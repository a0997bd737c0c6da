"""How operators see a queue whose tasks are on another broker."""

from functools import partial

import pytest
from django.core.management import CommandError, call_command
from django.urls import reverse

import django_pgbroker as broker
from django_pgbroker import ActionRefused, ConfigurationError, JobState
from django_pgbroker.conf import read_settings
from django_pgbroker.models import ArchivedJob, DeadLetter, Job, Queue
from django_pgbroker.operations.broker_queues import find_broker_queue
from django_pgbroker.runtime.names import declare_names
from django_pgbroker.testing import run_jobs
from tests.celery_recording.test_writing import failure
from tests.ports import reserved_port


@pytest.fixture
def fast(recording):
    declare_names("default", ["fast", "slow"])
    return Queue.objects.get(name="fast")


@pytest.mark.parametrize(
    "action",
    [
        broker.pause_queue,
        broker.purge_queue,
        partial(broker.set_queue, ageing_seconds=1),
        lambda name, actor: broker.set_limit(f"queue:{name}", concurrency=1, actor=actor),
    ],
)
def test_an_action_without_effect_is_refused(fast, settings, action):
    with pytest.raises(ActionRefused, match="Redis"):
        action("fast", actor="ops")

    action("slow", actor="ops")
    settings.PGBROKER = {**settings.PGBROKER, "CELERY_RECORD": False}
    action("fast", actor="ops")


def test_the_commands_name_the_broker(fast, capsys):
    for arguments in (["pause", "fast"], ["purge", "fast", "--dry-run"]):
        with pytest.raises(CommandError, match="Redis"):
            call_command("pgbroker_queues", *arguments)
    call_command("pgbroker_status")

    assert [line.split()[0] for line in capsys.readouterr().out.splitlines() if "Redis" in line] == ["fast"]


def test_a_queue_that_also_has_jobs_can_be_paused(fast, settings):
    settings.PGBROKER = {**settings.PGBROKER, "ROUTES": {"shop.export": "fast"}}

    assert broker.pause_queue("fast", actor="ops")


def test_the_admin_shows_the_broker_without_its_password_and_refuses_a_pause(fast, admin_client):
    pages = [
        admin_client.get(reverse("admin:app_list", args=["django_pgbroker"])),
        admin_client.get(reverse("admin:django_pgbroker_queue_changelist")),
        admin_client.get(reverse("admin:django_pgbroker_queue_change", args=[fast.pk])),
        admin_client.post(reverse("admin:django_pgbroker_queue_pause_one", args=[fast.pk]), follow=True),
    ]

    assert all("Redis" in page.text and "hunter2" not in page.text for page in pages)
    assert [each.level_tag for each in pages[-1].context["messages"]] == ["error"]
    assert not Queue.objects.get(pk=fast.pk).is_paused


def test_a_dead_letter_has_its_page(recorder, writer, admin_client):
    recorder.add(failure(body='[["cat.png"], {}, {}]', argsrepr="('cat.png',)", retries=2))
    writer.write()

    url = reverse("admin:django_pgbroker_deadletter_change", args=[DeadLetter.objects.get().id])
    page = admin_client.get(url, follow=True)

    assert all(text in page.text for text in ("cat.png", "OSError"))
    assert "2 retries" in admin_client.get(reverse("admin:django_pgbroker_deadletter_changelist")).text


def test_queues_are_found_by_their_names_here(app, settings):
    brokers = {"celery": "amqp://rabbit", "own": "pgbroker://", "*": "rediss://redis"}
    settings.PGBROKER = {"CELERY_BROKERS": brokers, "CELERY_RECORD": True}

    found = map(find_broker_queue, ["default", "other", "own", "outbox"])

    assert [each and each.broker for each in found] == ["RabbitMQ", "Redis", None, None]


def test_recording_needs_a_broker():
    with pytest.raises(ConfigurationError, match="CELERY_BROKERS"):
        read_settings({"CELERY_RECORD": True}, ["default"])


def test_a_redrive_waits_for_the_broker_and_runs_as_a_job_once_the_queue_is_back(app, recorder, writer, settings):
    app.conf.update(task_publish_retry=False, broker_transport_options={"max_retries": 0})
    recorder.add(failure(body="[[7], {}, {}]"))
    writer.write()
    job_id = DeadLetter.objects.get().id

    with reserved_port() as port:
        settings.PGBROKER = {**settings.PGBROKER, "CELERY_BROKERS": {"fast": f"redis://127.0.0.1:{port}"}}
        broker.redrive_jobs([job_id], actor="ops")
        run_jobs()
    assert Job.objects.values_list("state", "attempt").get() == (JobState.SCHEDULED, 0)

    settings.PGBROKER = {}
    broker.retry_jobs([job_id], actor="ops")
    run_jobs()
    assert ArchivedJob.objects.get().result == "[(7,), {}]"
