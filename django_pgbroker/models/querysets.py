"""Reads that screens and commands share."""

from typing import Any, Self

from django.apps import apps
from django.db import models
from django.db.models.functions import Coalesce


class JobQuerySet(models.QuerySet[Any, Any]):
    """Reads of live jobs."""

    def with_names(self) -> Self:
        """Fetch queue, job type and tenant in the same query."""
        return self.select_related("queue", "job_type", "tenant")


def with_titles(jobs: models.QuerySet[Any, Any]) -> models.QuerySet[Any, Any]:
    """Fetch what jobs are called in the same query: ``title`` within their run group, and ``key``."""
    names = apps.get_model("django_pgbroker", "JobName")._default_manager.filter(job_id=models.OuterRef("pk"))
    # in these words, or the index of all names, or that of all keys, might be read for each job
    names = names.alias(group=Coalesce("run_group_id", 0, output_field=models.BigIntegerField()))
    titled: models.QuerySet[Any, Any] = jobs.annotate(
        title=models.Subquery(names.filter(group__gt=0).values("name")[:1]),
        key=models.Subquery(names.filter(group=0).values("name")[:1]),
    )
    return titled


class Leads(models.Func):
    """A condition that a column has this value, for rows that are ordered by the column and their key, as an index is.

    An equality would take the column out of the order. The planner then walks the primary key, through the rows of
    other values, where it takes this one for a large part of the table. It makes no equality of an array of one.
    """

    template = "%(expressions)s]::bigint[])"
    arg_joiner = " = any (array["
    arity = 2
    output_field = models.BooleanField()


def in_group(jobs: models.QuerySet[Any, Any], group_id: int) -> models.QuerySet[Any, Any]:
    """The members of one run group; to be ordered by ``-run_group_id`` and ``-pk``, as their index is."""
    members: models.QuerySet[Any, Any] = jobs.filter(Leads("run_group_id", group_id), run_group_id__isnull=False)
    return members


class ArchivedJobQuerySet(models.QuerySet[Any, Any]):
    """Reads of finished jobs."""

    def with_names(self) -> Self:
        """Fetch queue, job type and tenant in the same query."""
        return self.select_related("queue", "job_type", "tenant")

    def died_of(self, fingerprint: int) -> Self:
        """Of dead letters, those of one error; to be ordered by ``-fingerprint`` and ``-pk``, as their index is."""
        return self.filter(Leads("fingerprint", fingerprint), fingerprint__isnull=False)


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
