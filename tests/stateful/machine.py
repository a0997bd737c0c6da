"""The Hypothesis rules for the core job lifecycle. After every step, the tables must equal the model."""

from collections.abc import Callable
from typing import Any, NamedTuple

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from django_pgbroker.domain.action_report import ActionReport
from django_pgbroker.domain.attempt_results import (
    LOST_BEFORE_START,
    LOST_WITH_OTHERS,
    WORKER_LOST,
    Cancel,
    Retry,
    Snooze,
    decide_after_error,
    decide_after_return,
    interrupt,
    record_without_exception,
    release,
)
from django_pgbroker.domain.failures.backoff import Constant
from django_pgbroker.domain.job_spec import JobSpec
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.validation import TimeSpec
from django_pgbroker.operations.actions import jobs
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.leases import find_claims_of_worker, reclaim_jobs, renew_leases
from django_pgbroker.store.queues import pause_queue, resume_queue
from django_pgbroker.store.waiting_jobs import NO_LOWER_BOUND, expire_jobs, promote_jobs
from django_pgbroker.store.waking import check_queues
from django_pgbroker.worker.cycle import PollResult, run_cycle
from django_pgbroker.worker.fetching.poller import QueuePoller
from django_pgbroker.worker.fetching.shortcuts import Shortcut
from tests.factories import insert_job
from tests.limit_enforcement.claimers import keys_of
from tests.stateful.database import JOB_TYPES, LEASE_SECONDS, NOON, QUEUES, WORKERS, HistoryDatabase, Snapshot
from tests.stateful.model import SECOND, Model

#: The possible handler outcomes, as functions of the claim.
OUTCOMES: dict[str, Callable[[ClaimedJob], AttemptResult]] = {
    "completes": lambda claim: decide_after_return(claim, None, 5, 1000),
    "returns a value": lambda claim: decide_after_return(claim, claim.id, 5, 1000),
    "fails": lambda claim: decide_after_error(claim, ValueError("no"), 5, Constant(20, jitter=0)),
    "fails and may go on at once": lambda claim: decide_after_error(claim, ValueError("no"), 5, Constant(0)),
    "asks for a retry": lambda claim: decide_after_error(claim, Retry(40, "later"), 5, Constant(0)),
    "snoozes": lambda claim: decide_after_error(claim, Snooze(15, "tired"), 5, Constant(0)),
    "cancels": lambda claim: decide_after_error(claim, Cancel("pointless"), 5, Constant(0)),
    "is released": release,
    "is interrupted": lambda claim: interrupt(claim, "the worker had to stop"),
}


class EnqueueRequest(NamedTuple):
    """A number of identical jobs that a producer enqueues one at a time."""

    count: int
    queue: str
    job_type: str
    priority: int
    delay: int
    expires: int | None
    max_attempts: int


#: Operator actions: a function that takes job IDs and a queue, and the value to pass to the model.
OPERATOR_ACTIONS: dict[str, tuple[Callable[[list[int], str], ActionReport], int]] = {
    "cancel": (lambda ids, _: jobs.cancel_jobs(ids, actor="alice"), 0),
    "run now": (lambda ids, _: jobs.run_jobs_now(ids, actor="alice"), 0),
    "retry": (lambda ids, _: jobs.retry_jobs(ids, actor="alice"), 0),
    "redrive": (lambda ids, _: jobs.redrive_jobs(ids, actor="alice"), 0),
    "redrive with its attempts": (lambda ids, _: jobs.redrive_jobs(ids, keep_attempts=True, actor="alice"), 0),
    "discard": (lambda ids, _: jobs.discard_jobs(ids, actor="alice"), 0),
    "postpone": (lambda ids, _: jobs.postpone_jobs(ids, delay=30, actor="alice"), 30),
    "set priority": (lambda ids, _: jobs.set_job_priorities(ids, 7, actor="alice"), 7),
    "move": (lambda ids, queue: jobs.move_jobs(ids, queue, actor="alice"), 0),
}

queues = st.sampled_from(list(QUEUES))
workers = st.integers(0, WORKERS - 1)
batches = st.integers(1, 6)

#: Enqueue requests. Times are in seconds.
orders = st.builds(
    EnqueueRequest,
    count=st.integers(1, 3),
    queue=queues,
    job_type=st.sampled_from(JOB_TYPES),
    priority=st.sampled_from([0, 0, 1, -2, 100]),
    delay=st.sampled_from([0, 0, 0, 10, 100]),
    expires=st.sampled_from([None, None, 5, 60]),
    max_attempts=st.integers(1, 3),
)

#: The claims to finish, counted from the worker's newest, and their outcomes.
endings = st.lists(st.tuples(st.integers(0, 12), st.sampled_from(list(OUTCOMES))), min_size=1, max_size=6)

#: A worker's polls: the queue, the batch size, how many jobs start and whether to promote first.
looks = st.lists(
    st.tuples(queues, batches, batches, st.booleans()), min_size=1, max_size=2, unique_by=lambda poll: poll[0]
)
known_types = st.sampled_from([JOB_TYPES, JOB_TYPES, JOB_TYPES[:1]])

type Outcomes = list[tuple[int, str]]
type Polls = list[tuple[str, int, int, bool]]

#: A reclaimed job is delayed with full jitter. This is the upper bound for its first attempts.
_MAX_BACKOFF = 256 * SECOND


class Histories(RuleBasedStateMachine):
    """One history.

    Args:
        broker: The database to run against. Its jobs are deleted first.
    """

    #: The total number of steps in this process.
    steps = 0

    def __init__(self, broker: HistoryDatabase) -> None:
        super().__init__()
        self.broker = broker
        broker.empty()
        ageing = {broker.queues[name]: seconds for name, seconds in QUEUES.items()}
        self.model = Model(ageing, round(LEASE_SECONDS * SECOND), NOON)
        broker.set_clock(NOON)
        #: Each worker's claims, including ones that it has lost without knowing or has already released.
        self.claims: list[list[ClaimedJob]] = [[] for _ in range(WORKERS)]
        self.last_token = 0
        self.caller = CallerGateway("default")

    # ------------------------------------------------------------------------------------------------ producers

    @initialize(orders=st.lists(orders, min_size=4, max_size=12))
    def begin(self, orders: list[EnqueueRequest]) -> None:
        for order in orders:
            self.enqueue(order)

    @rule(order=orders)
    def enqueue(self, order: EnqueueRequest) -> None:
        count, queue, job_type, priority, delay, expires, max_attempts = order
        spec = JobSpec(
            queue, job_type, "default", 1, priority, max_attempts, 60, TimeSpec(seconds=delay or None),
            TimeSpec(seconds=expires), TimeSpec(), None, None,
        )  # fmt: skip
        for _ in range(count):
            job_id = insert_job(self.caller, spec, "{}")
            assert job_id is not None
            self.model.enqueue(
                job_id,
                queue=self.broker.queues[queue],
                job_type=self.broker.job_types[job_type],
                priority=priority,
                delay=delay * SECOND,
                expires=None if expires is None else expires * SECOND,
                max_attempts=max_attempts,
            )

    # ------------------------------------------------------------------------------------------------ workers

    @rule(worker=workers, endings=endings, looks=looks, types=known_types)
    def turn(self, worker: int, endings: Outcomes, looks: Polls, types: tuple[str, ...]) -> None:
        """Acknowledge and claim in one transaction, as a worker does. Some claims may be lost or finished."""
        self._run_cycle(worker, endings, looks, types)

    @rule(worker=workers, looks=looks, types=known_types)
    def claim(self, worker: int, looks: Polls, types: tuple[str, ...]) -> None:
        self._run_cycle(worker, [], looks, types)

    @rule(worker=workers, endings=endings)
    def finish(self, worker: int, endings: Outcomes) -> None:
        self._run_cycle(worker, endings, [], JOB_TYPES)

    @rule(worker=workers, endings=endings, queue=st.sampled_from(list(QUEUES)), shortcut=st.sampled_from(Shortcut))
    def take_shortcut(self, worker: int, endings: Outcomes, queue: str, shortcut: Shortcut) -> None:
        """A shortcut is safe in any state: it claims nothing, or jobs that a general poll could have claimed."""
        self._run_cycle(worker, endings, [(queue, 5, 5, False)], JOB_TYPES, shortcut=shortcut, admits=False)

    @rule(worker=workers, queue=st.sampled_from(list(QUEUES)), types=known_types)
    def check_and_claim(self, worker: int, queue: str, types: tuple[str, ...]) -> None:
        """A check misses no job that a claim then finds."""
        check, before = self._check_queue(worker, queue, types), len(self.claims[worker])
        self._run_cycle(worker, [], [(queue, 5, 5, True)], types)
        assert len(self.claims[worker]) - before <= check.pending + check.due or check.token_seconds is not None

    def _check_queue(self, worker: int, queue: str, types: tuple[str, ...]):
        type_ids = array_of_integers(self.broker.job_types[name] for name in types)
        wanted = self.broker.queues[queue], type_ids, array_of_integers([1] * len(types))
        return check_queues(self.broker.sessions[worker].gateway, [wanted])[0]

    def _run_cycle(self, worker: int, outcomes: Outcomes, polls: Polls, types: tuple[str, ...], **changes) -> None:
        session = self.broker.sessions[worker]
        known = [self.broker.job_types[name] for name in types]
        job_type_ids = "{" + ",".join(map(str, known)) + "}"
        results = self._choose_results(worker, outcomes)
        asked = [
            self._make_poller(name, job_type_ids)
            .poll(batch, 1.0, begin)
            ._replace(promote_lower_bound=NO_LOWER_BOUND if promotes else None, **changes)
            for name, batch, begin, promotes in polls
        ]

        tokens = {result.lease_token for result in results}
        freed_keys = keys_of(claim for claim in self.claims[worker] if claim.lease_token in tokens)

        report = run_cycle(session, results, asked, freed_keys=freed_keys)

        stale = {result.job_id for result in sorted(results) if not self.model.acknowledge(result)}
        assert report.acknowledged == (frozenset(), stale)
        for found in report.found:
            queue_id = found.poll.poller.queue_id
            if found.promotion is not None:
                self._compare_promotion(found.promotion, self.model.promote(queue_id, found.poll.batch))
            if found.claims or not found.poll.shortcut:
                self._check_claims(found, known)
            self._record_claims(worker, found.claims)

    def _make_poller(self, queue: str, job_type_ids: str) -> QueuePoller:
        return QueuePoller(queue, 1, self.broker.queues[queue], 1, 1, job_type_ids=job_type_ids)

    def _check_claims(self, found: PollResult, known: list[int]) -> None:
        expected = self.model.claimable(found.poll.poller.queue_id, known, found.poll.batch, found.poll.begin)
        assert [claim.id for claim in found.claims if claim.has_begun] == expected.begun
        assert [claim.id for claim in found.claims if not claim.has_begun] == expected.waiting
        assert {claim.left_behind for claim in found.claims} <= {expected.left_behind}

    def _choose_results(self, worker: int, outcomes: Outcomes) -> list[AttemptResult]:
        claims = self.claims[worker]
        chosen = {-1 - number % len(claims): outcome_name for number, outcome_name in outcomes} if claims else {}
        results = [OUTCOMES[outcome_name](claims[position]) for position, outcome_name in chosen.items()]
        # Keep one result per job, because a worker holds only one claim on it.
        return list({result.job_id: result for result in results}.values())

    def _record_claims(self, worker: int, claims: list[ClaimedJob]) -> None:
        tokens = sorted(claim.lease_token for claim in claims)
        assert not tokens or tokens[0] > self.last_token, "fencing tokens only grow"
        assert len(set(tokens)) == len(tokens)
        self.last_token = max([self.last_token, *tokens])
        for claim in claims:
            worker_id = self.broker.sessions[worker].worker_id
            self.model.claim(claim.id, claim.lease_token, worker_id, has_begun=claim.has_begun)
            assert claim.attempt == self.model.live[claim.id].row.attempt
        self.claims[worker] += claims

    @rule(worker=workers, waiting=st.integers(0, 3))
    def renew(self, worker: int, waiting: int) -> None:
        """Renew all of a worker's leases, including lost ones. The last ``waiting`` jobs haven't started."""
        newest = {claim.id: claim for claim in self.claims[worker]}
        if newest:
            begun = sorted(newest)[: len(newest) - waiting]
            report = renew_leases(self.broker.gateway, list(newest.values()), begun, LEASE_SECONDS)
            stale = self.model.renew([(claim.id, claim.lease_token) for claim in newest.values()], begun)
            assert report == (frozenset(), stale, frozenset())

    @rule(worker=workers)
    def die(self, worker: int) -> None:
        """Kill the worker, so that only the database knows about its claims."""
        self.claims[worker].clear()

    @rule(worker=workers)
    def die_and_be_missed(self, worker: int) -> None:
        self.die(worker)
        self.pass_time(LEASE_SECONDS + 1)
        self._reclaim(1000)

    @rule(worker=workers)
    def look_up_what_a_worker_holds(self, worker: int) -> None:
        worker_id = self.broker.sessions[worker].worker_id
        assert find_claims_of_worker(self.broker.gateway, worker_id) == self.model.held_by(worker_id)

    # ------------------------------------------------------------------------------------------------ maintenance

    @rule(seconds=st.sampled_from([1, 5, 10, 20, 31, 50, 100, 86_400 * 40]))
    def pass_time(self, seconds: float) -> None:
        self.model.now += round(seconds * SECOND)
        self.broker.set_clock(self.model.now)

    @rule(duty=st.sampled_from(["reclaim", "expire", "promote"]), queue=queues, batch=st.sampled_from([1, 3, 1000]))
    def sweep(self, duty: str, queue: str, batch: int) -> None:
        if duty == "reclaim":
            self._reclaim(batch)
        elif duty == "expire":
            assert set(expire_jobs(self.broker.gateway, batch)) == self.model.expire(batch)
        else:
            queue_id = self.broker.queues[queue]
            promotion = promote_jobs(self.broker.gateway, queue_id, batch)
            self._compare_promotion(promotion, self.model.promote(queue_id, batch))

    def _reclaim(self, batch: int) -> None:
        expired = self.model.expired_leases(batch)
        reclaimed = reclaim_jobs(self.broker.gateway, batch)
        assert [job.id for job in reclaimed] == [row.id for row in expired]
        shared = [row for row in expired if self.model.is_shared(row)]
        self.model.reclaimed_at |= {row.worker: self.model.now for row in shared}
        for row, job in zip(expired, reclaimed, strict=True):
            assert row.token is not None
            is_spared = row.has_begun and row in shared
            is_charged = row.has_begun and not is_spared
            is_spent = is_charged and row.attempt >= row.max_attempts
            delay = 0 if is_spent or is_spared else self.broker.read_start(row.id) - self.model.now
            assert 0 <= delay <= (_MAX_BACKOFF if is_charged else 0)
            expected = JobState.DEAD if is_spent else JobState.SCHEDULED if is_charged else JobState.PENDING
            assert job.next_state is expected
            reason = "worker lost" if is_charged else LOST_WITH_OTHERS if is_spared else LOST_BEFORE_START
            error = record_without_exception(WORKER_LOST, "of any type", reason) if is_charged else None
            lost = AttemptResult(row.id, row.token, Outcome.LOST, expected, delay / SECOND, error=error, reason=reason)
            assert self.model.acknowledge(lost, is_reclaim=True, is_spared=is_spared)

    def _compare_promotion(self, promotion: Any, expected: tuple[int, int | None]) -> None:
        moved, due_in = expected
        assert promotion.moved == moved
        seconds = promotion.next_due_seconds
        assert (seconds is None) == (due_in is None)
        assert due_in is None or abs(seconds * SECOND - due_in) < 2

    # ------------------------------------------------------------------------------------------------ operators

    @rule(queue=queues, pauses=st.sampled_from([True, False, False]))
    def pause_or_resume(self, queue: str, pauses: bool) -> None:
        queue_id = self.broker.queues[queue]
        was_paused = queue_id in self.model.paused
        change = pause_queue if pauses else resume_queue
        assert change(self.caller, queue, "alice", "test", None) == (pauses is not was_paused)
        (self.model.paused.add if pauses else self.model.paused.discard)(queue_id)

    @rule(
        verb=st.sampled_from(list(OPERATOR_ACTIONS)),
        numbers=st.lists(st.integers(0, 40), min_size=1, max_size=4),
        queue=queues,
    )
    def operate(self, verb: str, numbers: list[int], queue: str) -> None:
        """Apply an action to some jobs. Running jobs are excluded, because cancelling them involves their worker."""
        running = {job_id for job_id, job in self.model.live.items() if job.row.state == JobState.RUNNING}
        known = sorted((self.model.live.keys() | self.model.archive.keys()) - running)
        if not known:
            return
        self._operate(verb, sorted({known[-1 - number % len(known)] for number in numbers}), queue)

    def _operate(self, action: str, chosen: list[int], queue: str) -> None:
        call, value = OPERATOR_ACTIONS[action]
        if action == "move":
            value = self.broker.queues[queue]
        report = call(chosen, queue)
        assert set(report.ids) == self._operate_on_model(action, chosen, value)
        assert report.changed + report.refused == len(chosen)

    def _operate_on_model(self, action: str, ids: list[int], value: int) -> set[int]:
        return self.model.operate(action, ids, value)

    # ------------------------------------------------------------------------------------------------ after each step

    def _read(self) -> Snapshot:
        return self.broker.read()

    @invariant()
    def the_tables_equal_the_model(self) -> None:
        Histories.steps += 1
        found = self._read()
        assert found.live == self.model.live_rows()
        assert found.archived == self.model.archived_rows()
        assert found.executions == self.model.execution_rows()
        assert found.payloads == sorted(self.model.live)
        outcomes = [execution.outcome for execution in self.model.executions]
        assert found.counted == {outcome: outcomes.count(outcome) for outcome in set(outcomes)}
