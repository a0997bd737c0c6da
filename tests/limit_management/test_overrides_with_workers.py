"""A running worker follows limits that are set and reset at run time."""

import pytest

from django_pgbroker import JobState
from django_pgbroker.maintenance.limits import LimitSweeper
from django_pgbroker.models import LimitKey
from django_pgbroker.operations.limits.actions import reset_limit, set_limit
from django_pgbroker.runtime.names import declare_names
from tests.maintenance.connections import gateway  # noqa: F401
from tests.maintenance.waiting import wait_until
from tests.worker.handlers import declare, gate  # noqa: F401
from tests.worker.timing import tolerate_late_heartbeats  # noqa: F401
from tests.worker.workers import quick_settings, start  # noqa: F401

pytestmark = pytest.mark.slow


def noop():
    pass


@pytest.mark.parametrize("name", ["tests.noop", "queue:default", "tenant:*"])
@pytest.mark.parametrize("is_reset", [False, True])
@pytest.mark.parametrize(
    ("tight", "loose"), [({"concurrency": 0}, {"concurrency": 1}), ({"rate": 1, "per": 3_600}, {"per": 0.1})]
)
def test_waiting_jobs_start_after_a_change(declare, start, gateway, *, name, is_reset, tight, loose):  # noqa: F811
    job = declare()(noop)
    declare_names("default", ["default"])
    set_limit(name, **tight, actor="ada")
    handles = job.enqueue_many([{}] * 3)
    start()
    wait_until(LimitKey.objects.exists, "the worker to apply the limit")
    assert handles[-1].status() in (JobState.PENDING, JobState.PARKED)

    assert reset_limit(name, actor="ada") if is_reset else set_limit(name, **loose, actor="ada")

    def are_completed():
        LimitSweeper().tick(gateway, 100)
        return all(each.status() is JobState.COMPLETED for each in handles)

    wait_until(are_completed, "the jobs to complete")
