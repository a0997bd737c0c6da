"""A job that is claimed again here while the verdict of its lost claim is on its way: the new claim stays."""

import pytest

from django_pgbroker.domain.records import AckReport
from django_pgbroker.domain.verdicts import judge_result
from django_pgbroker.worker.claims import InFlightJobs
from tests.worker.claims import make_claim

NOTHING = frozenset()


def completed(claim):
    return judge_result(claim, None, 10, 1000)


@pytest.fixture
def first():
    return make_claim(7)


@pytest.fixture
def second(first):
    return first._replace(lease_token=first.lease_token + 1)


@pytest.fixture
def in_flight(first, second):
    """The verdict of the first claim is in the turn when the second claim is taken in."""
    made = InFlightJobs()
    made.add([first, make_claim(8)])
    made.accept([completed(first)])
    assert len(made.begin_cycle(10)) == 1
    made.add([second])
    return made


def test_the_end_of_the_turn_lets_go_of_the_old_claim_alone(in_flight, second):
    assert len(in_flight) == 2, "the new claim and that of the other job"
    assert in_flight.end_cycle(AckReport(busy=NOTHING, stale=frozenset({7}))) == []
    assert second in in_flight.claims
    assert len(in_flight) == 2
    in_flight.accept([completed(second)])
    [verdict] = in_flight.begin_cycle(10)
    assert verdict.lease_token == second.lease_token
    assert [claim for _, claim in in_flight.end_cycle(AckReport(NOTHING, NOTHING))] == [second]


def test_a_turn_that_failed_does_not_bring_the_old_verdict_back(in_flight, second):
    in_flight.abandon_cycle()
    assert not in_flight.has_verdicts
    assert second in in_flight.claims
    assert len(in_flight) == 2


def test_what_was_recorded_before_a_loss_ends_the_claim_that_it_is_of(in_flight, first, second):
    in_flight.abandon_cycle()
    in_flight.forget({7})
    assert second in in_flight.claims
    in_flight.accept([completed(second)])
    in_flight.forget({7})
    assert [claim.id for claim in in_flight.claims] == [8]


def test_a_verdict_of_a_claim_that_was_made_anew_is_handed_out_once_with_that_claim(in_flight, first):
    in_flight.end_cycle(AckReport(busy=NOTHING, stale=frozenset({7})))
    assert in_flight.take_refused() == [(completed(first), first)]
    assert in_flight.take_refused() == []


def test_one_that_was_recorded_all_the_same_is_not_handed_out(in_flight, first):
    in_flight.end_cycle(AckReport(busy=NOTHING, stale=NOTHING))
    in_flight.accept([completed(first)])
    assert in_flight.take_refused() == []


def test_one_whose_turn_failed_and_one_that_comes_late_are_handed_out(in_flight, first, second):
    in_flight.abandon_cycle()
    in_flight.add([second._replace(lease_token=second.lease_token + 1)])
    in_flight.accept([completed(second)])
    assert [claim.lease_token for _, claim in in_flight.take_refused()] == [first.lease_token, second.lease_token]


def test_a_cycle_that_ends_while_a_renewal_reports_its_job_loses_no_lease(first):
    made = InFlightJobs()
    made.add([first])
    made.accept([completed(first)])
    made.begin_cycle(10)

    class EndsCycle(dict):
        def get(self, job_id):
            made._claims = dict(self)
            made.end_cycle(AckReport(NOTHING, NOTHING))
            return super().get(job_id)

    made._claims = EndsCycle(made._claims)
    made.note_lost(first.id, first.lease_token)
    assert made.is_empty
    assert not made.is_lost(first.lease_token)


def test_a_busy_outcome_of_a_replaced_claim_is_refused(in_flight, first):
    in_flight.end_cycle(AckReport(busy=frozenset({7}), stale=NOTHING))
    assert in_flight.take_refused() == [(completed(first), first)]
