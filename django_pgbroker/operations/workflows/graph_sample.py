"""Read a bounded sample of a run group's dependency graph, large enough to count the jobs of a fan-out."""

from collections import Counter, defaultdict
from collections.abc import Collection
from dataclasses import replace

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.graph import EdgeDetail, Graph, JobLabel, Link, group_key, job_key
from django_pgbroker.models.jobs import PREFETCHED, Job
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.workflows.dependency_graph import make_node
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows import queries

#: Up to this many members are read completely. Beyond it, the first, last and dead members of large groups are read.
MAX_MEMBERS = 12_000
MAX_GROUPS = 1_000
#: The maximum number of edges in each direction.
MAX_EDGES = 40_000
#: Jobs outside the group are followed for this many steps, up to this many jobs per step and direction.
MAX_STEPS, MAX_NEIGHBOURS = 3, 500


def sample_graph(group_id: int, using: str) -> tuple[Graph, bool]:
    """Return the graph of a run group and its nested groups, and whether a size limit was reached."""
    sample = _Sample(open_caller_gateway(using))
    sample.read_members(group_id)
    sample.read_edges()
    running = [job.id for job in sample.jobs.values() if job.state is JobState.RUNNING]
    prefetched = Job.objects.using(using).filter(PREFETCHED, pk__in=running).values_list("pk", flat=True)
    return sample.build_graph(prefetched), sample.is_partial


def _fair_share(sizes: Collection[int]) -> int:
    """Return the number of members to read per group, so that a large group does not crowd out the small ones."""
    left, share = MAX_MEMBERS, MAX_MEMBERS
    for index, size in enumerate(sorted(sizes)):
        share = left // (len(sizes) - index)
        left -= min(size, share)
    return share


class _Sample:
    """The jobs, groups and edges that have been read. ``is_partial`` is set when a limit is reached."""

    def __init__(self, gateway: CallerGateway) -> None:
        self.gateway = gateway
        self.group_ids: set[int] = set()
        self.job_ids: set[int] = set()
        self.jobs: dict[int, JobLabel] = {}
        self.edges: dict[int, EdgeDetail] = {}
        self.is_partial = False

    def read_members(self, group_id: int) -> None:
        self.group_ids = set(queries.find_nested_groups(self.gateway, group_id, MAX_GROUPS))
        counts = queries.count_group_members(self.gateway, self.group_ids, MAX_MEMBERS // len(self.group_ids))
        per_end = _fair_share([each.members for each in counts.values()]) // 2 + 1
        smallest_first = sorted(counts, key=lambda pk: (counts[pk].members, pk))
        self.jobs = queries.sample_members(self.gateway, smallest_first, per_end, total := 3 * MAX_MEMBERS)
        self.job_ids = set(self.jobs)
        per_table = Counter((job.run_group_id, job.state.is_finished) for job in self.jobs.values())
        self.is_partial = (
            len(self.group_ids) == MAX_GROUPS
            or len(self.jobs) == total
            or any(count >= 2 * per_end for count in per_table.values())
        )

    def read_edges(self) -> None:
        """Follow dependencies upwards and dependents downwards, which leaves out the other dependents of a parent."""
        upstream, downstream, groups, limit = set(self.jobs), set(self.jobs), self.group_ids, MAX_EDGES
        for _ in range(MAX_STEPS):
            edges = queries.read_edges(self.gateway, sorted(upstream | downstream), groups, limit, MAX_EDGES)
            self.is_partial |= len(edges) >= MAX_EDGES
            above = [edge for edge in edges if edge.job_id in upstream]
            below = [
                edge for edge in edges if edge.depends_on_job_id in downstream or edge.depends_on_group_id in groups
            ]
            self.edges |= {edge.id: edge for edge in (*above, *below)}
            upstream = self._add_neighbours({edge.depends_on_job_id for edge in above if edge.depends_on_job_id})
            downstream = self._add_neighbours({edge.job_id for edge in below})
            if not upstream and not downstream:
                break
            groups, limit = set(), MAX_NEIGHBOURS + 1
        if neighbours := self.job_ids - self.jobs.keys():
            labels = queries.describe_jobs(self.gateway, neighbours)
            # A member that was not sampled lacks some of its edges, so it would be drawn in the wrong place.
            self.job_ids -= {job.id for job in labels.values() if job.run_group_id in self.group_ids}
            self.jobs |= {pk: job for pk, job in labels.items() if pk in self.job_ids}

    def _add_neighbours(self, ids: set[int]) -> set[int]:
        new = sorted(ids - self.job_ids)
        if len(new) > MAX_NEIGHBOURS:
            self.is_partial = True
            del new[MAX_NEIGHBOURS // 2 : -MAX_NEIGHBOURS // 2]
        self.job_ids.update(new)
        return set(new)

    def build_graph(self, prefetched: Collection[int]) -> Graph:
        edges_by_parent = defaultdict(list)
        for edge in self.edges.values():
            if {edge.job_id, edge.depends_on_job_id or edge.job_id} <= self.job_ids:
                edges_by_parent[edge.parent].append(edge.with_job_state(self.jobs))
        awaited = {edge.depends_on_group_id for edge in self.edges.values() if edge.depends_on_group_id}
        groups = queries.describe_groups(self.gateway, self.group_ids | awaited)
        keys = [*map(job_key, sorted(self.job_ids)), *map(group_key, sorted(self.group_ids)), *edges_by_parent]
        nodes = {
            key: make_node(key, edges_by_parent.get(key, ()), self.jobs, groups, {}) for key in dict.fromkeys(keys)
        }
        for pk in self.group_ids & groups.keys():
            nodes[group_key(pk)] = replace(nodes[group_key(pk)], run_group_id=groups[pk].parent_id)
        for key in map(job_key, prefetched):
            nodes[key] = replace(nodes[key], state="prefetched")
        return Graph(
            tuple(nodes.values()), tuple(Link.of(edge) for edges in edges_by_parent.values() for edge in edges)
        )
