"""A Celery task's page only gives advice that applies to the worker that runs it."""

import pytest

from django_pgbroker.domain.errors import ActionRefused
from django_pgbroker.domain.internal_headers import CELERY_HEADER
from django_pgbroker.operations.queries.job_detail import find_job
from django_pgbroker.operations.queries.job_logs import fetch_stack
from tests import factories
from tests.admin.pages import detail_url
from tests.admin.schedules import text_of

TASK = {CELERY_HEADER: 2}


@pytest.mark.parametrize(
    ("queue", "celery_name", "option"),
    [("mail", None, " -Q mail"), ("default", "celery", " -Q celery"), ("celery.default", None, " -Q default")],
)
def test_a_waiting_task_needs_celerys_worker(operator, monkeypatch, queue, celery_name, option):
    monkeypatch.setenv("CELERY_APP", "shop")
    job = factories.JobFactory(queue__name=queue, payload__headers=TASK)
    type(job.queue).objects.filter(name=queue).update(celery_name=celery_name)
    page = text_of(operator, detail_url("job", job.pk))

    assert f"celery -A shop worker{option}<" in page
    assert "pgbroker_worker" not in page


@pytest.mark.parametrize(("headers", "was_celery"), [(TASK, False), (None, True)])
def test_other_jobs_and_queues_need_pgbroker_worker(operator, headers, was_celery):
    job = factories.JobFactory(queue__name="mail", payload__headers=headers)
    for is_celery in (True, was_celery):
        factories.WorkerFactory(queues={"mail": 1}, is_celery=is_celery, stopped_at=job.created_at)

    assert "manage.py pgbroker_worker --queues mail" in text_of(operator, detail_url("job", job.pk))


@pytest.mark.parametrize(
    ("headers", "is_celery", "advice"),
    [
        (TASK, True, set()),
        (TASK, False, {"Show stack", "JobLogHandler"}),
        (None, True, {"Show stack", "JobLogHandler", "ctx.logger"}),  # Such as a bulk action.
    ],
)
def test_logs_and_stacks_are_offered_where_they_work(operator, headers, is_celery, advice):
    job = factories.JobFactory(running=True, worker__is_celery=is_celery, payload__headers=headers)
    page = text_of(operator, detail_url("job", job.pk))

    assert {each for each in ("Show stack", "JobLogHandler", "ctx.logger") if each in page} == advice


def test_the_stack_of_a_task_in_celerys_worker_is_refused(broker_database):
    job = factories.JobFactory(running=True, worker__is_celery=True, payload__headers=TASK)

    with pytest.raises(ActionRefused, match="Celery"):
        fetch_stack(find_job(job.pk, "default"))
