"""A state machine for limits, sequences, unique keys and fair queues.

The model doesn't represent parking. A parked job must equal a pending one, so parking can't use an attempt or change
the claim order. Claims aren't predicted: each one must be allowed, and once the workers and maintenance are idle, no
job that fits within the limits may be left.
"""

import sys
from collections.abc import Iterator
from typing import NamedTuple

from hypothesis import strategies as st
from hypothesis.stateful import initialize, rule

from django_pgbroker import Concurrency, RateLimit, Unique
from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance.limits import LimitKeyPruner, LimitSweeper
from django_pgbroker.operations.job_types import Producer
from django_pgbroker.operations.limits.actions import reset_limit, set_limit
from django_pgbroker.registry import registry
from django_pgbroker.runtime.declarations import sync_limits
from django_pgbroker.worker.cycle import PollResult
from django_pgbroker.worker.fetching.poller import QueuePoller
from tests.stateful.database import JOB_TYPES, QUEUES, HistoryDatabase, Snapshot
from tests.stateful.machine import EnqueueRequest, Histories, Outcomes, Polls, orders, queues
from tests.stateful.model import SECOND, LiveRow

PACK, SEND = JOB_TYPES
SYNC = "shop.sync"
PER_ACCOUNT = "shop.pack:{account}"
TENANTS = ("default", "acme")

_SHARED = Concurrency(3, name="warehouse")
_RATE = RateLimit(2, per=10, burst=2)

#: The options of each job type.
DECLARED = {
    PACK: {"concurrency": [Concurrency(2, key="{account}"), _SHARED]},
    SEND: {"concurrency": _SHARED, "sequence_key": "{account}"},
    SYNC: {"unique": Unique(key="{account}"), "rate_limit": _RATE},
}

_DECLARED_MAXIMUMS = {PER_ACCOUNT: 2, "warehouse": 3}
_LIMIT_NAMES = ["queue:slow", "tenant:*", "tenant:acme", SEND, *_DECLARED_MAXIMUMS]
_REDRIVES = ("retry", "redrive", "redrive with its attempts")

_MAX_ROUNDS = 200
_EMPTY = ("job_limit", "limit_job_type", "limit_key", "job_key")


class Subject(NamedTuple):
    """The values that a job's keys are built from."""

    job_type: str
    tenant: str
    account: int


limit_names = st.sampled_from(_LIMIT_NAMES)
subjects = st.builds(Subject, st.sampled_from(list(DECLARED)), st.sampled_from(TENANTS), st.integers(1, 2))


class LimitHistories(Histories):
    """One history. The job types in ``DECLARED`` must be registered."""

    def __init__(self, broker: HistoryDatabase) -> None:
        super().__init__(broker)
        for table in _EMPTY:
            broker.rows.run(f"delete from pgbroker.{table}")
        # A key's ID is a hash of its limit's ID, and decides on which of several full keys a job is parked.
        broker.rows.run("select setval(pg_get_serial_sequence('pgbroker.job_limit', 'id'), 1)")
        sync_limits("default")
        self.maximums = dict(_DECLARED_MAXIMUMS)
        self.subjects: dict[int, Subject] = {}
        self.rate_limited_starts: list[int] = []
        self.parked: set[int] = set()
        self.fair_queue: str | None = None

    # ------------------------------------------------------------------------------------------------ producers

    @initialize(
        orders=st.lists(st.tuples(orders, subjects), min_size=6, max_size=14),
        fair=st.none() | queues,
        limits=st.dictionaries(limit_names, st.integers(1, 3), min_size=1),
    )
    def begin(self, orders: list[tuple[EnqueueRequest, Subject]], fair: str | None, limits: dict[str, int]) -> None:
        self.fair_queue = fair
        self.broker.rows.run("update pgbroker.queue set is_fair = (name = %s) is true", fair)
        for order, subject in orders:
            self.enqueue(order, subject)
        self.claim(1, [(queue, 1, 1, False) for queue in QUEUES], JOB_TYPES)
        for name, maximum in limits.items():
            self.change_limit(name, maximum)

    @rule(order=orders, subject=subjects)
    def enqueue(self, order: EnqueueRequest, subject: Subject) -> None:
        producer = Producer(registry.get(subject.job_type)).using(
            queue=order.queue, priority=order.priority, delay=order.delay or None, max_attempts=order.max_attempts,
            expires=None if order.delay else order.expires, tenant=subject.tenant,
        )  # fmt: skip
        for handle in producer.enqueue_many([{"account": subject.account}] * order.count):
            holder = self._find_holder(subject)
            assert handle.is_duplicate == (holder is not None)
            if handle.is_duplicate:
                assert handle.id == holder
                self._extend_expiry(handle.id, None if order.delay else order.expires)
                continue
            self.subjects[handle.id] = subject
            self.model.enqueue(
                handle.id,
                queue=self.broker.queues[order.queue],
                job_type=self.broker.job_types[subject.job_type],
                priority=order.priority,
                delay=order.delay * SECOND,
                expires=None if order.delay or order.expires is None else order.expires * SECOND,
                max_attempts=order.max_attempts,
            )

    def _extend_expiry(self, job_id: int, seconds: int | None) -> None:
        job = self.model.live[job_id]
        if job.row.state != JobState.RUNNING and job.row.expires_at is not None:
            job.change(expires_at=seconds and max(job.row.expires_at, self.model.now + seconds * SECOND))

    def _find_holder(self, subject: Subject) -> int | None:
        """Return the job that holds the unique key of ``subject``. A job that can no longer start holds none."""
        holders = [
            row.id
            for row in self._rows_of(subject)
            if subject.job_type == SYNC and (row.state == JobState.RUNNING or not self._is_overdue(row))
        ]
        assert len(holders) <= 1, "one live job per unique key"
        return min(holders, default=None)

    # ------------------------------------------------------------------------------------------------ workers

    def _run_cycle(self, worker: int, outcomes: Outcomes, polls: Polls, types: tuple[str, ...], **changes) -> None:
        super()._run_cycle(worker, outcomes, polls, (*types, SYNC), **changes)

    def _check_queue(self, worker: int, queue: str, types: tuple[str, ...]):
        return super()._check_queue(worker, queue, (*types, SYNC))

    def _make_poller(self, queue: str, job_type_ids: str) -> QueuePoller:
        is_fair = queue == self.fair_queue
        poller = QueuePoller(queue, 1, self.broker.queues[queue], 1, 1, job_type_ids=job_type_ids, is_fair=is_fair)
        poller.limits.expect_limited_jobs(1.0)
        return poller

    def _check_claims(self, found: PollResult, known: list[int]) -> None:
        assert len(found.claims) <= found.poll.batch
        assert sum(claim.has_begun for claim in found.claims) <= found.poll.begin
        running = self._running()
        for claim in found.claims:
            row = self.model.live[claim.id].row
            assert self._is_due(row)
            assert (row.queue, row.job_type in known) == (found.poll.poller.queue_id, True)
            assert self._find_blockers(row, running) == []
            running.append(row)
            if self.subjects[claim.id].job_type == SYNC:
                assert claim.has_begun or row.suspicion, "a rate-limited job is not prefetched"
                self.rate_limited_starts.append(self.model.now)
                assert self._count_recent_starts() <= _RATE.limit + _RATE.burst - 1

    def _find_blockers(self, row: LiveRow, running: list[LiveRow]) -> list[object]:
        """Return the full concurrency keys of a job, and the jobs that its sequence waits for."""
        blockers: list[object] = [
            key
            for key in self._keys_of(row)
            if sum(key in self._keys_of(other) for other in running) >= self.maximums[key[0]]
        ]
        if (subject := self.subjects[row.id]).job_type == SEND:
            blockers += [other.id for other in self._rows_of(subject) if other.id < row.id or other in running]
        return blockers

    def _keys_of(self, row: LiveRow) -> list[tuple[str, object]]:
        job_type, tenant, account = self.subjects[row.id]
        own = f"tenant:{tenant}"
        keys: list[tuple[str, object]] = [(job_type, None), (own if own in self.maximums else "tenant:*", tenant)]
        keys += [("queue:slow", None)] * (row.queue == self.broker.queues["slow"])
        keys += [("warehouse", None)] * (job_type != SYNC)
        keys += [(PER_ACCOUNT, account)] * (job_type == PACK)
        return [key for key in keys if key[0] in self.maximums]

    def _count_recent_starts(self) -> int:
        return sum(at > self.model.now - _RATE.per_seconds * SECOND for at in self.rate_limited_starts)

    # ------------------------------------------------------------------------------------------------ maintenance

    @rule()
    def sweep_limits(self) -> None:
        LimitSweeper().tick(self.broker.gateway, 1000)

    @rule()
    def prune_keys(self) -> None:
        self.pass_time(LimitKeyPruner.interval_seconds)
        LimitKeyPruner().tick(self.broker.gateway, 1000)
        self.claim_all_that_fit()

    @rule()
    def claim_all_that_fit(self) -> None:
        for _ in range(_MAX_ROUNDS):
            before = self.broker.read().live
            woken = LimitSweeper().tick(self.broker.gateway, 1000).moved
            self.claim(0, [(queue, 200, 200, True) for queue in QUEUES], JOB_TYPES)
            if not woken and before == self.broker.read().live:
                break
        else:
            raise AssertionError("Jobs are woken and parked again without end.")
        assert list(self._find_left_behind()) == []

    def _find_left_behind(self) -> Iterator[LiveRow]:
        running = self._running()
        for row in self.model.live_rows():
            may_lack_tokens = self.subjects[row.id].job_type == SYNC and self._count_recent_starts()
            if self._is_due(row) and not self._find_blockers(row, running) and not may_lack_tokens:
                yield row

    def teardown(self) -> None:
        """Check that every job finishes once nothing is paused."""
        if sys.exception():
            return
        for name in [name for name, maximum in self.maximums.items() if maximum == 0]:
            self.change_limit(name, 1)
        for queue in QUEUES:
            self.pause_or_resume(queue, pauses=False)
        self.die_and_be_missed(0)
        while live := len(self.model.live):
            self.pass_time(300)
            self.sweep("expire", "", 1000)
            self.claim_all_that_fit()
            self.finish(0, [(number, "completes") for number in range(len(self.claims[0]))])
            self.die(0)
            assert len(self.model.live) < live, "nothing is stuck"
        self.the_tables_equal_the_model()

    # ------------------------------------------------------------------------------------------------ operators

    @rule(name=limit_names, maximum=st.sampled_from([0, 1, 1, 2, 2, 4, None]))
    def change_limit(self, name: str, maximum: int | None) -> None:
        if maximum is not None:
            set_limit(name, concurrency=maximum, actor="alice")
            self.maximums[name] = maximum
        elif name in self.maximums:
            reset_limit(name, actor="alice")
            del self.maximums[name]
            self.maximums = _DECLARED_MAXIMUMS | self.maximums

    @rule(tenant=st.sampled_from(TENANTS))
    def redrive_behind_the_next_job(self, tenant: str) -> None:
        """Cancel the oldest waiting job in a sequence, let the next one start, and then redrive the first."""
        subject, maximum = Subject(SEND, tenant, 3), self.maximums["warehouse"]
        self.change_limit("warehouse", 100)
        self.enqueue(EnqueueRequest(2, "fast", SEND, 0, 0, None, 1), subject)
        if waiting := [row.id for row in self._rows_of(subject) if row.state != JobState.RUNNING]:
            self._operate("cancel", waiting[:1], "")
            self.claim_all_that_fit()
            self._operate("redrive", waiting[:1], "")
            self.claim_all_that_fit()
        self.change_limit("warehouse", maximum)

    def _operate_on_model(self, action: str, ids: list[int], value: int) -> set[int]:
        changed: set[int] = set()
        # Of several finished jobs with one unique key, the newest is redriven.
        for job_id in reversed(ids):
            if action == "postpone" and job_id in self.parked:
                continue
            is_redrive = action in _REDRIVES and job_id in self.model.archive
            if not (is_redrive and self._find_holder(self.subjects[job_id])):
                changed |= self.model.operate(action, [job_id], value)
        return changed

    # ------------------------------------------------------------------------------------------------ reading

    def _read(self) -> Snapshot:
        found = self.broker.read()
        self.parked = {row.id for row in found.live if row.state == JobState.PARKED}
        found.live = [row._replace(state=JobState.PENDING) if row.id in self.parked else row for row in found.live]
        return found

    def _rows_of(self, subject: Subject) -> list[LiveRow]:
        return [row for row in self.model.live_rows() if self.subjects[row.id] == subject]

    def _running(self) -> list[LiveRow]:
        return [row for row in self.model.live_rows() if row.state == JobState.RUNNING]

    def _is_overdue(self, row: LiveRow) -> bool:
        return row.expires_at is not None and row.expires_at <= self.model.now

    def _is_due(self, row: LiveRow) -> bool:
        return row.state == JobState.PENDING and row.queue not in self.model.paused and not self._is_overdue(row)
