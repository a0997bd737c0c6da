"""What a worker knows to be barred: older claims go back, newer ones have asked for themselves; counts are kept."""

import pytest

from django_pgbroker import DeliveryFailed, Discard, DuplicateJob, MessageRejected
from django_pgbroker.domain.failures.breakers import StoredBreaker
from django_pgbroker.domain.failures.error_classes import name_class
from django_pgbroker.domain.records import ErrorRecord, Gates, Verdict
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.failures.breakers import Counts
from django_pgbroker.worker.breakers import BreakerCounts, BreakerState
from django_pgbroker.worker.claims import InFlightJobs
from tests.messages import mentions
from tests.worker.claims import make_claim

BREAKER = StoredBreaker(3, "type:a", 60.0, None, (1,))


def adopted(gates: Gates, highest_token: int = 1_000) -> BreakerState:
    known = BreakerState()
    known.note(gates)
    known.adopt(highest_token)
    return known


def failed(next_state=JobState.SCHEDULED, outcome=Outcome.FAILED, fingerprint=5) -> Verdict:
    return Verdict(7, 70, outcome, next_state, 3.0, error=ErrorRecord("E", "", "", fingerprint), reason="its own")


def test_claims_of_barred_types_and_queues_are_held_back_and_probes_are_not():
    claim = make_claim(7)
    assert BreakerState().may_begin(claim)
    assert not adopted(Gates(barred_types=frozenset({1}))).may_begin(claim)
    assert not adopted(Gates(barred_queues=frozenset({1}))).may_begin(claim)
    assert adopted(Gates(barred_types=frozenset({2}), barred_queues=frozenset({2}))).may_begin(claim)
    assert adopted(Gates(barred_types=frozenset({1}), probes=frozenset({7}))).may_begin(claim)


def test_a_claim_that_was_made_after_the_news_has_asked_the_database_itself():
    known = adopted(Gates(barred_types=frozenset({1})), highest_token=69)
    assert known.may_begin(make_claim(7))
    assert not known.may_begin(make_claim(6))


def test_news_are_news_once_and_count_only_when_they_are_adopted():
    known, gates = BreakerState(), Gates(barred_types=frozenset({1}))
    assert known.note(gates)
    assert known.may_begin(make_claim(7))
    known.adopt(1_000)
    assert not known.note(gates)
    assert not known.may_begin(make_claim(7))


def test_a_breaker_that_this_worker_opened_itself_is_news():
    known = BreakerState()
    known.shut([BREAKER, StoredBreaker(4, "queue:q", 60.0, 9, ())])
    assert known.has_news
    known.adopt(1_000)
    assert not known.may_begin(make_claim(7))
    assert not known.may_begin(make_claim(7, job_type_id=2, queue_id=9))


def test_a_probe_of_another_breaker_does_not_pass_one_that_this_worker_has_just_opened():
    known = adopted(Gates(barred_queues=frozenset({1}), probes=frozenset({7})))
    assert known.may_begin(make_claim(7))
    known.shut([BREAKER])
    known.adopt(1_000)
    assert not known.may_begin(make_claim(7))


def test_a_job_that_would_be_tried_again_after_a_quarantined_error_is_parked_and_no_other():
    known = adopted(Gates(quarantined=frozenset({5})))
    [parked] = known.divert([failed()], InFlightJobs().identify)
    assert (parked.next_state, parked.delay_seconds) == (JobState.PARKED, 0)
    assert mentions(parked.reason, "0000000000000005")
    others = [
        failed(JobState.DEAD), failed(fingerprint=6), failed(JobState.COMPLETED, Outcome.COMPLETED),
        failed(JobState.SCHEDULED, Outcome.SNOOZED), failed()._replace(error=None),
    ]  # fmt: skip
    assert known.divert(others, InFlightJobs().identify) == others


def test_muted_fingerprints_are_told():
    known = adopted(Gates(muted=frozenset({5})))
    assert (known.is_muted(5), known.is_muted(6)) == (True, False)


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


def test_failures_are_due_at_once_and_successes_when_there_is_time():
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


def test_the_breaker_of_a_queue_counts_all_that_runs_in_it():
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
def test_the_rejection_of_one_delivery_is_not_counted(name, error, is_counted):
    counted = BreakerCounts([BREAKER._replace(name=name)])
    counted.count([(failed()._replace(error=ErrorRecord(name_class(error), "", "", 5)), make_claim(7))])
    assert bool(counted.take()) is is_counted
