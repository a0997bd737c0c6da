"""Test the permits that limit how many large claims for the same jobs run at once."""

from contextlib import ExitStack

import pytest

from django_pgbroker.store.claim import CLAIM_PERMITS, send_try_claim_permit
from django_pgbroker.worker.cycle import run_cycle
from django_pgbroker.worker.fetching.poller import QueuePoller


@pytest.fixture
def holders(job_rows, move_clock, gateways):
    """Open transactions that have all the permits."""
    job_rows.fill(10)
    move_clock("0 s", stands_still=True)
    with ExitStack() as stack:
        for other_gateway in gateways[:CLAIM_PERMITS]:
            stack.enter_context(other_gateway.transaction())
            assert send_try_claim_permit(
                other_gateway, job_rows.queue, f"{{{job_rows.job_type}}}", "{}"
            ).fetchone() == (True,)
        yield stack


def poll(session, job_rows, *needs_permit, **options):
    poller = QueuePoller(
        "default", 1, job_rows.queue, 0.05, 5.0, **{"job_type_ids": f"{{{job_rows.job_type}}}", **options}
    )
    polls = [poller.poll(3, 0.0)._replace(needs_permit=each) for each in needs_permit]
    return [(found.is_refused, len(found.claims)) for found in run_cycle(session, (), polls).found]


def test_a_claim_is_refused_until_a_permit_is_free(session, job_rows, holders):
    assert poll(session, job_rows, True, False) == [(True, 0), (False, 3)]
    holders.close()
    assert poll(session, job_rows, True) == [(False, 3)]


def test_a_frozen_worker_loses_its_permit(session, job_rows, holders, move_clock):
    move_clock("1 s", stands_still=True)
    assert poll(session, job_rows, True) == [(False, 3)]


def test_workers_that_can_run_other_jobs_have_their_own_permits(session, job_rows, holders):
    assert poll(session, job_rows, True, job_type_ids=f"{{{job_rows.job_type},0}}") == [(False, 3)]
    assert poll(session, job_rows, True, versions="{2}") == [(False, 3)]


def test_an_empty_poll_reports_its_duration(session, job_rows, move_clock):
    move_clock("-1 minute")
    [found] = run_cycle(session, (), [QueuePoller("default", 1, job_rows.queue, 0.05, 5.0).poll(3, 0.0)]).found
    assert found.status.claim_seconds >= 60


def test_a_refused_worker_polls_again_soon_and_does_not_take_the_queue_for_empty(session, job_rows, holders):
    poller = QueuePoller("default", 1, job_rows.queue, 0.05, 5.0, job_type_ids=f"{{{job_rows.job_type}}}")
    [found] = run_cycle(session, (), [poller.poll(3, 100.0)._replace(needs_permit=True)]).found

    found.update_poller(100.0)

    assert (found.is_refused, poller.is_empty) == (True, False)
    assert 100.0 < poller.next_poll_at < 101.0
