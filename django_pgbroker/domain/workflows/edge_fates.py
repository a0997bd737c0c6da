"""What becomes of an edge when what it waits for has ended or comes back. Rules alone; ``store.settle`` asks them."""

from enum import Enum, auto
from typing import NamedTuple

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState, OnFailure


class Ending(Enum):
    """How what an edge waits for stands: OPEN when it may still complete, or has come back to life."""

    OPEN = auto()
    COMPLETED = auto()
    FAILED = auto()


class Parent(NamedTuple):
    """What an edge waits for, as it stands.

    ``has_ended`` counts for callbacks: no member of the group is left. ``why`` says in words what an edge that fails
    because of it shows, ``culprit_id`` names the job whose failure began it all; what ``exists`` no more has failed.
    """

    ending: Ending
    has_ended: bool
    why: str
    culprit_id: int | None = None
    exists: bool = True


class Edge(NamedTuple):
    """One edge as it was read; ``is_late``: its deadline has passed."""

    id: int
    child_id: int
    callback: Callback | None
    on_failure: OnFailure
    satisfied: bool
    has_failed: bool
    is_late: bool
    reason: str | None


class Change(NamedTuple):
    """What an edge is to say from now on, and what it does to its job.

    ``lowers``: its job has one unmet edge less. ``cancels`` and ``revives`` take the job to the archive or back.
    """

    edge: Edge
    satisfied: bool
    failed: bool
    reason: str | None = None
    culprit_id: int | None = None
    lowers: bool = False
    cancels: bool = False
    revives: bool = False

    @property
    def holds(self) -> bool:
        """Whether its job waits for a person from now on."""
        return self.failed and self.edge.on_failure is OnFailure.HOLD


def describe_job(job_id: int, state: int | None, job_type: str | None, culprit_id: int | None) -> Parent:
    """A job as what an edge waits for; without a state it exists nowhere."""
    if state is None:
        why = f"job {job_id} does not exist (never committed, or deleted by retention)"
        return Parent(Ending.FAILED, True, why, exists=False)
    known = JobState(state)
    if not known.is_finished:
        return Parent(Ending.OPEN, False, "")
    ending = Ending.COMPLETED if known is JobState.COMPLETED else Ending.FAILED
    because = f" because of job {culprit_id}" if culprit_id else ""
    return Parent(ending, True, f"job {job_id} ({job_type}) is {known.label}{because}", culprit_id or job_id)


def describe_group(  # noqa: PLR0917
    group_id: int, name: str, state: int, has_ended: bool, culprit_id: int | None, reason: str | None
) -> Parent:
    """A run group as what an edge waits for."""
    named = f"run group {group_id} ({name})"
    endings = {
        GroupState.OPEN: (Ending.OPEN, ""),
        GroupState.COMPLETED: (Ending.COMPLETED, f"{named} is completed"),
        GroupState.FAILED: (Ending.FAILED, ": ".join(filter(None, (f"{named} has failed", reason)))),
    }
    ending, why = endings[GroupState(state)]
    return Parent(ending, has_ended, why, culprit_id)


def describe_missing_group(group_id: int) -> Parent:
    """A group that exists nowhere."""
    return Parent(Ending.FAILED, True, f"run group {group_id} does not exist", exists=False)


def decide_edge(edge: Edge, parent: Parent) -> Change | None:
    """What the standing of its parent changes about an edge; None: nothing."""
    met, may_be_met = _compare(edge.callback, parent)
    if edge.has_failed:
        return _bring_back(edge, met) if may_be_met and not edge.is_late else None
    if edge.satisfied:
        return None
    if met:
        return Change(edge, satisfied=True, failed=False, lowers=True)
    return None if may_be_met else fail_edge(edge, parent.why, parent.culprit_id)


def fail_edge(edge: Edge, why: str, culprit_id: int | None = None) -> Change:
    """An open edge whose condition cannot be met any more; a reason that it has already is kept."""
    return Change(
        edge,
        satisfied=edge.on_failure is OnFailure.RELEASE,
        failed=True,
        reason=edge.reason or why,
        culprit_id=culprit_id,
        lowers=edge.on_failure is OnFailure.RELEASE,
        cancels=edge.on_failure is OnFailure.CANCEL,
    )


def _compare(callback: Callback | None, parent: Parent) -> tuple[bool, bool]:
    """Whether the edge's condition is met, and whether it is or may still be."""
    if callback is Callback.ENDED:
        return parent.has_ended and parent.exists, parent.exists
    if parent.ending is Ending.OPEN:
        return False, True
    wanted = Ending.FAILED if callback is Callback.FAILED else Ending.COMPLETED
    return parent.ending is wanted, parent.ending is wanted


def _bring_back(edge: Edge, met: bool) -> Change | None:
    """An edge that had failed, and may or does succeed after all."""
    if edge.on_failure is OnFailure.CANCEL:
        return Change(edge, satisfied=met or edge.satisfied, failed=False, revives=True)
    if edge.satisfied:
        return None
    return Change(edge, satisfied=met, failed=False, lowers=met)
