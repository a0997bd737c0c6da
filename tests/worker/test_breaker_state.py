"""Test a worker's local circuit breaker state: which claims may start, and how outcomes are counted."""

import pytest

from django_pgbroker import DeliveryFailed, Discard, DuplicateJob, MessageRejected
from django_pgbroker.domain.failures.breakers import StoredBreaker
from django_pgbroker.domain.failures.classification import name_class
from django_pgbroker.domain.records import AttemptResult, ErrorRecord, Suspensions
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.failures.breakers import Counts
from django_pgbroker.worker.breakers import BreakerCounts, BreakerState
from django_pgbroker.worker.claims import InFlightJobs
from tests.messages import mentions
from tests.worker.claims import make_claim

BREAKER = StoredBreaker(3, "type:a", 60.0, None, (1,))


def adopted(suspensions: Suspensions, highest_token: int = 1_000) -> BreakerState:
    state = BreakerState()
    state.record(suspensions)
    state.adopt(highest_token)
    return state


def failed(next_state=JobState.SCHEDULED, outcome=Outcome.FAILED, fingerprint=5) -> AttemptResult:
    return AttemptResult(7, 70, outcome, next_state, 3.0, error=ErrorRecord("E", "", "", fingerprint), reason="its own")


def test_suspended_types_and_queues_block_claims_except_probes():
    claim = make_claim(7)
    assert BreakerState().may_begin(claim)
    assert not adopted(Suspensions(suspended_types=frozenset({1}))).may_begin(claim)
    assert not adopted(Suspensions(suspended_queues=frozenset({1}))).may_begin(claim)
    assert adopted(Suspensions(suspended_types=frozenset({2}), suspended_queues=frozenset({2}))).may_begin(claim)
    assert adopted(Suspensions(suspended_types=frozenset({1}), probes=frozenset({7}))).may_begin(claim)


def test_claims_made_after_a_suspension_are_not_blocked_locally():
    state = adopted(Suspensions(suspended_types=frozenset({1})), highest_token=69)
    assert state.may_begin(make_claim(7))
    assert not state.may_begin(make_claim(6))


def test_state_change_is_reported_once_and_applies_after_adopt():
    state, suspensions = BreakerState(), Suspensions(suspended_types=frozenset({1}))
    assert state.record(suspensions)
    assert state.may_begin(make_claim(7))
    state.adopt(1_000)
    assert not state.record(suspensions)
    assert not state.may_begin(make_claim(7))


def test_breaker_opened_by_this_worker_is_a_state_change():
    state = BreakerState()
    state.mark_open([BREAKER, StoredBreaker(4, "queue:q", 60.0, 9, ())])
    assert state.has_update
    state.adopt(1_000)
    assert not state.may_begin(make_claim(7))
    assert not state.may_begin(make_claim(7, job_type_id=2, queue_id=9))


def test_probe_of_another_breaker_is_blocked_by_newly_opened_breaker():
    state = adopted(Suspensions(suspended_queues=frozenset({1}), probes=frozenset({7})))
    assert state.may_begin(make_claim(7))
    state.mark_open([BREAKER])
    state.adopt(1_000)
    assert not state.may_begin(make_claim(7))


def test_only_retries_of_quarantined_errors_are_parked():
    state = adopted(Suspensions(quarantined=frozenset({5})))
    [parked] = state.divert([failed()], InFlightJobs().identify)
    assert (parked.next_state, parked.delay_seconds) == (JobState.PARKED, 0)
    assert mentions(parked.reason, "0000000000000005")
    others = [
        failed(JobState.DEAD), failed(fingerprint=6), failed(JobState.COMPLETED, Outcome.COMPLETED),
        failed(JobState.SCHEDULED, Outcome.SNOOZED), failed()._replace(error=None),
    ]  # fmt: skip
    assert state.divert(others, InFlightJobs().identify) == others


def test_is_muted_matches_muted_fingerprints():
    state = adopted(Suspensions(muted=frozenset({5})))
    assert (state.is_muted(5), state.is_muted(6)) == (True, False)


@pytest.mark.parametrize(
    ("outcome", "counts"),
    [
        (Outcome.COMPLETED, Counts(0, 1)), (Outcome.FAILED, Counts(1, 0)), (Outcome.TIMED_OUT, Counts(1, 0)),
        (Outcome.LOST, Counts(1, 0)), (Outcome.SNOOZED, None), (Outcome.CANCELLED, None), (Outcome.RELEASED, None),
        (Outcome.INTERRUPTED, None),
    ],
)  # fmt: skip
def test_outcomes_count_as_success_failure_or_neither(outcome, counts):
    counted = BreakerCounts([BREAKER])
    counted.count([(failed(outcome=outcome), make_claim(7)), (failed(outcome=outcome), make_claim(8, job_type_id=2))])
    assert counted.take() == ({} if counts is None else {3: counts})


def test_failures_make_counts_due_but_successes_do_not():
    counted = BreakerCounts([BREAKER])
    assert not counted.is_due
    counted.count([(failed(outcome=Outcome.COMPLETED), make_claim(7))])
    assert not counted.is_due
    counted.count([(failed(), make_claim(7))])
    assert counted.is_due
    assert counted.take() == {3: Counts(1, 1)}
    assert not counted.is_due
    counted.put_back({3: Counts(1, 1)})
    counted.count([(failed(), make_claim(7))])
    assert counted.take() == {3: Counts(2, 1)}


def test_queue_breaker_counts_all_job_types_in_its_queue():
    counted = BreakerCounts([BREAKER, StoredBreaker(4, "queue:q", 60.0, 9, ())])
    counted.count([(failed(), make_claim(7, queue_id=9)), (failed(), make_claim(8, queue_id=9, job_type_id=2))])
    assert counted.take() == {3: Counts(1, 0), 4: Counts(2, 0)}


@pytest.mark.parametrize(
    ("name", "error", "is_counted"),
    [
        ("type:pgbroker.outbox.orders", DeliveryFailed, True),
        ("type:pgbroker.outbox.orders", MessageRejected, False),
        ("type:pgbroker.outbox.orders", Discard, False),
        ("type:pgbroker.forward.reports", DuplicateJob, False),
        ("queue:outbox", MessageRejected, False),
        ("type:shop.charge", Discard, True),
    ],
)
def test_rejected_delivery_is_not_counted_as_breaker_failure(name, error, is_counted):
    counted = BreakerCounts([BREAKER._replace(name=name)])
    counted.count([(failed()._replace(error=ErrorRecord(name_class(error), "", "", 5)), make_claim(7))])
    assert bool(counted.take()) is is_counted
