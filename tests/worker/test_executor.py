"""Test that the executor returns a result for anything a handler does. These tests need no database."""

import asyncio
import contextvars
import json
import logging
import re

import pytest

from django_pgbroker.domain.directives import Cancel, Retry, Snooze
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.failures.backoff import Constant
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.registry import JobType
from django_pgbroker.worker.handlers.executor import Executor
from django_pgbroker.worker.handlers.interruption import Interruptible
from django_pgbroker.worker.handlers.link import Directory, HandlerHeartbeats
from tests.messages import mentions
from tests.worker.claims import make_claim
from tests.worker.links import FakeLink

HALF_A_MINUTE = Constant(30, jitter=0)


def execute(handler, arguments=None, *, limit=65_536, retry=HALF_A_MINUTE, store_result=True, **columns):
    """Run ``handler`` as one claimed job and return the execution result."""
    job_type = JobType("tests.any", handler, retry_policy=retry, store_result=store_result)
    executor = Executor(Directory({1: job_type}, {1: "default"}), limit, FakeLink(), HandlerHeartbeats())
    return executor.execute(make_claim(arguments=arguments, **columns), Interruptible())


class Odd(BaseException):
    """A direct subclass of BaseException."""


class Unprintable(Exception):
    def __str__(self):
        raise RuntimeError("no text")


class ExitsOnStr(Exception):
    def __str__(self):
        raise SystemExit(3)


def recurse():
    recurse()


ERRORS = [
    (ValueError("wrong"), "builtins.ValueError", "wrong"),
    (SystemExit(0), "builtins.SystemExit", "0"),
    (SystemExit("x"), "builtins.SystemExit", "x"),
    (GeneratorExit(), "builtins.GeneratorExit", ""),
    (KeyboardInterrupt(), "builtins.KeyboardInterrupt", ""),
    (asyncio.CancelledError(), "asyncio.exceptions.CancelledError", ""),
    (MemoryError(), "builtins.MemoryError", ""),
    (RecursionError("deep"), "builtins.RecursionError", "deep"),
    (StopIteration(1), "builtins.StopIteration", "1"),
    (Odd("strange"), f"{__name__}.Odd", "strange"),
    (Unprintable(), f"{__name__}.Unprintable", "RuntimeError"),
    (ExitsOnStr(), f"{__name__}.ExitsOnStr", "SystemExit"),
    (ValueError("nul \x00 byte"), "builtins.ValueError", r"nul \x00 byte"),
    (ValueError("lone \ud800"), "builtins.ValueError", r"lone \ud800"),
    (ExceptionGroup("two", [ValueError("1"), KeyError("2")]), "builtins.ValueError", "1"),
]


def name_of(value):
    return type(value).__name__ if isinstance(value, BaseException) else ""


@pytest.mark.parametrize(("error", "error_class", "message"), ERRORS, ids=name_of)
def test_any_exception_is_a_failure_with_class_and_message(error, error_class, message):
    def handler():
        raise error

    result = execute(handler)

    assert (result.outcome, result.next_state, result.delay_seconds) == (Outcome.FAILED, JobState.SCHEDULED, 30)
    assert result.error.error_class == error_class
    if isinstance(error, Unprintable | ExitsOnStr):
        assert message in result.error.message
    else:
        assert result.error.message == message
    assert "raise error" in result.error.traceback
    assert "\x00" not in result.error.traceback
    result.error.traceback.encode()


@pytest.mark.parametrize(
    ("error", "error_class"), [(error, name) for error, name, _ in ERRORS if not isinstance(error, StopIteration)],
    ids=name_of,
)  # fmt: skip
def test_any_exception_in_async_handler_is_a_failure(error, error_class):
    async def handler():
        raise error

    result = execute(handler)
    assert result.outcome is Outcome.FAILED
    assert result.error.error_class == error_class
    assert execute(lambda: 5).outcome is Outcome.COMPLETED, "the slot is still usable"


def test_infinite_recursion_fails_job_and_slot_survives():
    assert execute(recurse).error.error_class == "builtins.RecursionError"
    assert execute(lambda: 5).result == "5"


def test_failure_on_last_attempt_makes_dead_letter():
    def handler():
        raise ValueError("no")

    result = execute(handler, attempt=3, max_attempts=3)
    assert result.next_state is JobState.DEAD
    assert result.reason
    assert result.error.message == "no"


def test_a_result_is_stored_as_json_and_none_is_not_stored():
    assert json.loads(execute(lambda: {"pages": [1, 2], "title": "ä"}).result) == {"pages": [1, 2], "title": "ä"}
    assert execute(lambda: None).result is None


@pytest.mark.parametrize(
    ("value", "hint"),
    [
        (object(), "object"),
        (memoryview(b""), "memoryview"),
        (float("nan"), "nan"),
        ("\x00", "NUL"),
        ("\ud800", "surrogate"),
        ("x" * 1000, "500"),
    ],
    ids=["object", "memoryview", "nan", "nul", "surrogate", "large"],
)
def test_job_completes_if_result_cannot_be_stored(value, hint):
    result = execute(lambda: value, limit=500)
    assert (result.outcome, result.next_state, result.result) == (Outcome.COMPLETED, JobState.COMPLETED, None)
    assert mentions(result.reason, hint)


def test_result_with_broken_class_attribute_does_not_crash_slot():
    def make_hostile():
        return Hostile()

    class Hostile(dict):
        def __class__(self):
            raise SystemExit

    assert execute(make_hostile).outcome in {Outcome.COMPLETED, Outcome.FAILED}


def test_store_result_false_discards_return_value():
    result = execute(object, store_result=False)
    assert (result.outcome, result.result, result.reason) == (Outcome.COMPLETED, None, None)


def raising(error):
    def handler():
        raise error

    return handler


def test_snooze_reschedules_job_even_on_last_attempt():
    result = execute(raising(Snooze(90, "the shop is closed")), attempt=3, max_attempts=3)
    assert (result.outcome, result.next_state, result.delay_seconds) == (Outcome.SNOOZED, JobState.SCHEDULED, 90)
    assert (result.reason, result.error) == ("the shop is closed", None)


async def fetch():
    return 1


async def stream():
    yield 1


@pytest.mark.parametrize("returned", [fetch, stream, lambda: (number for number in (1, 2))])
def test_returning_coroutine_or_generator_is_a_failure(returned):
    result = execute(lambda: returned())  # noqa: PLW0108 - the function itself would be async
    assert (result.outcome, result.next_state) == (Outcome.FAILED, JobState.SCHEDULED)
    assert result.error.error_class.endswith("NothingRan")


def test_a_result_that_is_not_stored_is_logged(caplog):
    assert execute(lambda: {object()}).next_state is JobState.COMPLETED
    assert "result.not_stored" in caplog.text


def test_cancel_ends_the_job_as_cancelled():
    result = execute(raising(Cancel("order withdrawn")))
    assert (result.outcome, result.next_state) == (Outcome.CANCELLED, JobState.CANCELLED)
    assert result.reason == "order withdrawn"


def test_retry_uses_given_delay_and_counts_as_attempt():
    result = execute(raising(Retry(5, "rate limit")))
    assert (result.outcome, result.next_state, result.delay_seconds) == (Outcome.FAILED, JobState.SCHEDULED, 5)
    assert execute(raising(Retry()), retry=Constant(12, jitter=0)).delay_seconds == 12
    assert execute(raising(Retry(5)), attempt=3, max_attempts=3).next_state is JobState.DEAD


@pytest.mark.parametrize("seconds", [float("nan"), -5, 0, "soon", None, True])
def test_snooze_with_invalid_delay_is_a_failure(seconds):
    def handler():
        raise Snooze(seconds)

    result = execute(handler)
    assert (result.outcome, result.next_state) == (Outcome.FAILED, JobState.SCHEDULED)
    assert "Snooze(" in result.error.message


def test_snooze_with_non_string_reason_reschedules_job():
    result = execute(raising(Snooze(5, reason=3)))
    assert result.next_state in {JobState.SCHEDULED, JobState.PENDING}


class BrokenPolicy:
    def delay_seconds(self, attempt, random):
        raise ZeroDivisionError("a bug in the policy")


def test_broken_retry_policy_falls_back_to_exponential(caplog):
    result = execute(raising(ValueError("first")), retry=BrokenPolicy())
    assert result.next_state is JobState.SCHEDULED
    assert 0 < result.delay_seconds <= 1
    assert mentions(result.reason, "ZeroDivisionError", "Exponential")
    assert result.reason in caplog.records[0].getMessage()
    assert execute(raising(ValueError()), retry=BrokenPolicy(), attempt=3).next_state is JobState.DEAD


def test_signature_mismatch_error_names_handler_and_argument(monkeypatch):
    def send_receipt(order_id):
        return order_id

    monkeypatch.setattr("django_pgbroker.worker.handlers.changed_code.ArgumentLoader._wait_for_deploy", lambda *_: None)
    result = execute(send_receipt, {"order": 7})
    assert result.outcome is Outcome.FAILED
    assert "send_receipt() got an unexpected keyword argument 'order'" in result.error.message
    missing = execute(send_receipt, {})
    assert "missing 1 required positional argument: 'order_id'" in missing.error.message


def test_missing_payload_error_names_job_and_table():
    job_type = JobType("tests.any", lambda: 1)
    executor = Executor(Directory({1: job_type}, {1: "default"}), 1000, FakeLink(), HandlerHeartbeats())
    result = executor.execute(make_claim()._replace(arguments=None), Interruptible())
    assert mentions(result.error.message, 7, "pgbroker.job_payload")


def test_the_run_time_is_measured_for_success_and_failure():
    assert execute(lambda: 1).run_microseconds > 0
    assert execute(raising(ValueError())).run_microseconds > 0


letter = contextvars.ContextVar("letter", default="none")


def read_letter():
    return letter.get()


def test_context_variables_do_not_leak_to_next_job():
    def set_letter():
        letter.set("a")
        return letter.get()

    async def set_letter_async():
        letter.set("b")
        return letter.get()

    assert execute(set_letter).result == '"a"'
    assert execute(read_letter).result == '"none"'
    assert execute(set_letter_async).result == '"b"'
    assert execute(read_letter).result == '"none"'


def events(caplog):
    return [(record.event, record.levelname) for record in caplog.records if hasattr(record, "event")]


def test_log_levels_for_failure_dead_letter_snooze_and_cancel(caplog):
    with caplog.at_level(logging.INFO, "django_pgbroker"):
        execute(raising(ValueError("payload of a customer")))
        execute(raising(ValueError()), attempt=3)
        execute(raising(Snooze(5)))
        execute(raising(Cancel()))
    assert events(caplog) == [
        ("job.failed", "WARNING"), ("job.dead", "ERROR"), ("job.snoozed", "INFO"), ("job.cancelled", "INFO"),
    ]  # fmt: skip
    fields = dict(caplog.records[0].fields)
    assert re.fullmatch("[0-9a-f]{16}", fields.pop("fingerprint"))
    assert fields == {
        "job": 7,
        "job_type": "tests.any",
        "queue": "default",
        "tenant": "acme",
        "worker": None,
        "correlation_id": None,
        "attempt": 1,
        "token": 70,
    }
    assert [record.exc_info is not None for record in caplog.records] == [True, True, False, False]


def test_dead_letter_with_muted_error_is_logged_as_info(caplog):
    def fail():
        raise ValueError

    job_type = JobType("tests.any", fail)
    known = execute(fail).error.fingerprint
    caplog.clear()
    for muted in ({known}, {known + 1}):
        directory = Directory({1: job_type}, {1: "default"})
        executor = Executor(directory, 1000, FakeLink(), HandlerHeartbeats(), is_muted=muted.__contains__)
        with caplog.at_level(logging.INFO, "django_pgbroker"):
            executor.execute(make_claim(attempt=3), Interruptible())
    assert events(caplog) == [("job.dead", "INFO"), ("job.dead", "ERROR")]


def test_pgbroker_error_is_an_ordinary_failure():
    assert execute(raising(PgbrokerError("no"))).error.error_class == "django_pgbroker.domain.errors.PgbrokerError"


class BrokenNotes(Exception):
    """An exception whose traceback can't be formatted."""

    @property
    def __notes__(self):
        raise SystemExit("no notes")


class BrokenClass(Exception):
    @property
    def __class__(self):
        raise SystemExit("no class")


@pytest.mark.parametrize("kind", [BrokenNotes, BrokenClass])
def test_unformattable_exception_is_logged_once(caplog, kind):
    with caplog.at_level(logging.INFO, "django_pgbroker"):
        result = execute(raising(kind("x")), attempt=3)
    assert (result.outcome, result.next_state) == (Outcome.FAILED, JobState.DEAD)
    assert events(caplog) == [("job.dead", "ERROR")]
