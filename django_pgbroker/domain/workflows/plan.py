"""A workflow that is ready to be stored: its run groups and jobs in order, and the dependencies between them."""

import re
from dataclasses import dataclass, field
from typing import NamedTuple

from django_pgbroker.domain.validation import NOT_GIVEN, TimeSpec
from django_pgbroker.domain.workflows.completion import Completion
from django_pgbroker.domain.workflows.dependencies import Target
from django_pgbroker.domain.workflows.dependency_states import AtDeadline, Callback, OnFailure

#: The name of an unnamed chain or group.
GENERATED_NAME = re.compile(r"(chain|group):[0-9a-f-]{36}")


class GroupSpec(NamedTuple):
    """A run group to create.

    Args:
        tenant, name: Unique together.
        fails_when_empty: Whether it fails if it is sealed without members.
        parent_id: The group that it is a member of.
        seal_by: The deadline for sealing it, by default none.
        at_deadline: Whether it is sealed or cancelled at that deadline.
        is_chain: Whether its members are the steps of a chain, whose result is that of the last step.
        is_open: Whether it accepts members after it is stored.
    """

    tenant: str
    name: str
    completion: Completion
    fails_when_empty: bool = False
    parent_id: int | None = None
    created_by: str | None = None
    seal_by: TimeSpec = NOT_GIVEN
    at_deadline: AtDeadline = AtDeadline.CANCEL
    is_chain: bool = False
    is_open: bool = False


@dataclass(slots=True, eq=False)
class PlanGroup:
    """A run group. One without ``spec`` exists already, and only gains members.

    Attributes:
        members: The number of members that the plan gives it.
        rank: See ``Plan``.
        id: Set when it is stored.
    """

    name: str
    spec: GroupSpec | None = None
    parent: "PlanGroup | None" = None
    members: int = 0
    rank: int = 0
    id: int | None = None

    @property
    def is_open(self) -> bool:
        return bool(self.spec and self.spec.is_open)


@dataclass(slots=True, eq=False)
class PlanJob:
    """The place of a job in the plan. Its own ``depends_on``, ``group``, ``name`` and ``key`` are not part of that.

    Attributes:
        named: The earlier nodes that the names in its ``depends_on`` can refer to.
    """

    parent: PlanGroup | None = None
    edges: "tuple[PlanEdge, ...]" = ()
    rank: int = 0
    named: "dict[Target, PlanJob | PlanGroup] | None" = None
    id: int | None = None


class PlanEdge(NamedTuple):
    """A dependency on an earlier node, which can't have finished.

    Args:
        addition: On one edge of each step that ``ctx.add()`` stores, the hash of that step.
    """

    target: PlanJob | PlanGroup
    on_failure: OnFailure = OnFailure.CANCEL
    callback: Callback | None = None
    addition: str | None = None


@dataclass(slots=True)
class Plan:
    """The new run groups and jobs of one tenant. Each node refers only to earlier ones, or to ones that exist.

    Jobs and groups have separate IDs, so the members of a group are ordered by creation time. ``rank`` rises whenever
    these change between jobs and groups, and each node is created one microsecond earlier for each rank that it lacks.

    Attributes:
        jobs: The nodes that are jobs.
        open_groups: The existing groups that must still accept members.
        own_group: The existing group that a running member keeps from finishing.
        rank: The highest rank.
    """

    using: str
    tenant: str = ""
    nodes: list[PlanJob | PlanGroup] = field(default_factory=list)
    jobs: list[PlanJob] = field(default_factory=list)
    open_groups: dict[int, PlanGroup] = field(default_factory=dict)
    own_group: PlanGroup | None = None
    rank: int = 0
