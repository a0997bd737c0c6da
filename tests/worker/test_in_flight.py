"""Test InFlightJobs when a worker claims a job again before the result of its lost claim is acknowledged."""

import pytest

from django_pgbroker.domain.attempt_results import decide_after_return, release
from django_pgbroker.domain.records import AckReport
from django_pgbroker.worker.claims import InFlightJobs
from tests.worker.claims import make_claim

NOTHING = frozenset()


def completed(claim):
    return decide_after_return(claim, None, 10, 1000)


@pytest.fixture
def first():
    return make_claim(7)


@pytest.fixture
def second(first):
    return first._replace(lease_token=first.lease_token + 1)


@pytest.fixture
def in_flight(first, second):
    """In-flight jobs where the second claim arrives while the first claim's result is being acknowledged."""
    jobs = InFlightJobs()
    jobs.add([first, make_claim(8)])
    jobs.accept([completed(first)])
    assert len(jobs.begin_cycle(10)) == 1
    jobs.add([second])
    return jobs


def test_end_cycle_drops_only_the_old_claim(in_flight, second):
    assert len(in_flight) == 2, "the new claim and that of the other job"
    assert in_flight.end_cycle(AckReport(busy=NOTHING, stale=frozenset({7}))) == []
    assert second in in_flight.claims
    assert len(in_flight) == 2
    in_flight.accept([completed(second)])
    [result] = in_flight.begin_cycle(10)
    assert result.lease_token == second.lease_token
    assert [claim for _, claim in in_flight.end_cycle(AckReport(NOTHING, NOTHING))] == [second]


def test_abandoned_cycle_does_not_restore_old_result(in_flight, second):
    in_flight.abandon_cycle()
    assert not in_flight.has_results
    assert second in in_flight.claims
    assert len(in_flight) == 2


def test_forget_drops_only_claims_that_have_a_result(in_flight, first, second):
    in_flight.abandon_cycle()
    in_flight.forget({7})
    assert second in in_flight.claims
    in_flight.accept([completed(second)])
    in_flight.forget({7})
    assert [claim.id for claim in in_flight.claims] == [8]


def test_result_of_replaced_claim_is_reported_as_refused_once(in_flight, first):
    in_flight.end_cycle(AckReport(busy=NOTHING, stale=frozenset({7})))
    assert in_flight.take_refused() == [(completed(first), first)]
    assert in_flight.take_refused() == []


def test_acknowledged_result_is_not_reported_as_refused(in_flight, first):
    in_flight.end_cycle(AckReport(busy=NOTHING, stale=NOTHING))
    in_flight.accept([completed(first)])
    assert in_flight.take_refused() == []


def test_abandoned_and_late_results_are_reported_as_refused(in_flight, first, second):
    in_flight.abandon_cycle()
    in_flight.add([second._replace(lease_token=second.lease_token + 1)])
    in_flight.accept([completed(second)])
    assert [claim.lease_token for _, claim in in_flight.take_refused()] == [first.lease_token, second.lease_token]


def test_cycle_ending_during_renewal_does_not_mark_lease_lost(first):
    jobs = InFlightJobs()
    jobs.add([first])
    jobs.accept([completed(first)])
    jobs.begin_cycle(10)

    class EndsCycle(dict):
        def get(self, job_id):
            jobs._claims = dict(self)
            jobs.end_cycle(AckReport(NOTHING, NOTHING))
            return super().get(job_id)

    jobs._claims = EndsCycle(jobs._claims)
    jobs.mark_lost(first.id, first.lease_token)
    assert jobs.is_empty
    assert not jobs.is_lost(first.lease_token)


def test_a_busy_outcome_of_a_replaced_claim_is_refused(in_flight, first):
    in_flight.end_cycle(AckReport(busy=frozenset({7}), stale=NOTHING))
    assert in_flight.take_refused() == [(completed(first), first)]


@pytest.mark.parametrize("decide", [completed, release])
def test_a_waiting_outcome_is_refused_when_its_job_is_claimed_again(first, second, decide, caplog):
    jobs = InFlightJobs()
    jobs.add([first, other := make_claim(8)])
    jobs.accept([decide(first), completed(other)])

    jobs.add([second])

    assert jobs.take_refused() == [(decide(first), first)]
    assert jobs.begin_cycle(10) == [completed(other)]
    assert second in jobs.claims
    assert ("lease.lost" in caplog.text) is (decide is completed)
