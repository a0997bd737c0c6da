"""The committed jobs and run groups of this process. The rules for their states are those in ``domain``."""

import threading
from collections import OrderedDict, deque
from collections.abc import Iterator
from copy import deepcopy
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from django.db import connections

from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.progress import Progress
from django_pgbroker.domain.records import AttemptResult, ErrorRecord
from django_pgbroker.domain.states import FAILURES, JobState, Outcome
from django_pgbroker.domain.validation import ProjectTime
from django_pgbroker.domain.workflows import edge_rules
from django_pgbroker.domain.workflows.completion import GroupCounters, decide_group, describe_failure
from django_pgbroker.domain.workflows.dependencies import Edge
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.domain.workflows.parent_results import ParentResult
from django_pgbroker.domain.workflows.plan import GroupSpec
from django_pgbroker.runtime.clocks import HeldTime
from django_pgbroker.runtime.django_internals import atomic_blocks, is_test_case_block
from django_pgbroker.store.job_queries import Run
from django_pgbroker.store.progress import SavedValue

#: The number of jobs and run groups that are kept. Older ones are forgotten.
MAX_KEPT = 10_000

_COUNTERS = {JobState.COMPLETED: "completed", JobState.DEAD: "failed", JobState.CANCELLED: "cancelled"}

#: Guards every ``Memory``. It is never held while a handler runs.
lock = threading.RLock()

#: The times of the open ``freeze_clock()`` blocks, innermost last.
frozen_times: list[datetime] = []


def now() -> datetime:
    if frozen_times:
        return frozen_times[-1]
    return HeldTime.current.at if HeldTime.current else ProjectTime.now()


@dataclass
class Job:
    """A job. ``unmet`` has its open dependencies by ID, and ``ancestors`` the job types that led to its enqueue."""

    id: int
    new: NewJob
    group_id: int | None
    parent_ids: tuple[int, ...]
    unmet: dict[int, Edge]
    ancestors: frozenset[str]
    created_at: datetime
    run_at: datetime
    state: JobState
    dependents: list[int] = field(default_factory=list)
    runs: list[Run] = field(default_factory=list)
    steps: dict[str, SavedValue | None] = field(default_factory=dict)
    addition: str | None = None
    failures: int = 0
    snoozes: int = 0
    progress: Progress | None = None
    result: str | None = None
    reason: str | None = None
    error: ErrorRecord | None = None
    root_cause_id: int | None = None
    finished_at: datetime | None = None

    def describe(self) -> edge_rules.Parent:
        return edge_rules.describe_job(self.id, self.state, self.new.spec.job_type, self.root_cause_id)


@dataclass
class Group:
    """A run group. ``group_id`` is the group that it is nested in."""

    id: int
    spec: GroupSpec
    group_id: int | None
    counters: GroupCounters
    members: list[int] = field(default_factory=list)
    dependents: list[int] = field(default_factory=list)

    def describe(self) -> edge_rules.Parent:
        counters = self.counters
        return edge_rules.describe_group(
            self.id, counters.name, counters.state, counters.has_ended, counters.culprit_id, describe_failure(counters)
        )


type Node = Job | Group


class Memory:
    """Jobs and run groups by ID. Hold ``lock`` to use it. Methods that change it return the jobs they unblock."""

    def __init__(self) -> None:
        self.nodes: OrderedDict[int, Node] = OrderedDict()
        #: The number of threads that are running jobs.
        self.runners = 0
        #: During a test, the attempts that ran on commit and that ``run_jobs()`` has not returned yet.
        self.unreported: deque[tuple[Job, int, JobState, BaseException | None]] = deque(maxlen=MAX_KEPT)

    def add(self, node: Node) -> list[Job]:
        self.nodes[node.id] = node
        if group := self._count(node, "members"):
            group.members.append(node.id)
        if isinstance(node, Group):
            return []
        for parent_id in node.parent_ids:
            if parent := self.nodes.get(parent_id):
                parent.dependents.append(node.id)
            self._decide(node, parent_id)
        if node.state.is_finished:
            return self._propagate(node)
        return [] if node.unmet else [node]

    def seal(self, group_id: int) -> list[Job]:
        group = self.nodes.get(group_id)
        if not isinstance(group, Group):
            return []
        group.counters = group.counters._replace(is_sealed=True)
        return self._propagate(group)

    def record(self, job: Job, result: AttemptResult) -> list[Job]:
        """Record the outcome of a job's current attempt."""
        error = job.error = result.error
        job.runs[-1] = Run(
            None, job.runs[-1].leased_at, result.outcome, *((error.error_class, error.traceback) if error else ())
        )
        job.state, job.result, job.reason = result.next_state, result.result, result.reason
        job.failures += result.outcome in FAILURES
        job.snoozes += result.outcome is Outcome.SNOOZED
        if job.state.is_finished:
            return self._propagate(job)
        job.run_at = now() + timedelta(seconds=result.delay_seconds)
        return [job]

    def list_results(self, node_id: int) -> Iterator[ParentResult]:
        """Yield the result of a completed job, or those of a run group. That of a chain is its last step's."""
        remaining = [node_id]
        while remaining:
            match node := self.nodes.get(node_id := remaining.pop()):
                case Job(state=JobState.COMPLETED):
                    links = node.new.links
                    yield ParentResult(node.id, (links.name or links.key) if links else None, node.result, node.reason)
                case Group() if not node.spec.is_chain or node.counters.state is GroupState.COMPLETED:
                    remaining += node.members[-1:] if node.spec.is_chain else reversed(node.members)
                case None:
                    yield ParentResult(node_id, None, None, f"PGBROKER['INLINE'] keeps the last {MAX_KEPT:,} jobs")

    def forget_oldest(self) -> None:
        while len(self.nodes) > MAX_KEPT:
            self.nodes.popitem(last=False)

    def _count(self, member: Node, counter: str) -> Group | None:
        group = self.nodes.get(member.group_id or 0)
        if not isinstance(group, Group):
            return None
        self.nodes.move_to_end(group.id)  # A group is kept as long as its newest member.
        group.counters = group.counters._replace(**{counter: getattr(group.counters, counter) + 1})
        if counter in ("failed", "cancelled") and not group.counters.culprit_id:
            group.counters = group.counters._replace(culprit_id=member.describe().culprit_id)
        return group

    def _decide(self, job: Job, parent_id: int) -> bool:
        """Apply a parent's state to a blocked job. Return whether that unblocked or cancelled the job."""
        if job.state is not JobState.BLOCKED or parent_id not in job.unmet:
            return False
        edge, parent = job.unmet[parent_id], self.nodes.get(parent_id)
        change = edge_rules.decide_edge(
            edge_rules.StoredEdge(0, job.id, edge.callback, edge.on_failure, False, False, False, None),
            parent.describe() if parent else edge_rules.describe_job(parent_id, None, None, None),
        )
        if change and change.cancels:
            job.state, job.reason, job.root_cause_id = JobState.CANCELLED, change.reason, change.culprit_id
        elif change and change.lowers_unmet:
            del job.unmet[parent_id]
            if not job.unmet:
                job.state = JobState.SCHEDULED if job.run_at > now() else JobState.PENDING
        return job.state is not JobState.BLOCKED

    def _propagate(self, first: Node) -> list[Job]:
        """Update the groups and dependents of a finished job or a changed group, without recursion."""
        changed, unblocked = deque([first]), list[Job]()
        while changed:
            node = changed.popleft()
            if isinstance(node, Job):
                node.finished_at, counter = now(), _COUNTERS.get(node.state)
            else:
                before, decision = node.counters.state, decide_group(node.counters)
                if not decision.is_changed:
                    continue
                node.counters = node.counters._replace(state=decision.state, has_ended=decision.has_ended)
                counter = None if decision.state is before else decision.state.label
            if counter and (group := self._count(node, counter)):
                changed.append(group)
            for job in map(self.nodes.get, node.dependents):
                if isinstance(job, Job) and self._decide(job, node.id):
                    (changed if job.state.is_finished else unblocked).append(job)
        return unblocked


_shared = Memory()


def find_memory() -> Memory:
    """Return the memory of the process. The transaction of a ``TestCase`` has its own, which is rolled back with it."""
    for connection in connections.all(initialized_only=True):
        memory: Memory | None = None
        for block in filter(is_test_case_block, atomic_blocks(connection)):
            if "pgbroker_memory" not in vars(block):
                vars(block)["pgbroker_memory"] = inner = Memory()
                inner.nodes.update(deepcopy(memory.nodes) if memory else {})
            memory = vars(block)["pgbroker_memory"]
        if memory:
            return memory
    return _shared


def forget_all() -> None:
    memory = find_memory()
    with lock:
        memory.nodes.clear()
        memory.unreported.clear()
