"""Test the permits that limit how many large claims for the same jobs run at once."""

from contextlib import ExitStack

import pytest

from django_pgbroker.store.claim import CLAIM_PERMITS, send_try_claim_permit
from django_pgbroker.worker.cycle import run_cycle
from django_pgbroker.worker.fetching.poller import QueuePoller


@pytest.fixture
def holders(shop, move_clock, rivals):
    """Open transactions that have all the permits."""
    shop.fill(10)
    move_clock("0 s", stands_still=True)
    with ExitStack() as stack:
        for rival in rivals[:CLAIM_PERMITS]:
            stack.enter_context(rival.transaction())
            assert send_try_claim_permit(rival, shop.queue, f"{{{shop.job_type}}}", "{}").fetchone() == (True,)
        yield stack


def poll(session, shop, *needs_permit, **options):
    poller = QueuePoller("default", 1, shop.queue, 0.05, 5.0, **{"job_type_ids": f"{{{shop.job_type}}}", **options})
    polls = [poller.poll(3, 0.0)._replace(needs_permit=each) for each in needs_permit]
    return [(found.is_refused, len(found.claims)) for found in run_cycle(session, (), polls).found]


def test_a_claim_is_refused_until_a_permit_is_free(session, shop, holders):
    assert poll(session, shop, True, False) == [(True, 0), (False, 3)]
    holders.close()
    assert poll(session, shop, True) == [(False, 3)]


def test_a_frozen_worker_loses_its_permit(session, shop, holders, move_clock):
    move_clock("1 s", stands_still=True)
    assert poll(session, shop, True) == [(False, 3)]


def test_workers_that_can_run_other_jobs_have_their_own_permits(session, shop, holders):
    assert poll(session, shop, True, job_type_ids=f"{{{shop.job_type},0}}") == [(False, 3)]
    assert poll(session, shop, True, versions="{2}") == [(False, 3)]


def test_an_empty_poll_reports_its_duration(session, shop, move_clock):
    move_clock("-1 minute")
    [found] = run_cycle(session, (), [QueuePoller("default", 1, shop.queue, 0.05, 5.0).poll(3, 0.0)]).found
    assert found.status.claim_seconds >= 60
