"""Test the retry budget, which limits the share of retries while new jobs are waiting."""

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.leases import reclaim_jobs
from django_pgbroker.store.waiting_jobs import NO_BUDGET, promote_jobs
from tests.store.jobs import completed, result

BATCH = 20
SHARE = 0.25


@pytest.fixture(autouse=True)
def fixed_seed(gateway):
    """Seed the server's random number generator, which the budget uses."""
    gateway.connection.execute("select setseed(0.5)")


@pytest.fixture
def add_retries(job_rows):
    """Return a function that adds jobs that have failed once and are due for a retry."""

    def add(count):
        job_rows.fill(count, JobState.SCHEDULED)
        job_rows.rows.run("update pgbroker.job set attempt = 1 where state = 2")

    return add


def promote(gateway, job_rows, share=SHARE, batch=BATCH):
    return promote_jobs(gateway, job_rows.queue, batch, retry_share=share)


def count(job_rows, condition):
    return job_rows.rows.one(f"select count(*) from pgbroker.job where {condition}")


def test_retries_get_their_share_of_batch_and_rest_is_postponed(gateway, job_rows, add_retries):
    add_retries(BATCH * 2)
    job_rows.fill(BATCH)

    began = job_rows.rows.one("select now()")
    promotion = promote(gateway, job_rows)
    assert (promotion.moved, promotion.postponed) == (5, 15)
    assert count(job_rows, "state = 0 and attempt = 1") == 5
    postponed = f"state = 2 and available_at between '{began}' and now() + interval '16 s'"
    assert count(job_rows, postponed) == 15
    # The delays are spread out, so that the retries don't all become due together.
    assert count(job_rows, f"{postponed} and available_at < now() + interval '8 s'") not in {0, 15}


def test_postponed_retries_do_not_block_delayed_jobs(gateway, job_rows, add_retries):
    add_retries(BATCH * 3)
    job_rows.fill(BATCH)
    delayed = job_rows.job(JobState.SCHEDULED, due_in=-1)

    for _ in range(4):
        promote(gateway, job_rows)
    assert job_rows.live(delayed)["state"] == JobState.PENDING


@pytest.mark.parametrize(("fresh", "moved"), [(0, 20), (3, 17), (14, 6), (15, 5), (100, 5)])
def test_retries_use_capacity_that_new_jobs_do_not_need(gateway, job_rows, add_retries, fresh, moved):
    add_retries(BATCH)
    job_rows.fill(fresh)
    assert promote(gateway, job_rows).moved == moved


def test_fresh_jobs_that_become_due_in_the_same_batch_count_as_waiting(gateway, job_rows, add_retries):
    add_retries(30)
    job_rows.rows.run(
        "update pgbroker.job set attempt = 0 where id in (select id from pgbroker.job order by id limit 12)"
    )
    promotion = promote(gateway, job_rows)
    assert (promotion.moved, promotion.postponed) == (12 + 8, 0)


def test_pending_retries_do_not_count_as_new_jobs(gateway, job_rows, add_retries):
    add_retries(BATCH)
    job_rows.rows.run("update pgbroker.job set state = 0")
    add_retries(BATCH)
    assert promote(gateway, job_rows).moved == BATCH


def test_without_budget_all_due_jobs_are_promoted_in_place(gateway, job_rows, add_retries):
    add_retries(BATCH)
    job_rows.fill(BATCH)
    places = job_rows.rows.one("select array_agg(claim_order order by id) from pgbroker.job where attempt = 1")

    assert promote(gateway, job_rows, NO_BUDGET) == (BATCH, None, pytest.approx(places[-1].timestamp()), 0)
    assert places == job_rows.rows.one("select array_agg(claim_order order by id) from pgbroker.job where attempt = 1")


def test_batch_of_one_keeps_share_on_average(gateway, job_rows, add_retries):
    add_retries(400)
    job_rows.fill(400)
    claims = []
    for _ in range(300):
        promote(gateway, job_rows, batch=1)
        claims += job_rows.claim(gateway, 1)
    assert 45 < sum(claim.attempt > 1 for claim in claims) < 105


def test_retry_storm_leaves_new_jobs_their_share_and_all_finish(gateway, job_rows, add_retries):
    """400 jobs fail at once. While their retries are due, new jobs arrive as fast as they are claimed."""
    add_retries(400)
    job_rows.fill(40)
    retries = fresh = 0
    for _ in range(30):
        job_rows.rows.run("update pgbroker.job set available_at = now() - interval '1 s' where state = 2")
        promote(gateway, job_rows)
        claims = job_rows.claim(gateway, BATCH)
        retries += sum(claim.attempt > 1 for claim in claims)
        fresh += sum(claim.attempt == 1 for claim in claims)
        assert not any(acknowledge_jobs(gateway, [completed(claim) for claim in claims]))
        for _ in range(15):
            job_rows.job(due_in=0)
    assert retries + fresh == 30 * BATCH
    assert 0 < retries <= 30 * BATCH * (SHARE + 0.02)

    while claims := (promote(gateway, job_rows), job_rows.claim(gateway, BATCH))[1]:
        acknowledge_jobs(gateway, [completed(claim) for claim in claims])
        job_rows.rows.run("update pgbroker.job set available_at = now() - interval '1 s' where state = 2")
    assert count(job_rows, "true") == 0


def test_a_failed_job_counts_as_a_retry_and_a_snoozed_one_does_not(gateway, job_rows):
    failed, snoozed = job_rows.claim_one(gateway), job_rows.claim_one(gateway)
    acknowledge_jobs(
        gateway,
        [
            result(failed, Outcome.FAILED, JobState.SCHEDULED),
            result(snoozed, Outcome.SNOOZED, JobState.SCHEDULED),
        ],
    )
    job_rows.rows.run("update pgbroker.job set available_at = now() - interval '1 s'")
    job_rows.fill(BATCH)

    promote(gateway, job_rows, share=0.0)
    assert [job_rows.live(claim.id)["state"] for claim in (failed, snoozed)] == [JobState.SCHEDULED, JobState.PENDING]


def test_mass_reclaim_spreads_retries_over_time(gateway, job_rows):
    job_rows.fill(400)
    claims = job_rows.claim(gateway, 400)
    job_rows.rows.run("update pgbroker.job set worker_id = id")  # Each was lost alone.
    job_rows.expire_leases(*claims)
    assert len(reclaim_jobs(gateway, 400)) == 400

    waits = job_rows.rows.one(
        "select array_agg(extract(epoch from available_at - finished_at)::float8 order by available_at)"
        " from pgbroker.job join pgbroker.execution on job_id = job.id"
    )
    # The first backoff alone would be about one second.
    assert 3 < waits[-1] <= 5.5
    assert 1 < waits[200] < 4
