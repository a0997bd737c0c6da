"""Turning a handler's return value, exception or interruption into an outcome and the job's next state."""

import math
from datetime import timedelta
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker.domain.attempt_results import (
    MESSAGE_LIMIT,
    REASON_LIMIT,
    TRACEBACK_LIMIT,
    decide_after_child_death,
    decide_after_error,
    decide_after_loss,
    decide_after_return,
    decide_after_stop,
    interrupt,
    record_error,
    release,
)
from django_pgbroker.domain.directives import Cancel, Retry, Snooze
from django_pgbroker.domain.failures.backoff import Constant
from django_pgbroker.domain.records import ClaimedJob, ExpiredLease
from django_pgbroker.domain.states import JobState, Outcome, is_legal
from django_pgbroker.domain.stops import Stop, StopKind
from tests.messages import mentioning, mentions, numbers_in

YEAR = 366 * 86_400.0


def claim(attempt=1, max_attempts=3, interruptions=0):
    return ClaimedJob(
        7,
        70,
        1,
        1,
        1,
        attempt,
        max_attempts,
        0,
        60,
        interruptions,
        0,
        0,
        None,
        0.0,
        None,
        True,
        1,
        "{}",
        None,
        None,
        0.0,
        0,
    )


def expired_job(attempt, has_begun=True):
    return ExpiredLease(7, 70, attempt, 3, has_begun, 1, "default", "shop.send")


def evaluate(error, **attempts):
    return decide_after_error(claim(**attempts), error, 500, Constant(30, jitter=0))


def test_a_returned_value_completes_the_job_and_is_kept_as_json():
    result = decide_after_return(claim(), {"total": 3}, 500, 100)
    assert result[:4] == (7, 70, Outcome.COMPLETED, JobState.COMPLETED)
    assert (result.run_microseconds, result.result, result.error, result.reason) == (500, '{"total":3}', None, None)


def test_none_stores_no_result_and_gives_no_reason():
    result = decide_after_return(claim(), None, 500, 100)
    assert (result.next_state, result.result, result.reason) == (JobState.COMPLETED, None, None)


@pytest.mark.parametrize("value", [object(), iter([]), "x" * 101, float("nan"), "\x00", {"a": {"b": 1j}}])
def test_unstorable_result_completes_job_with_a_reason(value):
    result = decide_after_return(claim(), value, 500, 100)
    assert (result.outcome, result.next_state, result.result) == (Outcome.COMPLETED, JobState.COMPLETED, None)
    assert mentions(result.reason, "result")


def test_error_with_attempts_left_schedules_retry_and_is_recorded():
    result = evaluate(ValueError("no such order"))
    assert (result.outcome, result.next_state, result.delay_seconds) == (Outcome.FAILED, JobState.SCHEDULED, 30)
    assert (result.error.error_class, result.error.message) == ("builtins.ValueError", "no such order")
    assert result.reason is None


@pytest.mark.parametrize("attempt", [3, 4])
def test_an_error_on_the_last_attempt_makes_a_dead_letter(attempt):
    result = evaluate(ValueError(), attempt=attempt)
    assert (result.outcome, result.next_state) == (Outcome.FAILED, JobState.DEAD)
    assert mentions(result.reason, "attempts")
    assert result.error is not None


@pytest.mark.parametrize("error", [SystemExit(0), KeyboardInterrupt(), GeneratorExit(), BaseException()])
def test_any_base_exception_fails_the_job(error):
    assert evaluate(error).outcome is Outcome.FAILED


def test_snooze_is_not_a_failure_even_on_last_attempt():
    result = evaluate(Snooze(90, "not yet"), attempt=3)
    assert (result.outcome, result.next_state, result.delay_seconds) == (Outcome.SNOOZED, JobState.SCHEDULED, 90)
    assert (result.error, result.reason) == (None, "not yet")


def test_cancel_finishes_job_without_error():
    result = evaluate(Cancel("order was withdrawn"))
    assert (result.outcome, result.next_state) == (Outcome.CANCELLED, JobState.CANCELLED)
    assert (result.error, result.reason) == (None, "order was withdrawn")


def test_non_string_reason_is_converted_to_text():
    result = evaluate(Cancel(LookupError("no such order")))
    assert (result.outcome, result.reason) == (Outcome.CANCELLED, "no such order")


def test_retry_uses_its_own_delay_or_the_policy():
    assert evaluate(Retry(after=5)).delay_seconds == 5
    assert evaluate(Retry()).delay_seconds == 30
    assert evaluate(Retry(after=0)).next_state is JobState.PENDING


def test_a_retry_on_the_last_attempt_is_a_dead_letter_with_its_reason():
    result = evaluate(Retry(5, "the till is closed"), attempt=3)
    assert (result.next_state, result.reason) == (JobState.DEAD, "the till is closed")


@pytest.mark.parametrize(
    ("given_delay", "seconds"),
    [
        (timedelta(minutes=1), 60),
        (float("inf"), YEAR),
        (1e300, YEAR),
        (timedelta.max, YEAR),
        (10**400, YEAR),
    ],
    ids=lambda value: str(value)[:20],
)
def test_snooze_delay_is_capped_at_one_year(given_delay, seconds):
    result = evaluate(Snooze(given_delay))
    assert (result.delay_seconds, result.next_state) == (seconds, JobState.SCHEDULED)


@pytest.mark.parametrize("given_delay", [-5, 0, 0.5, float("nan"), "soon", None, True, timedelta(0)], ids=str)
def test_snooze_rejects_invalid_or_subsecond_delay(given_delay):
    with pytest.raises(ValueError, match=mentioning("Snooze", repr(given_delay))):
        Snooze(given_delay)


@pytest.mark.parametrize("given_delay", [-5, float("nan"), "soon", False, timedelta(-1)], ids=str)
def test_retry_rejects_invalid_delay(given_delay):
    with pytest.raises(ValueError, match=mentioning("Retry", repr(given_delay))):
        Retry(given_delay)


@pytest.mark.parametrize("policy_delay", [-5, float("nan"), "soon", None], ids=str)
def test_invalid_policy_delay_falls_back_to_exponential_with_a_reason(policy_delay):
    policy = SimpleNamespace(delay_seconds=lambda attempt, random: policy_delay)
    result = decide_after_error(claim(), ValueError(), 500, policy, draw=lambda: 0.5)
    assert (result.delay_seconds, result.next_state) == (0.5, JobState.SCHEDULED)
    assert mentions(result.reason, "seconds", "Exponential()")


def test_lost_job_is_retried_or_dead_on_last_attempt():
    back = decide_after_loss(expired_job(attempt=1), 12.5)
    assert back[:5] == (7, 70, Outcome.LOST, JobState.SCHEDULED, 12.5)
    dead = decide_after_loss(expired_job(attempt=3), 12.5)
    assert (dead.outcome, dead.next_state) == (Outcome.LOST, JobState.DEAD)
    assert back.error == dead.error
    assert dead.error[:3] == ("django_pgbroker.WorkerLost", dead.reason, None)


def test_child_process_death_uses_an_attempt_and_records_exit_status():
    back = decide_after_child_death(claim(attempt=1), "by signal 9 (SIGKILL)", 500, Constant(30, jitter=0))
    assert back[:6] == (7, 70, Outcome.LOST, JobState.SCHEDULED, 30, 500)
    assert "by signal 9 (SIGKILL)" in back.reason
    dead = decide_after_child_death(claim(attempt=3), "with status 0", 500, Constant(30, jitter=0))
    assert (dead.outcome, dead.next_state, dead.delay_seconds) == (Outcome.LOST, JobState.DEAD, 0)
    assert "with status 0" in dead.reason
    assert dead.error[:3] == ("django_pgbroker.WorkerLost", dead.reason, None)


def test_lost_and_timed_out_jobs_have_fingerprints_per_job_type():
    sweep = decide_after_loss(expired_job(attempt=1), 1).error
    same, other = (
        decide_after_child_death(claim(), "with status 0", 5, Constant(1), job_type=name).error
        for name in ("shop.send", "b.b")
    )
    assert sweep.fingerprint == same.fingerprint != other.fingerprint
    timed_out = decide_after_stop(
        claim(), Stop(StopKind.TIMED_OUT, "too long"), 5, Constant(1), job_type="shop.send"
    ).error
    assert timed_out[:3] == ("django_pgbroker.TimedOut", "too long", None)
    assert timed_out.fingerprint != sweep.fingerprint


@pytest.mark.parametrize("kind", [StopKind.CANCELLED, StopKind.DRAINING, StopKind.LOST])
def test_requested_stop_records_no_error(kind):
    assert decide_after_stop(claim(), Stop(kind, "as asked"), 5, Constant(1), job_type="a.a").error is None


def test_exception_caused_by_timeout_is_recorded():
    stop = Stop(StopKind.TIMED_OUT, "too long")
    assert (
        decide_after_stop(claim(), stop, 5, Constant(1), error=ValueError("x")).error.error_class
        == "builtins.ValueError"
    )


def test_expired_lease_and_child_death_share_a_fingerprint():
    first, second = (
        decide_after_loss(expired_job(attempt=1), 12.5),
        decide_after_child_death(
            claim(attempt=1), "by signal 9 (SIGKILL)", 500, Constant(30), job_type=expired_job(1).job_type
        ),
    )
    assert first.error.error_class == "django_pgbroker.WorkerLost"
    assert first.error.fingerprint == second.error.fingerprint > 0
    assert first.error.fingerprint != decide_after_loss(expired_job(1)._replace(job_type="other"), 0).error.fingerprint


def test_job_that_repeatedly_kills_workers_is_quarantined_if_attempts_remain():
    job = expired_job(attempt=2)._replace(deaths=1)
    assert decide_after_loss(job, 12.5, 3).next_state is JobState.SCHEDULED
    parked = decide_after_loss(job, 12.5, 2)
    assert (parked.outcome, parked.next_state, parked.delay_seconds) == (Outcome.LOST, JobState.PARKED, 0)
    assert numbers_in(parked.reason) == [2]
    assert decide_after_loss(job._replace(attempt=3), 12.5, 2).next_state is JobState.DEAD
    assert decide_after_loss(job._replace(has_begun=False), 12.5, 2).next_state is JobState.PENDING

    own = claim(attempt=2)._replace(deaths=1)
    died = decide_after_child_death(own, "with status 0", 500, Constant(30), quarantine_after=2)
    assert died.next_state is JobState.PARKED
    assert mentions(died.reason, "with status 0", 2)
    assert decide_after_child_death(own, "with status 0", 500, Constant(30)).next_state is JobState.SCHEDULED


@pytest.mark.parametrize("attempt", [1, 3])
def test_job_lost_before_starting_is_pending_again_and_never_dead(attempt):
    back = decide_after_loss(expired_job(attempt, has_begun=False), 12.5)
    assert back[:5] == (7, 70, Outcome.LOST, JobState.PENDING, 0)
    assert back.reason not in (None, decide_after_loss(expired_job(attempt), 12.5).reason)
    assert back.error is None


def test_released_or_interrupted_job_is_pending_again():
    assert release(claim())[:4] == (7, 70, Outcome.RELEASED, JobState.PENDING)
    interrupted = interrupt(claim(), "deploy")
    assert (interrupted.outcome, interrupted.next_state, interrupted.reason) == (
        Outcome.INTERRUPTED, JobState.PENDING, "deploy",
    )  # fmt: skip


@pytest.mark.parametrize(
    ("times", "max_interruptions", "next_state"), [(2, None, "PENDING"), (1, 2, "PENDING"), (2, 2, "DEAD")]
)
def test_exceeding_interruption_limit_makes_dead_letter(times, max_interruptions, next_state):
    result = interrupt(claim(interruptions=times), "deploy", max_interruptions)
    assert (result.outcome, result.next_state) == (Outcome.INTERRUPTED, JobState[next_state])
    assert "deploy" in result.reason


class CustomTextError(Exception):
    def __init__(self, text):
        super().__init__()
        self.text = text

    def __str__(self):
        if self.text is None:
            raise RuntimeError("no text")
        return self.text


@pytest.mark.parametrize("text", ["\x00", "\ud800", "x" * 1_000_000, None, 42])
def test_error_with_unstorable_message_is_recorded(text):
    record = record_error(CustomTextError(text))
    for kept, limit in ((record.message, MESSAGE_LIMIT), (record.traceback, TRACEBACK_LIMIT)):
        assert 0 < len(kept) <= limit
        assert "\x00" not in kept
        kept.encode("utf-8")


def test_the_traceback_names_the_line_that_raised():
    try:
        math.sqrt(-1)
    except ValueError as error:
        record = record_error(error)
    assert "math.sqrt(-1)" in record.traceback
    assert record.error_class == "builtins.ValueError"


def test_a_reason_of_any_length_is_kept_within_its_limit():
    assert len(evaluate(Cancel("x" * 10_000)).reason) <= REASON_LIMIT


@given(
    error=st.one_of(
        st.builds(ValueError, st.text()),
        st.builds(Snooze, st.one_of(st.floats(1), st.integers(1), st.timedeltas(timedelta(seconds=1))), st.text()),
        st.builds(Retry, st.one_of(st.none(), st.floats(0), st.integers(0)), st.text()),
        st.builds(Cancel, st.text()),
    ),
    attempt=st.integers(1, 32_767),
    max_attempts=st.integers(1, 1000),
)
def test_every_outcome_has_legal_state_bounded_delay_and_storable_text(error, attempt, max_attempts):
    result = evaluate(error, attempt=attempt, max_attempts=max_attempts)
    assert is_legal(JobState.RUNNING, result.next_state)
    assert 0 <= result.delay_seconds <= YEAR
    assert (result.delay_seconds > 0) == (result.next_state is JobState.SCHEDULED)
    if result.next_state is JobState.DEAD:
        assert attempt >= max_attempts
        assert result.reason
    for text in (result.reason, *(result.error or ())[:3]):
        assert text is None or ("\x00" not in text and text.encode("utf-8") is not None)
