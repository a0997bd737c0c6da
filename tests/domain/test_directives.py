"""The outcomes of raising ``Retry``, ``Snooze``, ``Cancel``, ``Discard`` and non-retryable errors."""

from datetime import UTC, datetime, timedelta

import pytest

from django_pgbroker.domain.attempt_results import decide_after_error, decide_after_stop
from django_pgbroker.domain.directives import Cancel, Discard, Retry, Snooze
from django_pgbroker.domain.failures.backoff import Constant
from django_pgbroker.domain.failures.classification import ErrorRules
from django_pgbroker.domain.failures.retry_by_error import ByError
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.stops import Stop, StopKind
from tests.messages import mentioning, mentions, numbers_in
from tests.worker.claims import make_claim

HALF_A_MINUTE = Constant(30, jitter=0)


def evaluate(error, policy=HALF_A_MINUTE, *, no_retry_on=(), max_snoozes=None, **columns):
    rules = (ErrorRules("the job type", (), no_retry_on), ErrorRules("the settings"))
    claim = make_claim(**columns)
    return decide_after_error(claim, error, 500, policy, lambda: 0.5, rules=rules, max_snoozes=max_snoozes)


def raised(error, cause):
    try:
        try:
            raise cause
        except type(cause) as caught:
            raise error from caught
    except type(error) as again:
        return again


def test_discard_makes_dead_letter_immediately():
    result = evaluate(Discard("the account is closed"))
    assert (result.outcome, result.next_state) == (Outcome.FAILED, JobState.DEAD)
    assert result.reason == result.error.message == "the account is closed"
    assert evaluate(Discard()).reason, "there is a default reason"


@pytest.mark.parametrize("directive", [Discard("closed"), Retry(5)])
def test_directive_keeps_traceback_of_its_cause(directive):
    result = evaluate(raised(directive, KeyError("the cause")))
    assert "KeyError: 'the cause'" in result.error.traceback
    assert type(directive).__name__ in result.error.traceback


def test_retry_accepts_timedelta_and_counts_as_failure():
    result = evaluate(Retry(timedelta(minutes=2), "busy"))
    assert (result.outcome, result.delay_seconds, result.reason) == (Outcome.FAILED, 120, "busy")


def test_retry_without_delay_uses_policy_for_its_cause():
    policy = ByError({KeyError: Constant(7, jitter=0)}, default=HALF_A_MINUTE)
    assert evaluate(raised(Retry(), KeyError()), policy).delay_seconds == 7
    assert evaluate(Retry(), policy).delay_seconds == 30


class Throttled(Exception):
    retry_after = 100


def test_retry_after_is_honoured_with_jitter_unless_retry_sets_delay():
    assert evaluate(Throttled()).delay_seconds == pytest.approx(105)
    assert evaluate(raised(Retry(), Throttled())).delay_seconds == pytest.approx(105)
    assert evaluate(raised(Retry(5), Throttled())).delay_seconds == 5


def test_snooze_until_accepts_aware_datetime_and_waits_at_least_a_second():
    later = evaluate(Snooze(until=datetime.now(UTC) + timedelta(hours=1)))
    assert later.delay_seconds == pytest.approx(3600, abs=60)
    assert evaluate(Snooze(until=datetime(2000, 1, 1, tzinfo=UTC))).delay_seconds == 1


@pytest.mark.parametrize(
    "make",
    [
        lambda: Snooze(until=datetime(2100, 1, 1)),
        lambda: Snooze(until="2100-01-01"),
        lambda: Snooze(5, until=datetime.now(UTC)),
        Snooze,
    ],
)
def test_snooze_requires_exactly_one_valid_delay_or_time(make):
    with pytest.raises(ValueError, match=mentioning("Snooze")):
        make()


def test_exceeding_snooze_limit_makes_dead_letter():
    assert evaluate(Snooze(5, "not yet"), max_snoozes=2, snoozes=1).next_state is JobState.SCHEDULED
    result = evaluate(Snooze(5, "not yet"), max_snoozes=2, snoozes=2)
    assert (result.outcome, result.next_state) == (Outcome.SNOOZED, JobState.DEAD)
    assert mentions(result.reason, 3, 2, "not yet")
    assert numbers_in(evaluate(Snooze(5), max_snoozes=10_000, snoozes=10_000).reason) == [10_001, 10_000]


def test_non_retryable_error_makes_dead_letter_despite_remaining_attempts():
    result = evaluate(KeyError("no"), no_retry_on=(LookupError,))
    assert (result.outcome, result.next_state) == (Outcome.FAILED, JobState.DEAD)
    assert mentions(result.reason, "KeyError", "LookupError", "no_retry_on")
    assert result.error.error_class == "builtins.KeyError"


@pytest.mark.parametrize(
    ("directive", "state"), [(Retry(5), "SCHEDULED"), (Snooze(5), "SCHEDULED"), (Cancel(), "CANCELLED")]
)
def test_no_retry_on_does_not_apply_to_directives(directive, state):
    assert evaluate(directive, no_retry_on=(Exception,)).next_state is JobState[state]


def test_no_retry_on_applies_to_raised_timeout_error_but_not_job_timeout():
    stop = Stop(StopKind.TIMED_OUT, "longer than 5 s")
    assert (
        decide_after_stop(make_claim(), stop, 500, HALF_A_MINUTE, error=TimeoutError()).next_state is JobState.SCHEDULED
    )
    assert evaluate(TimeoutError(), no_retry_on=(TimeoutError,)).next_state is JobState.DEAD


def test_timeout_with_broken_policy_falls_back_and_reports_it():
    stop = Stop(StopKind.TIMED_OUT, "longer than 5 s")
    broken = Broken()
    result = decide_after_stop(make_claim(), stop, 500, broken, draw=lambda: 0.5)
    assert result.delay_seconds == 0.5
    assert mentions(result.reason, "longer than 5 s", "ZeroDivisionError", "Exponential()")


class Broken:
    def delay_seconds(self, attempt, random):
        raise ZeroDivisionError
