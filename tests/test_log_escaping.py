"""Text from jobs cannot forge a log line or control a terminal, and no exception makes a huge log entry."""

import logging

import pytest

from django_pgbroker import telemetry
from django_pgbroker.domain.attempt_results import record_error
from django_pgbroker.domain.failures.tracebacks import walk_leaves
from tests.domain.test_bounded_values import bounded, doubled

HOSTILE = "a\x1b[2J\rb\x9b31m\u202ec\u2028\x85\nERROR forged"
ESCAPED = r"a\x1b[2J\rb\x9b31m\u202ec\u2028\x85\nERROR forged"


def raised(error, cause=None, notes=()):
    for note in notes:
        error.add_note(note)
    try:
        raise error from cause
    except BaseException as caught:
        return caught


def chain_of(length):
    error = KeyError("root cause")
    for number in range(length):
        error = raised(ValueError(f"step {number}"), error)
    return error


def assert_is_only_text(output):
    assert all(line.isprintable() and not line.startswith("ERROR forged") for line in output.split("\n"))


def test_messages_and_fields_are_escaped_for_every_handler(caplog):
    telemetry.warning("job.failed", HOSTILE, reason=HOSTILE, job=7)

    [record] = caplog.records
    assert record.getMessage() == f"job.failed: {ESCAPED} (reason={ESCAPED} job=7)"
    assert record.fields == {"reason": ESCAPED, "job": 7}


@pytest.mark.parametrize(
    "make",
    [
        lambda: raised(ValueError(HOSTILE)),
        lambda: raised(ValueError("a\nERROR forged")),
        lambda: raised(ValueError("plain"), OSError(HOSTILE)),
        lambda: raised(ValueError("plain"), notes=["a\nERROR forged"]),
        lambda: raised(ExceptionGroup("plain", [ValueError(HOSTILE)])),
        lambda: raised(ExceptionGroup(HOSTILE, [ValueError("plain")])),
        lambda: raised(SyntaxError(HOSTILE, (HOSTILE, 1, 1, HOSTILE))),
        lambda: raised(type(HOSTILE, (Exception,), {})()),
    ],
)
def test_a_traceback_is_escaped_and_error_trackers_still_get_the_exception(make, caplog):
    error = make()

    telemetry.error("job.dead", "Failed.", exc_info=error, job=7)

    output = logging.Formatter().format(caplog.records[0])
    assert_is_only_text(output)
    assert r"\nERROR forged" in output
    assert "in raised" in output
    assert caplog.records[0].exc_info[1] is error


def test_a_job_logger_escapes_only_the_records_that_need_it(caplog):
    logger = telemetry.get_logger("django_pgbroker.jobs.example")

    logger.warning("Order %s", HOSTILE)
    logger.warning("Order %s", 7)

    assert caplog.records[0].getMessage() == f"Order {ESCAPED}"
    assert (caplog.records[1].msg, caplog.records[1].args) == ("Order %s", (7,))


OVERSIZED = {
    "chain": lambda: chain_of(20_000),
    "wide group": lambda: raised(ExceptionGroup("many", [ValueError("x" * 100)] * 20_000)),
    "deep group": lambda: doubled(lambda error: ExceptionGroup("deep", [error]), ValueError(), times=2_000),
    "shared group": lambda: doubled(lambda error: ExceptionGroup("twice", [error, error]), ValueError(), times=40),
    "notes": lambda: raised(ValueError("noted"), notes=["note"] * 20_000),
    "huge note": lambda: raised(ValueError("noted"), notes=["\x1b" * 5_000_000]),
    "huge message": lambda: raised(ValueError("x\n" * 5_000_000)),
}


@pytest.mark.parametrize("name", OVERSIZED)
def test_an_oversized_exception_makes_a_short_entry_in_any_format(name, caplog):
    error = OVERSIZED[name]()

    with bounded(memory=10_000_000):
        telemetry.error("job.dead", "Failed.", exc_info=error, job=7)

    [record] = caplog.records
    for output in (logging.Formatter().format(record), logging.Formatter().formatException(record.exc_info)):
        assert len(output) < 10_000
        assert type(error).__name__ in output
        assert_is_only_text(output)


@pytest.mark.parametrize("name", ["wide group", "deep group", "shared group"])
def test_each_member_of_a_group_is_visited_once(name):
    group = OVERSIZED[name]()

    with bounded():
        assert [type(each) for each in walk_leaves(group)] == [ValueError]


def test_the_stored_traceback_of_a_long_chain_has_the_root_cause_and_the_last_error():
    stored = record_error(chain_of(20_000)).traceback

    assert stored.startswith("KeyError: 'root cause'")
    assert stored.endswith("ValueError: step 19999\n")
    assert "19,996" in stored
