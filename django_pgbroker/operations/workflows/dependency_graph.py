"""Read the direct dependencies and dependents of a job, or the whole graph around a job or a run group."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from django_pgbroker.conf import current_database
from django_pgbroker.domain.errors import JobNotFound
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.graph import (
    EdgeDetail,
    EdgeStatus,
    Graph,
    GroupLabel,
    JobLabel,
    Link,
    Node,
    NodeKind,
    describe_deferred_target,
    group_key,
    job_key,
)
from django_pgbroker.domain.workflows.group_counts import GroupCounts
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.workflows.group_lookup import resolve_group
from django_pgbroker.operations.workflows.group_overview import count_jobs
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows import queries
from django_pgbroker.store.workflows.redrive import find_retries

#: The default maximum number of nodes.
MAX_NODES = 200

#: The maximum numbers of nested groups, of dead members per group, and of finished members to search for those.
MAX_NESTED = 50
MAX_DEAD_PER_GROUP = 5
SCANNED_MEMBERS = 500
_NO_COUNTS: Mapping[int, GroupCounts] = {}
_NO_MEMBERS: Mapping[int, int] = {}
#: The maximum number of a job's edges that are read in each direction.
SHOWN_EDGES = 50


def read_group_graph(
    reference: int | str, *, max_nodes: int = MAX_NODES, tenant: str | None = None, using: str | None = None
) -> Graph:
    """Return a run group's members with their dependencies and dependents, including those in other groups.

    See ``resolve_group()`` for ``reference``, ``tenant`` and the exceptions.
    """
    gateway = open_caller_gateway(using or current_database())
    group = resolve_group(gateway, reference, tenant)
    nested = queries.find_nested_groups(gateway, group.id, min(MAX_NESTED, max_nodes // 2) + 1)
    counts = queries.count_group_members(gateway, {group.id, *nested}, max_nodes)
    dead = _find_dead(gateway, [each for each in nested if each != group.id and counts[each].failed], max_nodes // 4)
    # The group is a node too, if it has dependents or nested groups.
    room = max_nodes - len({group.id, *nested}) - len(dead)
    members = queries.find_first_members(gateway, group.id, room)
    walk = _Traversal(gateway, max_nodes, {pk: each.jobs for pk, each in count_jobs(gateway, counts).items()})
    walk.visit(jobs=[*members, *dead], groups=[group.id, *nested])
    graph = walk.finish(optional={group_key(group.id)}, dead=dead)
    hidden = counts[group.id].members - len(members) if len(members) == room else 0
    return Graph(graph.nodes, graph.links, max(graph.left_out, hidden))


def read_job_graph(job_id: int, *, max_nodes: int = MAX_NODES, using: str | None = None) -> Graph:
    """Return a job's transitive dependencies and dependents, or raise ``JobNotFound``."""
    database = using or current_database()
    gateway = open_caller_gateway(database)
    if job_id not in queries.describe_jobs(gateway, [job_id]):
        raise JobNotFound(
            f"Job {job_id} does not exist in database {database!r}. It was never committed or has been deleted by "
            "retention."
        )
    walk = _Traversal(gateway, max_nodes)
    walk.visit(jobs=[job_id], groups=[])
    return walk.finish()


def _find_dead(gateway: CallerGateway, group_ids: Iterable[int], limit: int) -> dict[int, int]:
    """Return the dead letters among the first finished members of the groups, as a map from job ID to group ID."""
    found: dict[int, int] = {}
    for group_id in group_ids:
        ids = queries.find_failed_members(gateway, [group_id], after=0, rows=SCANNED_MEMBERS).ids[:SCANNED_MEMBERS]
        labels = queries.describe_jobs(gateway, ids)
        dead = [job_id for job_id, label in labels.items() if label.state is JobState.DEAD]
        found |= dict.fromkeys(dead[: min(MAX_DEAD_PER_GROUP, limit - len(found))], group_id)
    return found


class _Traversal:
    """A breadth-first traversal of the dependency edges, up to ``max_nodes`` nodes."""

    def __init__(self, gateway: CallerGateway, max_nodes: int, counts: Mapping[int, GroupCounts] = _NO_COUNTS) -> None:
        self._gateway, self._max_nodes, self._counts = gateway, max_nodes, counts
        self._keys: set[str] = set()
        self._edges: dict[int, EdgeDetail] = {}
        self._omitted: set[str] = set()

    def visit(self, *, jobs: Iterable[int], groups: Iterable[int]) -> None:
        """Add the jobs and groups, and all nodes that are connected to them."""
        frontier = [key for key in [*map(group_key, groups), *map(job_key, jobs)] if self._admit(key)]
        while frontier:
            edges = queries.read_edges(self._gateway, _ids(frontier, "job"), _ids(frontier, "group"), self._max_nodes)
            frontier = []
            for edge in edges:
                self._edges[edge.id] = edge
                frontier += [key for key in (edge.parent, job_key(edge.job_id)) if self._admit(key)]

    def finish(self, optional: Iterable[str] = (), dead: Mapping[int, int] = _NO_MEMBERS) -> Graph:
        """Return the graph. ``optional`` nodes are left out if they have no children. Dead members link to groups."""
        jobs = queries.describe_jobs(self._gateway, _ids(self._keys, "job"))
        edges = [edge.with_job_state(jobs) for edge in sorted(self._edges.values(), key=lambda edge: edge.job_id)]
        links = [Link.of(edge) for edge in edges if edge.parent in self._keys and job_key(edge.job_id) in self._keys]
        groups = queries.describe_groups(self._gateway, _ids(self._keys, "group"))
        members = [(group.parent_id, group_key(group.id)) for group in groups.values() if group.parent_id is not None]
        members += [(group_id, job_key(job_id)) for job_id, group_id in dead.items()]
        links += [
            Link(group_key(group_id), member, None)
            for group_id, member in members
            if {group_key(group_id), member} <= self._keys
        ]
        parents = {link.parent for link in links}
        keys = [key for key in self._keys if key in parents or key not in set(optional)]
        dependents: dict[str, list[EdgeDetail]] = defaultdict(list)
        for edge in edges:
            dependents[edge.parent].append(edge)
        nodes = tuple(make_node(key, dependents[key], jobs, groups, self._counts) for key in sorted(keys, key=_order))
        return Graph(nodes, tuple(links), len(self._omitted))

    def _admit(self, key: str) -> bool:
        if key in self._keys:
            return False
        if len(self._keys) >= self._max_nodes:
            self._omitted.add(key)
            return False
        self._keys.add(key)
        return True


def _ids(keys: Iterable[str], kind: str) -> list[int]:
    return [int(key.partition(":")[2]) for key in keys if key.startswith(f"{kind}:")]


def _order(key: str) -> tuple[int, int, str]:
    """Sort jobs by ID, then groups, then signals and deferred names, so that a job is drawn below another job."""
    kind, _, rest = key.partition(":")
    number = int(rest) if kind in {"job", "group"} else 0
    return (("job", "group", "signal", "deferred").index(kind), number, key)


def make_node(
    key: str,
    dependents: Sequence[EdgeDetail],
    jobs: Mapping[int, JobLabel],
    groups: Mapping[int, GroupLabel],
    counts: Mapping[int, GroupCounts],
) -> Node:
    """Return the node for a key. ``dependents`` are the edges that wait for it."""
    kind, _, rest = key.partition(":")
    if kind == NodeKind.JOB:
        job = jobs.get(int(rest))
        if job is None:
            return Node(key, NodeKind.JOB, int(rest), "", "deleted by retention", "gone")
        return Node(
            key, NodeKind.JOB, job.id, job.name or job.key or "", job.job_type, job.state.label, job.run_group_id
        )
    if kind == NodeKind.GROUP:
        group = groups.get(int(rest))
        if group is None:
            return Node(key, NodeKind.GROUP, int(rest), "", "deleted by retention", "gone")
        return Node(key, NodeKind.GROUP, group.id, group.name, _count(counts, group.id), group.state.label)
    if kind == NodeKind.SIGNAL:
        return Node(key, NodeKind.SIGNAL, None, rest, "signal", _describe_signal(dependents))
    wanted = describe_deferred_target(dependents[0].wanted) if dependents and dependents[0].wanted is not None else rest
    return Node(key, NodeKind.DEFERRED, None, wanted, "not yet enqueued", "awaited")


def _count(counts: Mapping[int, GroupCounts], group_id: int) -> str:
    if group_id not in counts or not counts[group_id].members:
        return ""
    return ("" if counts[group_id].is_exact else "at least ") + counts[group_id].summary


def _describe_signal(dependents: Sequence[EdgeDetail]) -> str:
    """Return a signal's state. An unsent signal is only ``awaited`` if an edge is still waiting or held."""
    if any(edge.sent_at is not None for edge in dependents):
        return "sent"
    is_awaited = any(edge.status in {EdgeStatus.WAITING, EdgeStatus.HELD} for edge in dependents)
    return "awaited" if is_awaited else "not sent"


@dataclass(frozen=True, slots=True)
class JobDependencies:
    """The edges of one job, up to ``SHOWN_EDGES`` in each direction.

    Attributes:
        waits_for: The edges to its dependencies.
        waited_for_by: The edges from its dependents.
        labels: The jobs at the other ends, by ID, unless retention has deleted them.
        groups: The run groups at the other ends, by ID.
        retries: For each failed dependency, the job to retry in order to restore it, if there is one.
    """

    waits_for: tuple[EdgeDetail, ...]
    waited_for_by: tuple[EdgeDetail, ...]
    labels: Mapping[int, JobLabel]
    groups: Mapping[int, GroupLabel]
    retries: Mapping[int, int]


def read_dependencies(job_id: int, using: str | None = None) -> JobDependencies:
    """Return a job's direct dependencies and dependents."""
    gateway = open_caller_gateway(using or current_database())
    edges = queries.read_edges(gateway, [job_id], (), SHOWN_EDGES)
    upward = tuple(edge for edge in edges if edge.job_id == job_id)
    downward = tuple(edge for edge in edges if edge.job_id != job_id)
    parents = {edge.depends_on_job_id for edge in upward if edge.depends_on_job_id is not None}
    ids = parents | {edge.job_id for edge in edges}
    group_ids = {edge.depends_on_group_id for edge in upward if edge.depends_on_group_id is not None}
    labels = queries.describe_jobs(gateway, ids) if ids else {}
    failed = [each for each in parents & labels.keys() if labels[each].state > JobState.COMPLETED]
    return JobDependencies(
        tuple(edge.with_job_state(labels) for edge in upward),
        tuple(edge.with_job_state(labels) for edge in downward),
        labels,
        queries.describe_groups(gateway, group_ids) if group_ids else {},
        find_retries(gateway, failed) if failed else {},
    )
