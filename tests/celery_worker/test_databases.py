"""Celery's worker consumes a queue that is stored in a second database."""

import signal

import pytest
from django.db import transaction

from django_pgbroker import JobState
from django_pgbroker.models import ArchivedJob, Job
from tests.celery_worker.workers import WAIT
from tests.maintenance.waiting import wait_until
from tests.multiple_databases.conftest import jobs_database_name, primaries
from tests.worker_processes.processes import database_of_this_run

__all__ = ["jobs_database_name", "primaries"]

pytestmark = pytest.mark.slow


def completed(alias):
    jobs = ArchivedJob.objects.using(alias).filter(state=JobState.COMPLETED, job_type__name__in=["add", "retry"])
    return sorted(jobs.values_list("job_type__name", flat=True))


def test_tasks_run_from_both_databases_and_are_forwarded(app, site, settings, jobs_database_name):
    settings.PGBROKER = {"QUEUE_DATABASES": {"reports": "jobs"}}
    with transaction.atomic():
        forwarded = site.send("add", 1, 1, queue="reports")
    assert (Job.objects.count(), Job.objects.using("jobs").count()) == (1, 0)

    main = database_of_this_run()
    databases = {"default": main, "jobs": {**main, "NAME": jobs_database_name}}
    worker = site.start("-c 2 -Q celery,reports", DATABASES=databases, **settings.PGBROKER)

    assert forwarded.get(**WAIT) == 2
    assert (site.call("add", 1, 2), site.call("retry", [], queue="reports")) == (3, [0, 1])
    wait_until(lambda: not any(Job.objects.using(alias).exists() for alias in databases), "every job has finished")
    assert (completed("default"), completed("jobs")) == (["add"], ["add", "retry"])
    assert app.control.ping(limit=1, timeout=60) == [{worker.node: {"ok": "pong"}}]
    worker.send(signal.SIGTERM)
    assert worker.wait() == 0
