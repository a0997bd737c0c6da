"""Decide how a dependency changes when its parent job or run group finishes or is redriven."""

from enum import Enum, auto
from typing import NamedTuple

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState, OnFailure


class ParentOutcome(Enum):
    """The outcome of a parent. ``OPEN`` means that it can still complete, including after a redrive."""

    OPEN = auto()
    COMPLETED = auto()
    FAILED = auto()


class Parent(NamedTuple):
    """The current state of the job or run group that an edge waits for.

    Args:
        has_ended: Whether it has finished, which for a group means all its members. Only callbacks use this.
        explanation: The text to record on an edge that fails because of this parent.
        culprit_id: The ID of the job that is the root cause of the failure.
        exists: A parent that no longer exists counts as failed.
    """

    outcome: ParentOutcome
    has_ended: bool
    explanation: str
    culprit_id: int | None = None
    exists: bool = True


class StoredEdge(NamedTuple):
    """A stored edge. ``is_late`` means that its deadline has passed."""

    id: int
    child_id: int
    callback: Callback | None
    on_failure: OnFailure
    satisfied: bool
    has_failed: bool
    is_late: bool
    reason: str | None


class EdgeChange(NamedTuple):
    """The new state of an edge, and the effect on its job.

    Args:
        lowers_unmet: Whether the job has one unmet dependency fewer.
        cancels, restores: Whether the job is cancelled and archived, or restored from the archive.
    """

    edge: StoredEdge
    satisfied: bool
    failed: bool
    reason: str | None = None
    culprit_id: int | None = None
    lowers_unmet: bool = False
    cancels: bool = False
    restores: bool = False

    @property
    def holds(self) -> bool:
        """Whether the job now stays blocked until an operator decides."""
        return self.failed and self.edge.on_failure is OnFailure.HOLD


def describe_job(job_id: int, state: int | None, job_type: str | None, culprit_id: int | None) -> Parent:
    """Return a job as a parent. ``state`` is ``None`` if the job doesn't exist."""
    if state is None:
        explanation = f"job {job_id} does not exist (never committed, or deleted by retention)"
        return Parent(ParentOutcome.FAILED, True, explanation, exists=False)
    known = JobState(state)
    if not known.is_finished:
        return Parent(ParentOutcome.OPEN, False, "")
    outcome = ParentOutcome.COMPLETED if known is JobState.COMPLETED else ParentOutcome.FAILED
    because = f" because of job {culprit_id}" if culprit_id else ""
    return Parent(outcome, True, f"job {job_id} ({job_type}) is {known.label}{because}", culprit_id or job_id)


def describe_group(  # noqa: PLR0917
    group_id: int, name: str, state: int, has_ended: bool, culprit_id: int | None, reason: str | None
) -> Parent:
    """Return a run group as a parent."""
    label = f"run group {group_id} ({name})"
    outcomes = {
        GroupState.OPEN: (ParentOutcome.OPEN, ""),
        GroupState.COMPLETED: (ParentOutcome.COMPLETED, f"{label} is completed"),
        GroupState.FAILED: (ParentOutcome.FAILED, ": ".join(filter(None, (f"{label} has failed", reason)))),
    }
    outcome, explanation = outcomes[GroupState(state)]
    return Parent(outcome, has_ended, explanation, culprit_id)


def describe_missing_group(group_id: int) -> Parent:
    """Return the parent for a run group that doesn't exist."""
    return Parent(ParentOutcome.FAILED, True, f"run group {group_id} does not exist", exists=False)


def decide_edge(edge: StoredEdge, parent: Parent) -> EdgeChange | None:
    """Return the change that the parent's state causes to an edge, if any."""
    met, may_be_met = _compare(edge.callback, parent)
    if edge.has_failed:
        return _reopen(edge, met) if may_be_met and not edge.is_late else None
    if edge.satisfied:
        return None
    if met:
        return EdgeChange(edge, satisfied=True, failed=False, lowers_unmet=True)
    return None if may_be_met else fail_edge(edge, parent.explanation, parent.culprit_id)


def fail_edge(edge: StoredEdge, explanation: str, culprit_id: int | None = None) -> EdgeChange:
    """Fail an open edge whose condition can no longer be met. An existing reason is kept."""
    return EdgeChange(
        edge,
        satisfied=edge.on_failure is OnFailure.RELEASE,
        failed=True,
        reason=edge.reason or explanation,
        culprit_id=culprit_id,
        lowers_unmet=edge.on_failure is OnFailure.RELEASE,
        cancels=edge.on_failure is OnFailure.CANCEL,
    )


def _compare(callback: Callback | None, parent: Parent) -> tuple[bool, bool]:
    """Return whether the edge's condition is met, and whether it is or can still be met."""
    if callback is Callback.ENDED:
        return parent.has_ended and parent.exists, parent.exists
    if parent.outcome is ParentOutcome.OPEN:
        return False, True
    expected = ParentOutcome.FAILED if callback is Callback.FAILED else ParentOutcome.COMPLETED
    return parent.outcome is expected, parent.outcome is expected


def _reopen(edge: StoredEdge, met: bool) -> EdgeChange | None:
    """Reopen or satisfy a failed edge whose condition can be met after all."""
    if edge.on_failure is OnFailure.CANCEL:
        return EdgeChange(edge, satisfied=met or edge.satisfied, failed=False, restores=True)
    if edge.satisfied:
        return None
    return EdgeChange(edge, satisfied=met, failed=False, lowers_unmet=met)
