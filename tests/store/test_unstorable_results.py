"""Test that a result PostgreSQL can't store doesn't affect the rest of its batch or the connection."""

import logging

import psycopg
import pytest

from django_pgbroker.domain.attempt_results import decide_after_error, decide_after_return
from django_pgbroker.domain.failures.backoff import Constant
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.worker.cycle import acknowledge_separately, run_cycle
from django_pgbroker.worker.fetching.poller import QueuePoller
from tests.store.jobs import ERROR, completed, result

POISONS = {
    "a NUL inside JSON": {"result": r'"\u0000"'},
    "a lone surrogate inside JSON": {"result": r'"\ud800"'},
    "a number beyond numeric": {"result": "1e400000"},
    "no JSON at all": {"result": "{"},
    "a NUL in the reason": {"reason": "\x00"},
    "a NUL in the message of an error": {"error": ERROR._replace(message="\x00")},
    "a fingerprint beyond 64 bits": {"error": ERROR._replace(fingerprint=2**63)},
}


@pytest.fixture
def poller(session, job_rows):
    return QueuePoller("default", 1, job_rows.queue, 0.05, 5.0, job_type_ids=f"{{{job_rows.job_type}}}")


@pytest.mark.parametrize("poison", POISONS)
def test_batch_with_unstorable_result_rolls_back_and_connection_survives(session, job_rows, poller, poison):
    """The connection's prepared statements must still work in pipeline mode."""
    job_rows.fill(40)
    for _ in range(6):  # enough cycles to prepare the statements and cache their plans
        claims = run_cycle(session, [], [poller.poll(5, 0.0)]).found[0].claims
        run_cycle(session, [completed(claim) for claim in claims], [])
    claims = run_cycle(session, [], [poller.poll(5, 0.0)]).found[0].claims
    results = [completed(claim) for claim in claims]
    results[2] = results[2]._replace(**POISONS[poison])
    before = job_rows.snapshot()

    with pytest.raises(psycopg.DataError):
        run_cycle(session, results, [poller.poll(5, 0.0)])
    assert job_rows.snapshot() == before

    for _ in range(3):
        report = run_cycle(session, [], [poller.poll(1, 0.0)])
        [claim] = report.found[0].claims
        assert not any(run_cycle(session, [completed(claim)], []).acknowledged)


@pytest.mark.parametrize("poison", POISONS)
def test_acknowledge_separately_drops_details_of_only_the_bad_result(session, job_rows, poison, caplog):
    job_rows.fill(7)
    claims = job_rows.claim(session.gateway, 7)
    results = [completed(claim, result='"fine"') for claim in claims]
    results[4] = results[4]._replace(**POISONS[poison])

    with caplog.at_level(logging.ERROR, "django_pgbroker"):
        report = acknowledge_separately(session, results)

    assert not any(report.acknowledged)
    archived = [job_rows.archived(claim.id) for claim in claims]
    assert [row["state"] for row in archived] == [JobState.COMPLETED] * 7
    unstorable = archived.pop(4)
    assert [row["result"] for row in archived] == ["fine"] * 6
    assert (unstorable["result"], unstorable["error_message"]) == (None, None)
    assert unstorable["reason"]
    assert [(record.event, record.fields["job"]) for record in caplog.records] == [("outcome.not_stored", claims[4].id)]
    assert job_rows.rows.one("select sum(jobs) from pgbroker.stat_minute") == 7


def test_failure_with_unstorable_error_is_still_recorded_as_failure(session, job_rows):
    claim = job_rows.claim_one(session.gateway)
    poisoned = result(claim, Outcome.FAILED, JobState.SCHEDULED, error=ERROR._replace(traceback="\x00"))
    acknowledge_separately(session, [poisoned])
    assert job_rows.rows.state_of(claim.id) is JobState.SCHEDULED
    assert [row["outcome"] for row in job_rows.executions(claim.id)] == [Outcome.FAILED]


class Hostile(Exception):
    """An exception whose ``str()`` returns the given text or raises the given exception."""

    def __init__(self, text: object) -> None:
        super().__init__()
        self.text = text

    def __str__(self) -> str:
        if isinstance(self.text, Exception):
            raise self.text
        return str(self.text)


@pytest.mark.parametrize(
    "error",
    [
        Hostile("\x00"),
        Hostile("\ud800 alone"),
        Hostile('"}\\{",NULL'),
        Hostile("x" * 10_000_000),
        Hostile(ValueError("no text for you")),
        type("Čžš", (Exception,), {"__module__": "\x00\ud800"})("named by an enemy"),
        BaseExceptionGroup("several", [ValueError("\x00"), KeyboardInterrupt("\udfff")]),
    ],
    ids=["NUL", "surrogate", "quotes", "long", "raises", "class name", "group"],
)
def test_any_exception_produces_storable_result(gateway, job_rows, error):
    claim = job_rows.claim_one(gateway)
    judged = decide_after_error(claim, error, 10, Constant(60))
    assert not any(acknowledge_jobs(gateway, [judged]))
    assert job_rows.rows.state_of(claim.id) is JobState.SCHEDULED
    [row] = job_rows.executions(claim.id)
    assert row["error_class"]
    assert len(row["error_message"]) <= 2_000


def test_a_result_that_cannot_be_stored_leaves_the_job_completed_without_it(gateway, job_rows):
    values = ["\x00", "\ud800", float("nan"), 10**5_000, iter([]), object(), {"a": "x" * 2**24}]
    job_rows.fill(len(values))
    claims = job_rows.claim(gateway, len(values))
    results = [decide_after_return(claim, value, 10, 65_536) for claim, value in zip(claims, values, strict=True)]
    assert not any(acknowledge_jobs(gateway, results))
    for claim in claims:
        row = job_rows.archived(claim.id)
        assert (row["state"], row["result"]) == (JobState.COMPLETED, None)
        assert row["reason"]
