"""Test the ``statement_timeout`` and ``lock_timeout`` options of a job type."""

import asyncio

import pytest
from django.db import DatabaseError, connection, connections, transaction
from django.db.backends.signals import connection_created

from django_pgbroker import ConfigurationError, JobState, job
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import ArchivedJob, Execution
from tests.messages import mentioning, mentions

NAMES = ("statement_timeout", "lock_timeout")


def read_limits():
    with connection.cursor() as cursor:
        cursor.execute("select current_setting('statement_timeout'), current_setting('lock_timeout')")
        return list(cursor.fetchone())


def sleep(seconds):
    with connection.cursor() as cursor:
        cursor.execute("select pg_sleep(%s)", [seconds])


@pytest.fixture
def run_in_turn(run_until_empty):
    """Return a function that runs one job of each type, in order, in a single slot."""

    def run_in_turn(*job_types):
        handles = [each.enqueue() for each in job_types]
        run_until_empty(concurrency=1)
        return handles

    return run_in_turn


def outcome_of(handle):
    return Outcome(Execution.objects.get(job_id=handle.id).outcome)


def test_limits_apply_during_handler_and_are_restored(declare, run_in_turn):
    before = declare(name="tests.before")(read_limits)
    limited = declare(name="tests.limited", statement_timeout=7, lock_timeout=0.25)(read_limits)
    after = declare(name="tests.after")(read_limits)

    first, second, third = run_in_turn(before, limited, after)

    assert second.result() == ["7s", "250ms"]
    assert third.result() == first.result() != second.result()


def test_limits_apply_to_connection_opened_by_handler(declare, run_in_turn):
    @declare(statement_timeout=7)
    def reopens():
        connection.close()
        return read_limits()[0]

    assert run_in_turn(reopens)[0].result() == "7s"


def test_previous_session_value_is_restored(declare, run_in_turn):
    def sets(connection, **_):
        connection.cursor().execute("set statement_timeout = '9s'")

    limited = declare(name="tests.limited", statement_timeout=7)(read_limits)
    plain = declare(name="tests.plain")(read_limits)
    connection_created.connect(sets)
    assert [each.result()[0] for each in run_in_turn(plain, limited, plain)] == ["9s", "7s", "9s"]


def test_statement_timeout_is_recorded_as_timed_out(declare, run_in_turn):
    @declare(statement_timeout=0.1, max_attempts=1)
    def slow():
        sleep(10)

    [handle] = run_in_turn(slow)
    assert outcome_of(handle) is Outcome.TIMED_OUT
    assert handle.status() is JobState.DEAD
    assert mentions(ArchivedJob.objects.get().reason, "statement_timeout")


def test_lock_timeout_is_recorded_as_timed_out(declare, run_in_turn, other_gateway):
    @declare(lock_timeout=0.1, max_attempts=1)
    def waits():
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute("lock table pgbroker.audit_entry in access exclusive mode")

    with other_gateway.transaction():
        other_gateway.connection.execute("lock table pgbroker.audit_entry in access exclusive mode")
        [handle] = run_in_turn(waits)
    assert outcome_of(handle) is Outcome.TIMED_OUT
    assert mentions(ArchivedJob.objects.get().reason, "lock_timeout")


def test_handler_can_catch_statement_timeout(declare, run_in_turn):
    @declare(statement_timeout=0.1)
    def catches():
        try:
            sleep(10)
        except DatabaseError:
            return "caught"

    assert run_in_turn(catches)[0].result() == "caught"


def test_a_cancelled_statement_without_a_limit_is_a_failure(declare, run_in_turn):
    @declare(max_attempts=1)
    def ends_itself():
        with connection.cursor() as cursor:
            cursor.execute("set local statement_timeout = 0")
            cursor.execute("set statement_timeout = '50ms'; select pg_sleep(10)")

    assert outcome_of(run_in_turn(ends_itself)[0]) is Outcome.FAILED


def test_limits_are_reset_after_transaction_is_left_open(declare, run_in_turn):
    def leaves_open():
        with connection.cursor() as cursor:
            cursor.execute("begin")

    limited = declare(name="tests.leaves", statement_timeout=7, max_attempts=1)(leaves_open)
    plain = declare(name="tests.plain")(read_limits)
    first, second = run_in_turn(plain, limited), run_in_turn(plain)
    assert second[0].result() == first[0].result()


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("value", [0, -1, 0.0001, 2_592_001, "5s", True, float("nan")])
def test_invalid_limit_is_rejected_on_declaration(name, value):
    with pytest.raises(ConfigurationError, match=f"tests.bad.*{name}"):
        job("tests.bad", **{name: value})(read_limits)


@pytest.mark.parametrize("name", NAMES)
def test_limits_are_rejected_for_event_loop_handlers(name):
    async def handler():
        """An async handler, which shares connections with other jobs."""

    with pytest.raises(ConfigurationError, match=mentioning("tests.bad", name)):
        job("tests.bad", **{name: 5})(handler)


def test_limits_apply_to_connection_opened_in_another_thread(declare, run_in_turn):
    limits, wrappers = [], []

    def ask():
        limits.append(read_limits())
        wrappers.append(connections["default"])

    @declare(statement_timeout=7, executor="thread")
    async def asks_elsewhere():
        await asyncio.to_thread(ask)

    [handle] = run_in_turn(asks_elsewhere)
    [wrapper] = wrappers
    wrapper.inc_thread_sharing()
    wrapper.close()

    assert handle.status() is JobState.COMPLETED
    assert limits[0][0] == "7s"
