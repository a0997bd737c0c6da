"""What 0.4.0 added survives an upgrade. With the last release, it also survives a rollback and a mixed fleet."""

from dataclasses import replace

import pytest

from tests.celery_broker.test_brokers import redis
from tests.compatibility.release import ROOT, list_handovers
from tests.compatibility.stored_rows import assert_rows_kept, read_tables
from tests.compatibility.test_upgrade_from_0_2 import stop
from tests.compatibility.test_upgrade_from_0_3 import UNFINISHED, read_finished
from tests.maintenance.waiting import wait_until

__all__ = ["redis"]

pytestmark = pytest.mark.slow

HAS_TYPE_INDEX = "select indisvalid from pg_index where indexrelid = 'pgbroker.archived_job_type'::regclass"

CELERY_VERSIONS = "select count(distinct version) from pgbroker.worker where is_celery"


@pytest.fixture
def versions(shop, release, redis):
    """The project in ``depot/`` on a release with these features, and on the working tree."""
    environment = shop.keywords["environment"] | {"DJANGO_SETTINGS_MODULE": "depot.settings", "DEPOT_REDIS": redis.url}
    return [shop(package, environment=environment) for package in (release, ROOT)]


def start_celery(project, queue):
    """The worker of the queue ``fast`` reads from Redis, and records its tasks."""
    if queue == "fast":
        read_url = {"CELERY_BROKER_READ_URL": project.environment["DEPOT_REDIS"]}
        project = replace(project, environment=project.environment | read_url)
    consumed = "celery" if queue == "default" else queue
    flags = f"-Q {consumed} -n {queue}@depot -c 4 -l INFO --without-mingle --without-gossip"
    return project.start(f"celery -A mailroom.celery worker {flags}")


def start_workers(project):
    workers = [start_celery(project, "default"), start_celery(project, "fast")]
    return wait_until_ready(*workers, project.start("django pgbroker_worker --queues jobs --no-maintenance"))


def wait_until_ready(*workers):
    for worker in workers:
        wait_until(lambda w=worker: "worker.started" in w.output or w.poll() is not None, "the worker starts")
        assert worker.poll() is None, worker.output
    return workers


@pytest.mark.parametrize(("version", "direction"), list_handovers("0.4.0"))
@pytest.mark.expects_errors("job.dead")
def test_the_other_version_finishes_the_work_of_crashed_workers(versions, owner_crew, tmp_path, direction):
    old, new = versions
    writer, reader = (old, new) if direction == "upgrade" else (new, old)
    writer.run("shop mailroom.migrate")
    workers = start_workers(writer)
    writer.run("shop depot.fail depot.start_work")
    for worker in workers:
        worker.kill_group()
    writer.run("shop depot.send_waiting")
    before = read_tables(owner_crew)
    assert [table for table in ("celery_subscription", "celery_message") if not before[f"pgbroker.{table}"]] == []
    for column in ("is_celery", "at_most_once_type_ids"):
        assert any(row[column] for row in before["pgbroker.worker"]), column
    for column in ("succeeded_token", "snooze_cause"):
        assert any(row[column] is not None for row in before["pgbroker.job"]), column

    new.run("shop mailroom.migrate")

    assert_rows_kept(before, read_tables(owner_crew))
    assert owner_crew.one(HAS_TYPE_INDEX)
    workers = start_workers(reader)
    reader.run("shop depot.check_history depot.redrive depot.finish")
    wait_until(lambda: owner_crew.one(UNFINISHED) == 0, "all jobs finish")
    for worker in workers:
        worker.terminate()
    assert [worker.wait(60) for worker in workers] == [0, 0, 0]
    assert sorted(read_finished(tmp_path)) == [
        "acks_late", "dead", "pending", "pending on Redis", "recorded failure", "recorded success", "retried",
        "snoozed",
    ]  # fmt: skip


def test_celery_workers_of_both_versions_share_tasks_and_control_commands(versions, owner_crew, tmp_path):
    old, new = versions
    old.run("shop mailroom.migrate")
    [old_worker] = wait_until_ready(start_celery(old, "default"))
    old.run("shop mailroom.start_retry")

    new.run("shop mailroom.migrate")
    [new_worker] = wait_until_ready(start_celery(new, "other"))

    # Only the chain's second task runs on the new worker, and the old worker sends it.
    new.run("shop mailroom.finish_retry mailroom.send_chain mailroom.check_chain depot.ping_both")
    old.run("shop depot.ping_both")

    assert owner_crew.one(CELERY_VERSIONS) == 2
    assert sorted(read_finished(tmp_path)) == ["first link", "retried", "second link"]
    assert owner_crew.one(UNFINISHED) == 0
    stop([old_worker, new_worker])
