"""The broker's own job types; found like those of every app."""

from django_pgbroker.operations.bulk_job import BULK_JOB
from django_pgbroker.operations.failures.quarantine import release_job
from django_pgbroker.operations.reorder_job import reorder_job
from django_pgbroker.operations.workflows.group_job import GROUP_JOB
from django_pgbroker.outbox.job_types import register_destinations

register_destinations()

__all__ = ["BULK_JOB", "GROUP_JOB", "release_job", "reorder_job"]
