"""The task option ``keep``."""

import pytest
from celery import chord, shared_task

from django_pgbroker import JobState
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.registry import registry
from django_pgbroker.testing import run_jobs
from tests.celery_broker.helpers import declare, job_of
from tests.celery_worker.workers import WAIT, final_state
from tests.maintenance.waiting import wait_until
from tests.retention.growth import forecast, list_jobs_with_rows, repeat_history
from tests.worker.handlers import gate
from tests.worker.workers import run_until_empty, start

__all__ = ["gate", "run_until_empty", "start"]


@pytest.mark.slow
@pytest.mark.expects_errors("job.dead")
@pytest.mark.parametrize("worker", ["celery", "pgbroker_worker"])
def test_only_failures_leave_rows_and_results_still_arrive(app, site, worker):
    settings = {"CELERY_TASK_ANNOTATIONS": {"*": {"keep": "failures"}}}
    if worker == "celery":
        site.start(**settings)
    else:
        site.run(worker, program=("-m", "django"), JOB_MODULES=["tests.celery_worker.site.app"], **settings)

    def add(*args):
        return app.signature("add", args)

    single, chained, joined = add(1, 2).delay(), (add(1, 2) | add(4)).delay(), chord([add(1, 1), add(2, 2)])(add([5]))
    failed, retried, revoked = site.send("fail", 1), site.send("retry", []), site.send("add", 1, 1, countdown=600)
    revoked.revoke()
    assert [each.get(**WAIT) for each in (single, chained, joined, retried)] == [3, 7, [2, 4, 5], [0, 1]]
    assert (final_state(failed), failed.state, revoked.state) == (JobState.DEAD, "FAILURE", "REVOKED")
    wait_until(lambda: not Job.objects.exists(), "every job has finished")
    polls = ArchivedJob.objects.filter(job_type__name="celery.chord_unlock", attempt__gt=1).values_list("id", flat=True)
    assert list_jobs_with_rows() == {*polls, *(job_of(each).id for each in (failed, retried, revoked))}


def test_the_suggested_line_ends_the_growth_of_one_task(app, echo, run_until_empty):
    module = {"shared_task": shared_task, "__name__": "shop"}
    exec("@shared_task\ndef ping(): return 1", module)
    module["ping"].delay()
    run_jobs()
    repeat_history()
    line, before = forecast().causes[0].line, list_jobs_with_rows()
    registry.forget("shop.ping")
    app.tasks.unregister("shop.ping")

    exec(f"{line}\ndef ping(): return 1", module)
    result, other = module["ping"].delay(), echo.delay()
    run_until_empty()
    result.revoke()

    assert (result.get(**WAIT), forecast().bytes) == (1, 0)
    assert list_jobs_with_rows() - before == {job_of(other).id}


@pytest.mark.parametrize("keep", ["failure", 7, [], property(lambda task: 1 / 0)])
def test_another_value_keeps_everything_with_a_warning(app, caplog, keep):
    result = declare(app, name="shop.backup", keep=keep)(lambda: None).delay()
    run_jobs()
    assert list_jobs_with_rows() == {job_of(result).id}
    assert [getattr(each, "event", None) for each in caplog.records].count("celery.invalid_keep") == 1
