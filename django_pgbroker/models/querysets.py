"""Reads that screens and commands share."""

from typing import Any, Self

from django.apps import apps
from django.db import models


class JobQuerySet(models.QuerySet[Any, Any]):
    """Reads of live jobs."""

    def with_names(self) -> Self:
        """Fetch queue, job type and tenant in the same query."""
        return self.select_related("queue", "job_type", "tenant")


def with_titles(jobs: models.QuerySet[Any, Any]) -> models.QuerySet[Any, Any]:
    """Fetch what jobs are called in the same query: ``title`` within their run group, and ``key``."""
    names = apps.get_model("django_pgbroker", "JobName")._default_manager.filter(job_id=models.OuterRef("pk"))
    titled: models.QuerySet[Any, Any] = jobs.annotate(
        title=models.Subquery(names.filter(run_group__isnull=False).values("name")[:1]),
        key=models.Subquery(names.filter(run_group__isnull=True).values("name")[:1]),
    )
    return titled


def in_group(jobs: models.QuerySet[Any, Any], group_id: int) -> models.QuerySet[Any, Any]:
    """The members of one run group; to be ordered by ``-run_group_id`` and ``-pk``, as their index is.

    By one group and the key alone the planner walks the key, through the jobs of others, where it takes the group for a
    large part of the table. There is no group -1: two values keep the database from making an equality of them.
    """
    members: models.QuerySet[Any, Any] = jobs.filter(run_group_id__isnull=False, run_group_id__in=[group_id, -1])
    return members


class ArchivedJobQuerySet(models.QuerySet[Any, Any]):
    """Reads of finished jobs."""

    def with_names(self) -> Self:
        """Fetch queue, job type and tenant in the same query."""
        return self.select_related("queue", "job_type", "tenant")


class ExecutionQuerySet(models.QuerySet[Any, Any]):
    """Reads of ended claims."""

    def with_names(self) -> Self:
        """Fetch queue, job type and worker in the same query."""
        return self.select_related("queue", "job_type", "worker")

    def for_job(self, job_id: int) -> Self:
        """The claims of one job, oldest first; the only cheap way to a row."""
        return self.filter(job_id=job_id).order_by("lease_token")


class WorkerQuerySet(models.QuerySet[Any, Any]):
    """Reads of worker processes."""

    def running(self) -> Self:
        """Workers that have neither stopped nor been found dead."""
        return self.filter(stopped_at__isnull=True)


class ScheduleQuerySet(models.QuerySet[Any, Any]):
    """Reads of schedules."""

    def active(self) -> Self:
        """Schedules whose occurrences are made: enabled, and not removed from the code."""
        return self.filter(is_enabled=True, removed_at__isnull=True)
