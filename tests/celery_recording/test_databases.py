"""A recorded queue whose history is in a second database."""

import pytest

from django_pgbroker import redrive_jobs
from django_pgbroker.models import DeadLetter
from tests.celery_recording.test_workers import make_fleet, redis
from tests.celery_recording.totals import totals
from tests.maintenance.waiting import wait_until
from tests.multiple_databases.conftest import jobs_database_name, primaries
from tests.worker_processes.processes import database_of_this_run

__all__ = ["jobs_database_name", "make_fleet", "primaries", "redis"]

pytestmark = pytest.mark.slow


def test_records_go_to_the_database_of_their_queue(redis, site, make_fleet, jobs_database_name):
    fleet, main = make_fleet(redis.url, QUEUE_DATABASES={"fast*": "jobs"}), database_of_this_run()
    fleet.start(DATABASES={"default": main, "jobs": {**main, "NAME": jobs_database_name}})
    fleet.send("fail_once", "a")
    wait_until(DeadLetter.objects.using("jobs").exists, "the failure is recorded")

    redrive_jobs([DeadLetter.objects.using("jobs").get().id], actor="ops")

    wait_until(lambda: totals("jobs")["completed"] == 1, "the task is counted")
    assert (site.records.count("a"), totals()) == (2, {})
