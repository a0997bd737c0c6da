"""The Celery tasks of 0.4.0 run after an upgrade, although their queue has a new name and priorities have new rules."""

import json
from itertools import groupby

import pytest

from tests.compatibility.release import ROOT
from tests.compatibility.test_upgrade_from_0_3 import UNFINISHED
from tests.compatibility.test_upgrade_from_0_4 import wait_until_ready
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow

CELERY = "celery -A mailroom.celery worker -c 1 -l INFO --without-mingle --without-gossip -Q"

#: For each of Celery's queues that 0.4.0 stored in "default", its queue now and the settings of its app.
RENAMED = {"default": ("celery.default", {}), "green": ("green", {"CELERY_TASK_DEFAULT_QUEUE": "green"})}

QUEUES = "select array_agg(distinct name) from pgbroker.job join pgbroker.queue on queue.id = queue_id"


@pytest.fixture
def postbox(shop, releases):
    def make(version, queue, settings=None, **environment):
        environment |= shop.keywords["environment"] | {
            "DJANGO_SETTINGS_MODULE": "postbox.settings",
            "POSTBOX_QUEUE": queue,
            "POSTBOX_CELERY": json.dumps(settings or {}),
        }
        return shop(releases.get(version, ROOT), environment=environment)

    return make


@pytest.fixture
def finished(tmp_path):
    (path := tmp_path / "finished").touch()
    return lambda: path.read_text().splitlines()


def stop(worker):
    worker.terminate()
    assert worker.wait(60) == 0


@pytest.mark.parametrize(
    ("queue", "command", "through"),
    [("default", f"{CELERY} default", None), ("green", "django pgbroker_worker --queues green", "0.5.0")],
)
@pytest.mark.expects_errors("job.dead", "KeyError")
def test_tasks_follow_their_queue_once_it_is_resumed(postbox, owner_crew, finished, *, queue, command, through):
    old, new = (postbox(version, queue, RENAMED[queue][1]) for version in ("0.4.0", "now"))
    old.run("shop postbox.migrate")
    [worker] = wait_until_ready(old.start(f"{CELERY} {queue}"))
    old.run("shop postbox.leave_attempts")
    stop(worker)
    old.run("shop postbox.send_waiting postbox.pause")
    postbox("0.4.0", "celery").run("shop postbox.send_foreign")
    for version in filter(None, (through, "now")):
        postbox(version, "celery").run("shop postbox.migrate")

    new.run("shop postbox.migrate")
    assert owner_crew.one(QUEUES) == ["default"]

    new.run("django pgbroker_queues resume default")
    new.run("shop postbox.migrate")
    [worker] = wait_until_ready(new.start(command))
    new.run("shop postbox.make_due postbox.redrive")
    wait_until(lambda: len(finished()) == 5, "the tasks run", 30)
    stop(worker)
    assert sorted(finished()) == ["dead", "large", "pending", "retried", "scheduled"]
    assert (owner_crew.one(QUEUES), owner_crew.one(UNFINISHED)) == (["default"], 2)


def test_tasks_follow_their_queue_in_a_second_database(postbox, second_crew, finished):
    database = json.dumps(second_crew.database)
    old, new = (postbox(version, "default", POSTBOX_DATABASE=database) for version in ("0.4.0", "now"))
    old.run("shop postbox.migrate postbox.send_waiting")
    new.run("shop postbox.migrate")

    [worker] = wait_until_ready(new.start(f"{CELERY} default"))

    wait_until(lambda: sorted(finished()) == ["large", "pending"], "the tasks run", 30)
    stop(worker)
    assert second_crew.one(QUEUES) == ["celery.default"]


@pytest.mark.parametrize(
    ("order", "queue", "command", "through"),
    [
        ("rabbitmq", "celery", f"{CELERY} celery", None),
        ("redis", "celery", "django pgbroker_worker --concurrency 1", "0.5.0"),
    ],
)
def test_waiting_tasks_take_their_place_among_new_ones(postbox, finished, *, order, queue, command, through):
    old, settings = postbox("0.4.0", queue), {"CELERY_BROKER_TRANSPORT_OPTIONS": {"priority_order": order}}
    old.run("shop postbox.migrate postbox.send_priorities")
    postbox(through, queue, settings).run("shop postbox.migrate postbox.send_more_priorities")
    new = postbox("now", queue, settings)
    new.run("shop postbox.migrate")

    [worker] = wait_until_ready(new.start(command))

    wait_until(lambda: len(finished()) == 54, "all tasks run")
    stop(worker)
    expected = ["old 9", "new 8", "old 7", "new 1", "old 0"]
    assert [label for label, _ in groupby(each[:5] for each in finished())] == expected[
        :: -1 if order == "redis" else 1
    ]
