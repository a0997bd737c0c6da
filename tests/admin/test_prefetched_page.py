"""A claimed job is shown as prefetched until its worker reports the start."""

from django_pgbroker.models import Job
from django_pgbroker.models.jobs import PREFETCHED, PREFETCHED_HELP
from tests import factories
from tests.admin.pages import detail_url
from tests.admin.schedules import text_of
from tests.maintenance.waiting import wait_until
from tests.worker.handlers import declare, gate
from tests.worker.workers import quick_settings, start

__all__ = ["declare", "gate", "quick_settings", "start"]


def test_the_page_explains_a_prefetched_job(operator):
    page = text_of(operator, detail_url("job", factories.JobFactory(running=True, started_at=None).pk))

    assert "pgb-prefetched" in page
    assert str(PREFETCHED_HELP) in page


def test_a_slow_job_behind_fast_ones_is_running_after_a_heartbeat(operator, declare, gate, start, settings):
    settings.PGBROKER = {**settings.PGBROKER, "HEARTBEAT_SECONDS": 0.5}
    work = declare("tests.work")(lambda is_slow=False: is_slow and gate.wait())
    *_, slow = work.enqueue_many([{}] * 50 + [{"is_slow": True}])
    start(concurrency=1)
    gate.wait_until_arrived()

    wait_until(lambda: not Job.objects.filter(PREFETCHED).exists(), "the start is reported")
    assert "pgb-prefetched" not in text_of(operator, detail_url("job", slow.id))


def test_only_claims_beyond_the_busy_slots_are_prefetched():
    worker = factories.WorkerFactory(running_count=2)
    jobs = factories.JobFactory.create_batch(3, running=True, worker=worker, started_at=None)
    other = factories.JobFactory(running=True, worker__running_count=0, started_at=None)

    assert [job.is_prefetched for job in jobs] == [False, False, True]
    assert set(Job.objects.filter(PREFETCHED)) == {jobs[2], other}
