"""Read the direct dependencies and dependents of one job."""

from collections.abc import Mapping
from dataclasses import dataclass

from django_pgbroker.conf import current_database
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.edges import Edge, GroupLabel, JobLabel
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.store.workflows import group_reads
from django_pgbroker.store.workflows.revive import find_retries

#: The maximum number of a job's edges that are read in each direction.
SHOWN_EDGES = 50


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

    waits_for: tuple[Edge, ...]
    waited_for_by: tuple[Edge, ...]
    labels: Mapping[int, JobLabel]
    groups: Mapping[int, GroupLabel]
    retries: Mapping[int, int]


def read_dependencies(job_id: int, using: str | None = None) -> JobDependencies:
    """Return a job's direct dependencies and dependents."""
    gateway = open_caller_gateway(using or current_database())
    edges = group_reads.read_edges(gateway, [job_id], (), SHOWN_EDGES)
    upward = tuple(edge for edge in edges if edge.job_id == job_id)
    downward = tuple(edge for edge in edges if edge.job_id != job_id)
    parents = {edge.depends_on_job_id for edge in upward if edge.depends_on_job_id is not None}
    ids = parents | {edge.job_id for edge in edges}
    group_ids = {edge.depends_on_group_id for edge in upward if edge.depends_on_group_id is not None}
    labels = group_reads.describe_jobs(gateway, ids) if ids else {}
    failed = [each for each in parents & labels.keys() if labels[each].state > JobState.COMPLETED]
    return JobDependencies(
        tuple(edge.beside(labels) for edge in upward),
        tuple(edge.beside(labels) for edge in downward),
        labels,
        group_reads.name_groups(gateway, group_ids) if group_ids else {},
        find_retries(gateway, failed) if failed else {},
    )
