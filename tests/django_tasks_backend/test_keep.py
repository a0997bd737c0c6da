"""Tasks with ``keep="failures"``."""

import json

import pytest

from django_pgbroker import JobHandle
from django_pgbroker.testing import run_jobs
from tests.django_tasks_backend import functions
from tests.django_tasks_backend.api import BROKER, exceptions, task
from tests.retention.growth import forecast, list_jobs_with_rows, repeat_history


def test_only_failures_leave_rows_and_results(configure, run_until_empty, sent):
    configure(keep="failures", max_attempts=1)
    succeeded, failed = task(functions.add).enqueue(1), task(functions.find_nobody).enqueue()
    run_until_empty()

    failed.refresh()
    assert (failed.status, list_jobs_with_rows()) == ("FAILED", {JobHandle(failed.id).id})
    assert ("finished", "SUCCESSFUL") in sent()
    with pytest.raises(exceptions.TaskResultDoesNotExist, match="keep"):
        succeeded.refresh()


def test_the_suggested_line_ends_the_growth(settings, run_until_empty):
    add = task(functions.add)
    add.enqueue(1)
    run_jobs()
    repeat_history()
    options, before = json.loads(f"{{{forecast().causes[0].line}}}"), list_jobs_with_rows()

    settings.TASKS = {"default": {"BACKEND": BROKER, "OPTIONS": {"JOB_OPTIONS": options}}}
    add.enqueue(1)
    run_until_empty()

    assert (forecast().bytes, list_jobs_with_rows()) == (0, before)
