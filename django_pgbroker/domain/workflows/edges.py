"""What a job waits for and how that stands, in words. For lists, pages and drawings of dependencies."""

import json
from collections.abc import Mapping
from datetime import datetime
from enum import StrEnum
from typing import Any, NamedTuple

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState, OnFailure


class Standing(StrEnum):
    """The status of a dependency, for display.

    ``RELEASED`` is satisfied although the parent didn't complete, because of the failure policy or an operator.
    ``NOT_MET`` was still open when its job finished for another reason.
    """

    WAITING = "waiting"
    SATISFIED = "satisfied"
    RELEASED = "released"
    HELD = "held"
    FAILED = "failed"
    NOT_MET = "not met"


#: Starts the reason of an edge that an operator has satisfied.
RELEASED_BY = "released by "

#: The reason of an edge that was closed without affecting its job.
LATE_AFTER_END = "its job had ended before the deadline"


class Edge(NamedTuple):
    """A row of ``read_edges``: ``job_id`` waits for a job, a group, a signal or a deferred reference (``wanted``).

    ``sent_at`` is when the signal was sent. ``is_job_finished`` refers to the waiting job.
    """

    id: int
    job_id: int
    depends_on_job_id: int | None
    depends_on_group_id: int | None
    signal: str | None
    wanted: Mapping[str, Any] | None
    is_deferred: bool
    callback: Callback | None
    satisfied: bool
    on_failure: OnFailure
    failed_at: datetime | None
    reason: str | None
    deadline_at: datetime | None
    sent_at: datetime | None = None
    is_over: bool = False

    @property
    def standing(self) -> Standing:
        if self.reason == LATE_AFTER_END:
            return Standing.SATISFIED if self.satisfied else Standing.NOT_MET
        if self.satisfied:
            is_released = self.failed_at is not None or (self.reason or "").startswith(RELEASED_BY)
            return Standing.RELEASED if is_released else Standing.SATISFIED
        if self.failed_at is None:
            return Standing.NOT_MET if self.is_over else Standing.WAITING
        return Standing.HELD if self.on_failure is OnFailure.HOLD and not self.is_over else Standing.FAILED

    def beside(self, labels: Mapping[int, "JobLabel"]) -> "Edge":
        """Return the edge with ``is_job_finished`` set. A job without a label has been deleted, so it is finished."""
        label = labels.get(self.job_id)
        return self._replace(is_over=label is None or label.state.is_finished)

    @property
    def parent(self) -> str:
        """The node key of the edge's target, such as ``job:7`` or ``group:3``."""
        if self.depends_on_job_id is not None:
            return job_key(self.depends_on_job_id)
        if self.depends_on_group_id is not None:
            return group_key(self.depends_on_group_id)
        if self.signal is not None:
            return f"signal:{self.signal}"
        return f"deferred:{json.dumps(self.wanted, sort_keys=True)}"


class JobLabel(NamedTuple):
    """A job's state and names."""

    id: int
    state: JobState
    job_type: str
    name: str | None
    key: str | None
    run_group_id: int | None


class GroupLabel(NamedTuple):
    """A run group's state, name and parent group."""

    id: int
    name: str
    state: GroupState
    parent_id: int | None = None


def job_key(job_id: int) -> str:
    """Return a job's node key."""
    return f"job:{job_id}"


def group_key(group_id: int) -> str:
    """Return a run group's node key."""
    return f"group:{group_id}"


def describe_wanted(wanted: Mapping[str, Any]) -> str:
    """Describe a deferred reference: ``job 'load' of group 'daily'``, ``group 'daily'``."""
    name = wanted.get("name")
    if wanted.get("kind") == "group":
        return f"group {name!r}"
    if wanted.get("key") is not None:
        return f"job with key {wanted['key']!r}"
    if wanted.get("id") is not None:
        return f"job {wanted['id']}"
    return f"job {name!r} of group {wanted.get('group')!r}" if name is not None else json.dumps(dict(wanted))
