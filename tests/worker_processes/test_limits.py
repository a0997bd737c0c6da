"""Limits, sequences and rates hold while workers with every kind of executor are killed."""

import os
import time

import pytest

from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import Execution
from tests.maintenance.waiting import wait_until
from tests.worker_processes.limited.fixtures import limited, start_limited
from tests.worker_processes.limited.workload import ARGUMENTS, SETTINGS, Workload

__all__ = ["limited", "start_limited"]

pytestmark = pytest.mark.slow

_DRILL_SECONDS = float(os.environ.get("DRILL_SECONDS", "120"))
_WAVE = 50

# Leases are long, so that a worker that is alive never loses one on a busy machine.
_EXPIRE = """
update pgbroker.job set lease_expires_at = now() - interval '1 s'
where id in (select id from pgbroker.job where state = 1 and worker_id = any (%s) for no key update skip locked)
"""
_BUSY = """
select process_id from pgbroker.worker join pgbroker.job on worker_id = worker.id
where state = 1 order by random() limit 1
"""
_WORKER = "select max(id) from pgbroker.worker where process_id = %s"


@pytest.mark.parametrize("seconds", [0, pytest.param(_DRILL_SECONDS / 2, marks=pytest.mark.drill)])
def test_no_limit_is_exceeded_and_every_job_finishes(limited, start_limited, tracker, rows, tmp_path, seconds):  # noqa: PLR0917
    workload = Workload(limited, tracker, tmp_path)
    workers = [start_limited(*ARGUMENTS, **SETTINGS) for _ in range(3)]
    killed = []

    def wait_until_left(jobs):
        def are_few_left():
            rows.run(_EXPIRE, killed)
            return workload.count_unfinished() <= jobs

        wait_until(are_few_left, f"at most {jobs} jobs are left", seconds=90)

    for worker in workers:
        worker.wait_until_ready()
    until = time.monotonic() + seconds
    while len(killed) < 2 or time.monotonic() < until or not Execution.objects.filter(outcome=Outcome.LOST).exists():
        workload.enqueue(_WAVE)
        wait_until_left(workload.random.randrange(_WAVE // 2, _WAVE))
        busy = rows.one(_BUSY)
        workers.sort(key=lambda worker, busy=busy: worker.pid != busy)
        victim = workers.pop(0).wait_until_ready()
        victim.kill()
        wait_until(lambda victim=victim: victim.has_closed_output, "its child processes have exited")
        killed.append(rows.one(_WORKER, victim.pid))
        workers.append(start_limited(*ARGUMENTS, **SETTINGS))
        wait_until_left(_WAVE // 5)
    wait_until_left(0)

    workload.check()
    assert [worker.output for worker in workers if not worker.is_alive or worker.has_logged("deadlock")] == []
