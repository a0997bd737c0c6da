"""A statement never takes more rows than its limit, however the planner runs its subquery.

tests/store/test_claim.py covers the claim. This file covers the other statements that are built the same way.
"""

from collections.abc import Callable

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.leases import reclaim_jobs
from django_pgbroker.store.unknown_types import park_unknown_jobs, wake_known_jobs
from django_pgbroker.store.waiting_jobs import expire_jobs, promote_jobs
from tests.store.jobs import JobRows

COUNT = 60
PLANNERS = {
    "as the broker sets it": (),
    "nested loops": ("hashjoin = off", "mergejoin = off", "material = off", "memoize = off"),
    "plain": ("hashjoin = off", "mergejoin = off", "material = off", "seqscan = on", "sort = on", "indexscan = off"),
}


def fill(job_rows: JobRows, state: JobState, what: str = "") -> None:
    job_rows.rows.run("analyze pgbroker.job")  # Analyse the empty table, so that the statistics are stale.
    for _ in range(COUNT):
        job_rows.job(state, lease_in=-1)
    if what:
        job_rows.rows.run(f"update pgbroker.job set {what}")


def promote(gateway: Gateway, job_rows: JobRows, limit: int) -> int:
    return promote_jobs(gateway, job_rows.queue, limit).moved


def expire(gateway: Gateway, job_rows: JobRows, limit: int) -> int:
    return len(expire_jobs(gateway, limit))


def reclaim(gateway: Gateway, job_rows: JobRows, limit: int) -> int:
    return len(reclaim_jobs(gateway, limit))


def park(gateway: Gateway, job_rows: JobRows, limit: int) -> int:
    return sum(moved.jobs for moved in park_unknown_jobs(gateway, limit))


def wake(gateway: Gateway, job_rows: JobRows, limit: int) -> int:
    return sum(moved.jobs for moved in wake_known_jobs(gateway, limit))


def prepare_promote(job_rows: JobRows) -> None:
    fill(job_rows, JobState.SCHEDULED)


def prepare_expire(job_rows: JobRows) -> None:
    fill(job_rows, JobState.PENDING, "expires_at = now() - interval '1 s'")


def prepare_reclaim(job_rows: JobRows) -> None:
    fill(job_rows, JobState.RUNNING)


def prepare_park(job_rows: JobRows) -> None:
    job_rows.rows.worker(knows=[])
    fill(job_rows, JobState.PENDING)


def prepare_wake(job_rows: JobRows) -> None:
    prepare_park(job_rows)
    park_unknown_jobs(job_rows.rows.gateway, COUNT)
    job_rows.rows.worker(knows=[job_rows.job_type])


@pytest.mark.parametrize("planner", PLANNERS)
@pytest.mark.parametrize(
    ("prepare", "take"),
    [
        (prepare_promote, promote), (prepare_expire, expire), (prepare_reclaim, reclaim), (prepare_park, park),
        (prepare_wake, wake),
    ],
    ids=["promote", "expire", "reclaim", "park", "wake"],
)  # fmt: skip
def test_batch_never_exceeds_its_limit_or_takes_a_job_twice(
    gateway: Gateway, job_rows: JobRows, planner: str, prepare: Callable[[JobRows], None], take: Callable[..., int]
) -> None:
    prepare(job_rows)
    for setting in PLANNERS[planner]:
        gateway.connection.execute(f"set enable_{setting}")
    assert [take(gateway, job_rows, 1) for _ in range(10)] == [1] * 10
    assert [take(gateway, job_rows, 7) for _ in range(9)] == [7] * 7 + [1, 0]
