"""Test that the state that limits pass between statements doesn't leak to the pool's next client."""

import pytest

from tests.maintenance.waiting import wait_until
from tests.pgbouncer.conftest import POOLED
from tests.pgbouncer.session_state import CLEAN, read_session_states
from tests.worker_processes.limited.fixtures import limited, start_limited
from tests.worker_processes.limited.workload import ARGUMENTS, SETTINGS, Workload

__all__ = ["limited", "start_limited"]

pytestmark = pytest.mark.slow


def test_limits_hold_through_pgbouncer(bouncer, limited, start_limited, tracker, tmp_path):
    workload = Workload(limited, tracker, tmp_path)
    workers = [start_limited(*ARGUMENTS, database=bouncer.database, **POOLED, **SETTINGS) for _ in range(2)]
    for worker in workers:
        worker.wait_until_ready()

    workload.enqueue(70)
    wait_until(lambda: not workload.count_unfinished(), "every job has finished", seconds=90)

    workload.check()
    assert list(read_session_states(bouncer).values()) == [CLEAN] * bouncer.pool_size
    assert [
        each.output for each in workers if each.has_logged("database_lost") or each.has_logged("maintenance.failed")
    ] == []
