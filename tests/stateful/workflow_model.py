"""A plain Python model of workflows. Jobs, edges and groups are evaluated until nothing changes."""

from dataclasses import dataclass, field

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, CompletionPolicy, GroupState, OnFailure

type Node = tuple[str, int]


@dataclass
class ModelEdge:
    """One dependency of a job.

    Args:
        is_undecided: The parent's outcome would satisfy the edge, but another parent has cancelled the job. The edge
            is only satisfied if that outcome reached the job first.
    """

    parent: Node
    on_failure: OnFailure = OnFailure.CANCEL
    callback: Callback | None = None
    satisfied: bool = False
    failed: bool = False
    is_undecided: bool = False

    @property
    def cancels(self) -> bool:
        return self.failed and not self.satisfied and self.on_failure is OnFailure.CANCEL


@dataclass
class ModelJob:
    """A job. The flag is set if it was cancelled by a failed dependency rather than by an operator."""

    id: int
    edges: list[ModelEdge]
    group: int | None
    state: JobState = JobState.BLOCKED
    is_cancelled_by_parent: bool = False
    runs: int = 0


@dataclass
class ModelGroup:
    """One run group."""

    id: int
    policy: CompletionPolicy
    threshold: float | None
    parent: int | None
    fails_when_empty: bool
    sealed: bool = False
    state: GroupState = GroupState.OPEN
    ended: bool = False


@dataclass
class Model:
    """All jobs and groups, by their database IDs."""

    jobs: dict[int, ModelJob] = field(default_factory=dict)
    groups: dict[int, ModelGroup] = field(default_factory=dict)

    def update_dependents(self) -> None:
        """Propagate every finished job and group to all its dependents."""
        while self._decide_groups() | self._decide_jobs():
            pass

    def settle(self, satisfied: set[tuple[int, Node]]) -> None:
        """Accept the database's result for each undecided edge."""
        for job in self.jobs.values():
            for edge in job.edges:
                if edge.is_undecided:
                    edge.satisfied, edge.is_undecided = (job.id, edge.parent) in satisfied, False
        self.update_dependents()

    def counts(self, group_id: int) -> dict[str, int]:
        """Count the members by outcome. A nested group counts as one member."""
        states = [job.state for job in self.jobs.values() if job.group == group_id]
        nested = [group.state for group in self.groups.values() if group.parent == group_id]
        return {
            "members": len(states) + len(nested),
            "completed": states.count(JobState.COMPLETED) + nested.count(GroupState.COMPLETED),
            "failed": states.count(JobState.DEAD) + nested.count(GroupState.FAILED),
            "cancelled": states.count(JobState.CANCELLED),
            "expired": states.count(JobState.EXPIRED),
        }

    def waits_for(self, node: Node) -> set[Node]:
        """Return the node and everything that must finish before it, including failed jobs, which can be redriven."""
        seen, left = set[Node](), [node]
        while left:
            kind, each = current = left.pop()
            if current in seen:
                continue
            seen.add(current)
            if kind == "job":
                left += [edge.parent for edge in self.jobs[each].edges if not edge.satisfied]
            else:
                left += [
                    ("job", job.id)
                    for job in self.jobs.values()
                    if job.group == each and job.state is not JobState.COMPLETED
                ]
                left += [("group", group.id) for group in self.groups.values() if group.parent == each]
        return seen

    def ancestors(self, group_id: int | None) -> set[Node]:
        """Return the group and its ancestors."""
        found = set[Node]()
        while group_id is not None:
            found.add(("group", group_id))
            group_id = self.groups[group_id].parent
        return found

    def is_unsatisfiable(self, job_id: int) -> bool:
        """Return whether a finished job would have an unsatisfiable dependency if it were redriven alone."""
        return any(not edge.satisfied and not self._may_be_met(edge) for edge in self.jobs[job_id].edges)

    def redrive(self, job_id: int) -> None:
        """Restore a finished job under the same ID."""
        job = self.jobs[job_id]
        job.is_cancelled_by_parent = False
        for edge in job.edges:
            edge.failed = edge.failed and edge.satisfied
        job.state = JobState.PENDING if all(edge.satisfied for edge in job.edges) else JobState.BLOCKED

    def release(self, job_id: int) -> None:
        """Mark all dependencies of a blocked job as satisfied."""
        job = self.jobs[job_id]
        for edge in job.edges:
            edge.satisfied = True
        job.state = JobState.PENDING

    # ---------------------------------------------------------------------------------------- rules

    def _decide_groups(self) -> bool:
        changed = False
        for group in self.groups.values():
            before = (group.state, group.ended)
            self._decide_group(group)
            changed |= before != (group.state, group.ended)
        return changed

    def _decide_group(self, group: ModelGroup) -> None:
        if not group.sealed:
            return
        counts = self.counts(group.id)
        members, completed = counts["members"], counts["completed"]
        lost = counts["failed"] + counts["cancelled"] + counts["expired"]
        left = members - completed - lost
        wanted = {
            CompletionPolicy.ALL: left == 0 and lost == 0,
            CompletionPolicy.ANY: completed >= 1,
            CompletionPolicy.AT_LEAST: completed >= (group.threshold or 0),
            CompletionPolicy.SHARE: completed >= (group.threshold or 0) * members,
            CompletionPolicy.ALL_FINISHED: left == 0,
        }[group.policy]
        if members == 0:
            wanted = not group.fails_when_empty
        if group.state is GroupState.COMPLETED or wanted:
            group.state = GroupState.COMPLETED
            group.ended = group.ended or left == 0
        else:
            group.state = GroupState.OPEN if left else GroupState.FAILED
            group.ended = not left

    def _decide_jobs(self) -> bool:
        return sum(self._decide_job(job) for job in self.jobs.values()) > 0

    def _decide_job(self, job: ModelJob) -> bool:
        if job.state is not JobState.BLOCKED and not job.is_cancelled_by_parent:
            return False
        before = (job.state, [(edge.satisfied, edge.failed) for edge in job.edges])
        waiting = [edge for edge in job.edges if not edge.satisfied]
        for edge in job.edges:
            self._decide_edge(edge, is_blocked=job.state is JobState.BLOCKED)
        if job.is_cancelled_by_parent and not any(edge.cancels for edge in job.edges):
            job.is_cancelled_by_parent, job.state = False, JobState.BLOCKED
        if job.state is JobState.BLOCKED and any(edge.cancels for edge in job.edges):
            job.is_cancelled_by_parent, job.state = True, JobState.CANCELLED
        elif job.state is JobState.BLOCKED and all(edge.satisfied for edge in job.edges):
            job.state = JobState.PENDING
        if job.is_cancelled_by_parent:
            for edge in waiting:
                is_released = edge.on_failure is OnFailure.RELEASE and not self._may_be_met(edge)
                edge.is_undecided |= is_released or self._is_met(edge)
        return before != (job.state, [(edge.satisfied, edge.failed) for edge in job.edges])

    def _decide_edge(self, edge: ModelEdge, *, is_blocked: bool) -> None:
        if edge.satisfied or not (is_blocked or edge.cancels):
            return
        if edge.failed:
            edge.failed = not self._may_be_met(edge)
        if self._is_met(edge):
            edge.satisfied = True
        elif is_blocked and not self._may_be_met(edge):
            edge.failed = True
            edge.satisfied = edge.on_failure is OnFailure.RELEASE

    def _is_met(self, edge: ModelEdge) -> bool:
        kind, parent = edge.parent
        if kind == "job":
            return self.jobs[parent].state is JobState.COMPLETED
        group = self.groups[parent]
        if edge.callback is Callback.ENDED:
            return group.ended
        wanted = GroupState.FAILED if edge.callback is Callback.FAILED else GroupState.COMPLETED
        return group.state is wanted

    def _may_be_met(self, edge: ModelEdge) -> bool:
        kind, parent = edge.parent
        if kind == "job":
            state = self.jobs[parent].state
            return not state.is_finished or state is JobState.COMPLETED
        return self._is_met(edge) or edge.callback is Callback.ENDED or self.groups[parent].state is GroupState.OPEN
