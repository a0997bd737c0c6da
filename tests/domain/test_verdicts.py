"""How a handler ended becomes a verdict: what is recorded, and where the job goes."""

import math
from datetime import timedelta
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker.domain.directives import Cancel, Retry, Snooze
from django_pgbroker.domain.failures.backoff import Constant
from django_pgbroker.domain.records import ClaimedJob, LapsedJob
from django_pgbroker.domain.states import JobState, Outcome, is_legal
from django_pgbroker.domain.stops import Stop, StopKind
from django_pgbroker.domain.verdicts import (
    MESSAGE_LIMIT,
    REASON_LIMIT,
    TRACEBACK_LIMIT,
    interrupt,
    judge_child_death,
    judge_error,
    judge_loss,
    judge_result,
    judge_stop,
    record_error,
    release,
)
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


def lapsed(attempt, has_begun=True):
    return LapsedJob(7, 70, attempt, 3, has_begun, 1, "default", "shop.send")


def judge(error, **attempts):
    return judge_error(claim(**attempts), error, 500, Constant(30, jitter=0))


def test_a_returned_value_completes_the_job_and_is_kept_as_json():
    verdict = judge_result(claim(), {"total": 3}, 500, 100)
    assert verdict[:4] == (7, 70, Outcome.COMPLETED, JobState.COMPLETED)
    assert (verdict.run_microseconds, verdict.result, verdict.error, verdict.reason) == (500, '{"total":3}', None, None)


def test_none_stores_no_result_and_gives_no_reason():
    verdict = judge_result(claim(), None, 500, 100)
    assert (verdict.next_state, verdict.result, verdict.reason) == (JobState.COMPLETED, None, None)


@pytest.mark.parametrize("value", [object(), {1}, b"x", "x" * 101, float("nan"), "\x00", {"a": {"b": 1j}}])
def test_work_whose_result_cannot_be_stored_is_done_all_the_same_and_the_reason_says_why(value):
    verdict = judge_result(claim(), value, 500, 100)
    assert (verdict.outcome, verdict.next_state, verdict.result) == (Outcome.COMPLETED, JobState.COMPLETED, None)
    assert mentions(verdict.reason, "result")


def test_an_error_with_attempts_left_waits_for_the_policy_and_keeps_the_error():
    verdict = judge(ValueError("no such order"))
    assert (verdict.outcome, verdict.next_state, verdict.delay_seconds) == (Outcome.FAILED, JobState.SCHEDULED, 30)
    assert (verdict.error.error_class, verdict.error.message) == ("builtins.ValueError", "no such order")
    assert verdict.reason is None


@pytest.mark.parametrize("attempt", [3, 4])
def test_an_error_on_the_last_attempt_makes_a_dead_letter(attempt):
    verdict = judge(ValueError(), attempt=attempt)
    assert (verdict.outcome, verdict.next_state) == (Outcome.FAILED, JobState.DEAD)
    assert mentions(verdict.reason, "attempts")
    assert verdict.error is not None


@pytest.mark.parametrize("error", [SystemExit(0), KeyboardInterrupt(), GeneratorExit(), BaseException()])
def test_whatever_is_raised_is_a_failure_of_the_job(error):
    assert judge(error).outcome is Outcome.FAILED


def test_a_snooze_waits_and_is_no_failure_even_on_the_last_attempt():
    verdict = judge(Snooze(90, "not yet"), attempt=3)
    assert (verdict.outcome, verdict.next_state, verdict.delay_seconds) == (Outcome.SNOOZED, JobState.SCHEDULED, 90)
    assert (verdict.error, verdict.reason) == (None, "not yet")


def test_a_cancel_ends_the_job_and_is_no_failure():
    verdict = judge(Cancel("order was withdrawn"))
    assert (verdict.outcome, verdict.next_state) == (Outcome.CANCELLED, JobState.CANCELLED)
    assert (verdict.error, verdict.reason) == (None, "order was withdrawn")


def test_a_reason_may_be_anything_such_as_the_error_that_was_caught():
    verdict = judge(Cancel(LookupError("no such order")))
    assert (verdict.outcome, verdict.reason) == (Outcome.CANCELLED, "no such order")


def test_a_retry_chooses_its_delay_or_leaves_it_to_the_policy():
    assert judge(Retry(after=5)).delay_seconds == 5
    assert judge(Retry()).delay_seconds == 30
    assert judge(Retry(after=0)).next_state is JobState.PENDING


def test_a_retry_on_the_last_attempt_is_a_dead_letter_with_its_reason():
    verdict = judge(Retry(5, "the till is closed"), attempt=3)
    assert (verdict.next_state, verdict.reason) == (JobState.DEAD, "the till is closed")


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
def test_a_delay_that_no_date_can_take_is_bounded(given_delay, seconds):
    verdict = judge(Snooze(given_delay))
    assert (verdict.delay_seconds, verdict.next_state) == (seconds, JobState.SCHEDULED)


@pytest.mark.parametrize("given_delay", [-5, 0, 0.5, float("nan"), "soon", None, True, timedelta(0)], ids=str)
def test_a_snooze_is_a_second_at_least_or_an_error_in_the_handler(given_delay):
    with pytest.raises(ValueError, match=mentioning("Snooze", repr(given_delay))):
        Snooze(given_delay)


@pytest.mark.parametrize("given_delay", [-5, float("nan"), "soon", False, timedelta(-1)], ids=str)
def test_a_retry_waits_a_number_of_seconds_or_is_an_error_in_the_handler(given_delay):
    with pytest.raises(ValueError, match=mentioning("Retry", repr(given_delay))):
        Retry(given_delay)


@pytest.mark.parametrize("answer", [-5, float("nan"), "soon", None], ids=str)
def test_a_retry_policy_that_answers_nonsense_is_replaced_by_exponential_back_off_and_the_reason_says_so(answer):
    policy = SimpleNamespace(delay_seconds=lambda attempt, random: answer)
    verdict = judge_error(claim(), ValueError(), 500, policy, choose=lambda: 0.5)
    assert (verdict.delay_seconds, verdict.next_state) == (0.5, JobState.SCHEDULED)
    assert mentions(verdict.reason, "seconds", "Exponential()")


def test_a_loss_spends_an_attempt_and_the_last_one_makes_a_dead_letter():
    back = judge_loss(lapsed(attempt=1), 12.5)
    assert back[:5] == (7, 70, Outcome.LOST, JobState.SCHEDULED, 12.5)
    dead = judge_loss(lapsed(attempt=3), 12.5)
    assert (dead.outcome, dead.next_state) == (Outcome.LOST, JobState.DEAD)
    assert back.error == dead.error
    assert dead.error[:3] == ("django_pgbroker.WorkerLost", dead.reason, None)


def test_a_job_whose_child_process_died_has_spent_an_attempt_and_says_how_the_child_ended():
    back = judge_child_death(claim(attempt=1), "by signal 9 (SIGKILL)", 500, Constant(30, jitter=0))
    assert back[:6] == (7, 70, Outcome.LOST, JobState.SCHEDULED, 30, 500)
    assert "by signal 9 (SIGKILL)" in back.reason
    dead = judge_child_death(claim(attempt=3), "with status 0", 500, Constant(30, jitter=0))
    assert (dead.outcome, dead.next_state, dead.delay_seconds) == (Outcome.LOST, JobState.DEAD, 0)
    assert "with status 0" in dead.reason
    assert dead.error[:3] == ("django_pgbroker.WorkerLost", dead.reason, None)


def test_failures_without_an_error_are_one_fault_a_job_type_however_they_are_found():
    sweep = judge_loss(lapsed(attempt=1), 1).error
    same, other = (
        judge_child_death(claim(), "with status 0", 5, Constant(1), job_type=name).error
        for name in ("shop.send", "b.b")
    )
    assert sweep.fingerprint == same.fingerprint != other.fingerprint
    timed_out = judge_stop(claim(), Stop(StopKind.TIMED_OUT, "too long"), 5, Constant(1), job_type="shop.send").error
    assert timed_out[:3] == ("django_pgbroker.TimedOut", "too long", None)
    assert timed_out.fingerprint != sweep.fingerprint


@pytest.mark.parametrize("kind", [StopKind.CANCELLED, StopKind.DRAINING, StopKind.LOST])
def test_what_was_asked_to_end_is_no_error(kind):
    assert judge_stop(claim(), Stop(kind, "as asked"), 5, Constant(1), job_type="a.a").error is None


def test_an_error_that_a_time_out_made_is_kept():
    stop = Stop(StopKind.TIMED_OUT, "too long")
    assert judge_stop(claim(), stop, 5, Constant(1), error=ValueError("x")).error.error_class == "builtins.ValueError"


def test_a_loss_leaves_an_error_of_one_kind_for_each_job_type():
    first, second = (
        judge_loss(lapsed(attempt=1), 12.5),
        judge_child_death(claim(attempt=1), "by signal 9 (SIGKILL)", 500, Constant(30), job_type=lapsed(1).job_type),
    )
    assert first.error.error_class == "django_pgbroker.WorkerLost"
    assert first.error.fingerprint == second.error.fingerprint > 0
    assert first.error.fingerprint != judge_loss(lapsed(1)._replace(job_type="other"), 0).error.fingerprint


def test_a_job_that_killed_its_workers_often_enough_waits_in_quarantine_while_attempts_are_left():
    job = lapsed(attempt=2)._replace(deaths=1)
    assert judge_loss(job, 12.5, 3).next_state is JobState.SCHEDULED
    parked = judge_loss(job, 12.5, 2)
    assert (parked.outcome, parked.next_state, parked.delay_seconds) == (Outcome.LOST, JobState.PARKED, 0)
    assert numbers_in(parked.reason) == [2]
    assert judge_loss(job._replace(attempt=3), 12.5, 2).next_state is JobState.DEAD
    assert judge_loss(job._replace(has_begun=False), 12.5, 2).next_state is JobState.PENDING

    own = claim(attempt=2)._replace(deaths=1)
    died = judge_child_death(own, "with status 0", 500, Constant(30), quarantine_after=2)
    assert died.next_state is JobState.PARKED
    assert mentions(died.reason, "with status 0", 2)
    assert judge_child_death(own, "with status 0", 500, Constant(30)).next_state is JobState.SCHEDULED


@pytest.mark.parametrize("attempt", [1, 3])
def test_a_loss_before_the_job_began_sends_it_back_at_once_and_never_to_the_dead_letters(attempt):
    back = judge_loss(lapsed(attempt, has_begun=False), 12.5)
    assert back[:5] == (7, 70, Outcome.LOST, JobState.PENDING, 0)
    assert back.reason not in (None, judge_loss(lapsed(attempt), 12.5).reason)
    assert back.error is None


def test_what_never_began_or_was_interrupted_is_pending_again():
    assert release(claim())[:4] == (7, 70, Outcome.RELEASED, JobState.PENDING)
    interrupted = interrupt(claim(), "deploy")
    assert (interrupted.outcome, interrupted.next_state, interrupted.reason) == (
        Outcome.INTERRUPTED, JobState.PENDING, "deploy",
    )  # fmt: skip


@pytest.mark.parametrize(("times", "most", "next_state"), [(2, None, "PENDING"), (1, 2, "PENDING"), (2, 2, "DEAD")])
def test_what_was_interrupted_as_often_as_allowed_is_dead_the_next_time(times, most, next_state):
    verdict = interrupt(claim(interruptions=times), "deploy", most)
    assert (verdict.outcome, verdict.next_state) == (Outcome.INTERRUPTED, JobState[next_state])
    assert "deploy" in verdict.reason


class Hostile(Exception):
    def __init__(self, text):
        super().__init__()
        self.text = text

    def __str__(self):
        if self.text is None:
            raise RuntimeError("no text")
        return self.text


@pytest.mark.parametrize("text", ["\x00", "\ud800", "x" * 1_000_000, None, 42])
def test_an_error_is_recorded_whatever_its_text_does(text):
    record = record_error(Hostile(text))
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
    assert len(judge(Cancel("x" * 10_000)).reason) <= REASON_LIMIT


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
def test_every_verdict_is_a_legal_move_with_a_bounded_delay_and_storable_texts(error, attempt, max_attempts):
    verdict = judge(error, attempt=attempt, max_attempts=max_attempts)
    assert is_legal(JobState.RUNNING, verdict.next_state)
    assert 0 <= verdict.delay_seconds <= YEAR
    assert (verdict.delay_seconds > 0) == (verdict.next_state is JobState.SCHEDULED)
    if verdict.next_state is JobState.DEAD:
        assert attempt >= max_attempts
        assert verdict.reason
    for text in (verdict.reason, *(verdict.error or ())[:3]):
        assert text is None or ("\x00" not in text and text.encode("utf-8") is not None)
