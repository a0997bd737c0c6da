"""What one job waits for and what waits for it. For its page and ``pgbroker_jobs show``."""

from collections.abc import Mapping
from dataclasses import dataclass

from django_pgbroker.conf import current_database
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.edges import Edge, GroupLabel, JobLabel
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.store.workflows import group_reads
from django_pgbroker.store.workflows.revive import find_retries

#: So many edges are read in each direction.
SHOWN_EDGES = 50


@dataclass(frozen=True, slots=True)
class JobDependencies:
    """The edges of one job, up to ``SHOWN_EDGES`` in each direction.

    Args:
        waits_for: edges to what it waits for.
        waited_for_by: edges of jobs that wait for it.
        labels: of the jobs at their other ends, by id; one whose history is pruned is missing.
        groups: the run groups at their other ends, by id.
        retries: for a failed job that it waits for, the job whose retry brings that back, if there is one.
    """

    waits_for: tuple[Edge, ...]
    waited_for_by: tuple[Edge, ...]
    labels: Mapping[int, JobLabel]
    groups: Mapping[int, GroupLabel]
    retries: Mapping[int, int]


def read_dependencies(job_id: int, using: str | None = None) -> JobDependencies:
    """The edges of one job.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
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
