"""What 0.5.0 added survives an upgrade. With the last release, it also survives a rollback and a mixed fleet."""

import pytest

from tests.compatibility.release import ROOT, list_handovers
from tests.compatibility.stored_rows import assert_rows_kept, read_tables
from tests.compatibility.test_upgrade_from_0_2 import stop
from tests.compatibility.test_upgrade_from_0_3 import read_finished
from tests.compatibility.test_upgrade_from_0_4 import wait_until_ready
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow

CELERY = "celery -A mailroom.celery worker -Q celery,default -c 1 -l INFO --without-mingle --without-gossip"

ELECTED = "select count(*) from pgbroker.worker where maintains_until is not null and cardinality(wake_groups) > 0"


@pytest.fixture
def versions(shop, release):
    """The project in ``courier/`` on a release with these features, and on the working tree."""
    environment = shop.keywords["environment"] | {"DJANGO_SETTINGS_MODULE": "courier.settings"}
    return [shop(package, environment=environment) for package in (release, ROOT)]


@pytest.mark.parametrize(("version", "direction"), list_handovers("0.5.0"))
@pytest.mark.expects_errors("job.dead")
def test_the_other_version_keeps_queue_names_priorities_limits_and_retries(versions, owner_crew, tmp_path, direction):
    old, new = versions
    writer, reader = (old, new) if direction == "upgrade" else (new, old)
    writer.run("shop mailroom.migrate")
    [worker] = wait_until_ready(writer.start(CELERY))
    wait_until(lambda: owner_crew.one("select count(*) from pgbroker.celery_subscription"), "it receives commands")
    writer.run("shop courier.start_work")
    wait_until(lambda: owner_crew.one(ELECTED), "the worker has stored its groups")
    worker.kill_group()
    writer.run("shop courier.send_waiting")
    before = read_tables(owner_crew)
    assert any(row["celery_name"] == "celery" for row in before["pgbroker.queue"])

    new.run("shop mailroom.migrate")

    assert_rows_kept(before, read_tables(owner_crew))
    reader.run("shop courier.send_more")
    [worker] = wait_until_ready(reader.start(CELERY))
    reader.run("shop courier.finish")
    worker.terminate()
    assert worker.wait(60) == 0
    finished = read_finished(tmp_path)
    priorities = [label for label in finished if label.startswith("priority")]
    assert priorities == ["priority 9", "priority 5", "priority 1"]
    assert sorted(finished)[3:] == ["saved retry", "second default", "second default again", "unrecorded"]


def test_workers_of_both_versions_are_elected_and_take_jobs_in_turn(versions, owner_crew):
    old, new = versions
    old.run("shop mailroom.migrate")
    [old_worker] = wait_until_ready(old.start("django pgbroker_worker --queues default"))

    new.run("shop mailroom.migrate")
    [new_worker] = wait_until_ready(new.start("django pgbroker_worker --queues default"))

    wait_until(lambda: owner_crew.one(ELECTED) == 2, "both workers have stored their groups")
    assert owner_crew.one("select count(distinct wake_groups) from pgbroker.worker") == 1
    stop([old_worker, new_worker])
