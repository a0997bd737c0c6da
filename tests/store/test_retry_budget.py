"""The retry budget: while fresh jobs wait, retries get no more than their share, and none of them is forgotten."""

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.promote import NO_BUDGET, promote_jobs
from django_pgbroker.store.reclaim import reclaim_jobs
from tests.store.jobs import completed, verdict

BATCH = 20
SHARE = 0.25


@pytest.fixture(autouse=True)
def same_luck(gateway):
    """The budget draws lots on the server."""
    gateway.connection.execute("select setseed(0.5)")


@pytest.fixture
def storm(shop):
    """Answers how to add retries, all due: as many jobs have failed at once, some time ago."""

    def add(count):
        shop.fill(count, JobState.SCHEDULED)
        shop.rows.run("update pgbroker.job set attempt = 1 where state = 2")

    return add


def promote(gateway, shop, share=SHARE, batch=BATCH):
    return promote_jobs(gateway, shop.queue, batch, retry_share=share)


def count(shop, condition):
    return shop.rows.one(f"select count(*) from pgbroker.job where {condition}")


def test_while_as_many_fresh_jobs_wait_retries_are_their_share_of_the_batch_and_the_rest_is_put_off(
    gateway, shop, storm
):
    storm(BATCH * 2)
    shop.fill(BATCH)

    began = shop.rows.one("select now()")
    promotion = promote(gateway, shop)
    assert (promotion.moved, promotion.put_off) == (5, 15)
    assert count(shop, "state = 0 and attempt = 1") == 5
    put_off = f"state = 2 and available_at between '{began}' and now() + interval '16 s'"
    assert count(shop, put_off) == 15
    # spread, so that they do not come back together
    assert count(shop, f"{put_off} and available_at < now() + interval '8 s'") not in {0, 15}


def test_what_is_put_off_is_no_obstacle_to_the_delayed_jobs_behind_it(gateway, shop, storm):
    storm(BATCH * 3)
    shop.fill(BATCH)
    delayed = shop.job(JobState.SCHEDULED, due_in=-1)

    for _ in range(4):
        promote(gateway, shop)
    assert shop.live(delayed)["state"] == JobState.PENDING


@pytest.mark.parametrize(("fresh", "moved"), [(0, 20), (3, 17), (14, 6), (15, 5), (100, 5)])
def test_room_that_no_fresh_job_wants_is_for_retries(gateway, shop, storm, fresh, moved):
    storm(BATCH)
    shop.fill(fresh)
    assert promote(gateway, shop).moved == moved


def test_fresh_jobs_that_become_due_in_the_same_batch_count_as_waiting(gateway, shop, storm):
    storm(30)
    shop.rows.run("update pgbroker.job set attempt = 0 where id in (select id from pgbroker.job order by id limit 12)")
    promotion = promote(gateway, shop)
    assert (promotion.moved, promotion.put_off) == (12 + 8, 0)


def test_retries_that_are_pending_already_are_no_fresh_jobs(gateway, shop, storm):
    storm(BATCH)
    shop.rows.run("update pgbroker.job set state = 0")
    storm(BATCH)
    assert promote(gateway, shop).moved == BATCH


def test_without_a_budget_everything_due_moves_and_keeps_its_place(gateway, shop, storm):
    storm(BATCH)
    shop.fill(BATCH)
    places = shop.rows.one("select array_agg(claim_order order by id) from pgbroker.job where attempt = 1")

    assert promote(gateway, shop, NO_BUDGET) == (BATCH, None, pytest.approx(places[-1].timestamp()), 0)
    assert places == shop.rows.one("select array_agg(claim_order order by id) from pgbroker.job where attempt = 1")


def test_a_worker_that_claims_one_job_at_a_time_keeps_the_share_by_chance(gateway, shop, storm):
    storm(400)
    shop.fill(400)
    claims = []
    for _ in range(300):
        promote(gateway, shop, batch=1)
        claims += shop.claim(gateway, 1)
    assert 45 < sum(claim.attempt > 1 for claim in claims) < 105


def test_in_a_storm_of_retries_fresh_jobs_get_their_share_of_the_claims_and_all_end(gateway, shop, storm):
    """Four hundred jobs failed at once; as they are due again, fresh jobs come in as fast as they are claimed."""
    storm(400)
    shop.fill(40)
    retries = fresh = 0
    for _ in range(30):
        shop.rows.run("update pgbroker.job set available_at = now() - interval '1 s' where state = 2")
        promote(gateway, shop)
        claims = shop.claim(gateway, BATCH)
        retries += sum(claim.attempt > 1 for claim in claims)
        fresh += sum(claim.attempt == 1 for claim in claims)
        assert not any(acknowledge_jobs(gateway, [completed(claim) for claim in claims]))
        for _ in range(15):
            shop.job(due_in=0)
    assert retries + fresh == 30 * BATCH
    assert 0 < retries <= 30 * BATCH * (SHARE + 0.02)

    while claims := (promote(gateway, shop), shop.claim(gateway, BATCH))[1]:
        acknowledge_jobs(gateway, [completed(claim) for claim in claims])
        shop.rows.run("update pgbroker.job set available_at = now() - interval '1 s' where state = 2")
    assert count(shop, "true") == 0


def test_a_failed_job_counts_as_a_retry_and_a_snoozed_one_does_not(gateway, shop):
    failed, snoozed = shop.claim_one(gateway), shop.claim_one(gateway)
    acknowledge_jobs(
        gateway,
        [
            verdict(failed, Outcome.FAILED, JobState.SCHEDULED),
            verdict(snoozed, Outcome.SNOOZED, JobState.SCHEDULED),
        ],
    )
    shop.rows.run("update pgbroker.job set available_at = now() - interval '1 s'")
    shop.fill(BATCH)

    promote(gateway, shop, share=0.0)
    assert [shop.live(claim.id)["state"] for claim in (failed, snoozed)] == [JobState.SCHEDULED, JobState.PENDING]


def test_jobs_of_a_host_that_died_come_back_over_time_the_longer_the_more_there_are(gateway, shop):
    shop.fill(400)
    claims = shop.claim(gateway, 400)
    shop.rows.run("update pgbroker.job set worker_id = id")  # Each was lost alone.
    shop.lapse(*claims)
    assert len(reclaim_jobs(gateway, 400)) == 400

    waits = shop.rows.one(
        "select array_agg(extract(epoch from available_at - finished_at)::float8 order by available_at)"
        " from pgbroker.job join pgbroker.execution on job_id = job.id"
    )
    # the first back-off alone is a second at most
    assert 3 < waits[-1] <= 5
    assert 1 < waits[200] < 4
