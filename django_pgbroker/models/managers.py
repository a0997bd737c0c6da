"""The base manager, and the querysets and expressions that the admin and the commands share."""

from collections.abc import Callable
from contextvars import ContextVar
from datetime import timedelta
from functools import wraps
from typing import TYPE_CHECKING, Any, Self

from django.apps import apps
from django.db import connections, models
from django.db.models import functions
from django.db.models.functions import Coalesce

from django_pgbroker.conf import current_database, get_settings
from django_pgbroker.domain.worker_status import LOST_AFTER_HEARTBEATS
from django_pgbroker.jit import without_jit
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.tenant_filter import limit_to_active_tenant

#: The replica that the current request reads from, if any.
replica_alias: ContextVar[str | None] = ContextVar("pgbroker_replica_alias", default=None)


def _without_jit(method: Callable[..., Any]) -> Any:
    @wraps(method)
    def evaluate(rows: models.QuerySet[Any, Any], /, *args: Any, **kwargs: Any) -> Any:
        with without_jit(connections[rows.db]):
            return method(rows, *args, **kwargs)

    return evaluate


class BrokerQuerySet(models.QuerySet[Any, Any]):
    """Runs its queries without JIT compilation. Methods such as ``get()`` and ``first()`` call the ones below."""

    if not TYPE_CHECKING:  # Keep the inherited signatures.
        __bool__ = _without_jit(models.QuerySet.__bool__)
        __getitem__ = _without_jit(models.QuerySet.__getitem__)
        __iter__ = _without_jit(models.QuerySet.__iter__)
        __len__ = _without_jit(models.QuerySet.__len__)
        aggregate = _without_jit(models.QuerySet.aggregate)
        count = _without_jit(models.QuerySet.count)
        exists = _without_jit(models.QuerySet.exists)
        update = _without_jit(models.QuerySet.update)


if TYPE_CHECKING:
    _Manager = models.Manager[Any]
else:
    _Manager = models.Manager.from_queryset(BrokerQuerySet)


class BrokerManager(_Manager):
    """Queries the database in ``PGBROKER["DATABASE"]``, so that a project needs no router for these tables.

    Call ``using(alias)`` to query another database.
    """

    def contribute_to_class(self, model: type[models.Model], name: str) -> None:
        """Become the base manager too, so that routers don't redirect related objects and deferred fields."""
        super().contribute_to_class(model, name)
        model._meta.base_manager_name = name

    def get_queryset(self) -> models.QuerySet[Any, Any]:
        """Use the configured database, unless the manager is bound to another or belongs to an instance.

        Raises:
            ConfigurationError: ``settings.PGBROKER`` is invalid.
        """
        rows = limit_to_active_tenant(super().get_queryset())
        # With a PostgreSQL alias, using() may still follow.
        aliases = [self._db or current_database()] if get_settings().inline else connections
        if all(connections[each].vendor != "postgresql" for each in aliases):
            rows = rows.none()  # The tables don't exist, but a project's tests may go through all models.
        if self._db:
            return rows
        instance = self._hints.get("instance")  # type: ignore[attr-defined]
        return rows.using((instance and instance._state.db) or replica_alias.get() or current_database())


class JobQuerySet(BrokerQuerySet):
    def with_names(self) -> Self:
        """Fetch queue, job type and tenant in the same query."""
        return self.select_related("queue", "job_type", "tenant")


def with_titles(jobs: models.QuerySet[Any, Any]) -> models.QuerySet[Any, Any]:
    """Annotate jobs with ``title``, their name within their run group, and ``key``."""
    names = apps.get_model("django_pgbroker", "JobName")._default_manager.filter(job_id=models.OuterRef("pk"))
    # A plain condition on run_group_id could make the planner scan the index of all names or all keys for each job.
    names = names.alias(group=Coalesce("run_group_id", 0, output_field=models.BigIntegerField()))
    titled: models.QuerySet[Any, Any] = jobs.annotate(
        title=models.Subquery(names.filter(group__gt=0).values("name")[:1]),
        key=models.Subquery(names.filter(group=0).values("name")[:1]),
    )
    return titled


class IndexPrefix(models.Func):
    """``column = value``, for a query that is ordered by the column and the primary key to match an index.

    A plain equality would remove the column from the sort order. If the planner expects the value to be common, it then
    scans the primary key, including the rows with other values. It doesn't simplify ``= any`` with one element to an
    equality.
    """

    template = "%(expressions)s]::bigint[])"
    arg_joiner = " = any (array["
    arity = 2
    output_field = models.BooleanField()


def in_group(jobs: models.QuerySet[Any, Any], group_id: int) -> models.QuerySet[Any, Any]:
    """Filter on a run group. Order the result by ``-run_group_id`` and ``-pk`` to match the index."""
    members: models.QuerySet[Any, Any] = jobs.filter(IndexPrefix("run_group_id", group_id), run_group_id__isnull=False)
    return members


def in_tenant(rows: models.QuerySet[Any, Any], tenant_id: int) -> models.QuerySet[Any, Any]:
    """Filter on a tenant other than the first. Order the result by ``tenant_id`` first to match the index."""
    own: models.QuerySet[Any, Any] = rows.filter(IndexPrefix("tenant_id", tenant_id), tenant_id__gt=1)
    return own


def of_type(jobs: models.QuerySet[Any, Any], job_type_id: int) -> models.QuerySet[Any, Any]:
    """Filter archived jobs on a job type. Order the result by ``-job_type_id`` and ``-pk`` to match the index."""
    matching: models.QuerySet[Any, Any] = jobs.filter(IndexPrefix("job_type_id", job_type_id), job_type_id__gt=0)
    return matching


class ArchivedJobQuerySet(BrokerQuerySet):
    def with_names(self) -> Self:
        """Fetch queue, job type and tenant in the same query."""
        return self.select_related("queue", "job_type", "tenant")

    def with_fingerprint(self, fingerprint: int | models.F) -> Self:
        """Filter dead letters on an error. Order the result by ``-fingerprint`` and ``-pk`` to match the index."""
        return self.filter(IndexPrefix("fingerprint", fingerprint), fingerprint__isnull=False)


class ExecutionQuerySet(BrokerQuerySet):
    def with_names(self) -> Self:
        """Fetch queue, job type and worker in the same query."""
        return self.select_related("queue", "job_type", "worker")

    def for_job(self, job_id: int) -> Self:
        """Return a job's executions, oldest first. This is the only indexed lookup."""
        return self.filter(job_id=job_id).order_by("lease_token")


_SILENCE = models.ExpressionWrapper(
    models.F("heartbeat_seconds") * timedelta(seconds=LOST_AFTER_HEARTBEATS), models.DurationField()
)

#: The workers that ``decide_worker_status()`` calls alive or draining. Without maintenance, none is marked as lost.
IS_LIVE = models.Q(stopped_at=None, heartbeat_at__gte=Clock() - _SILENCE)


class WorkerQuerySet(BrokerQuerySet):
    def running(self) -> Self:
        """Return the workers that have neither stopped nor been lost."""
        return self.filter(IS_LIVE)


class ScheduleQuerySet(BrokerQuerySet):
    def active(self) -> Self:
        """Return the schedules that are enabled and haven't been removed from the code."""
        return self.filter(is_enabled=True, removed_at__isnull=True)


class Left(functions.Left):
    """Django's ``Left``. A SQL_ASCII database would cut a character in two, so it returns the whole text there."""

    def as_postgresql(self, compiler: Any, connection: Any, **extra: Any) -> Any:
        connection.ensure_connection()
        if connection.connection.info.parameter_status("server_encoding") == "SQL_ASCII":
            return compiler.compile(self.get_source_expressions()[0])
        return self.as_sql(compiler, connection, **extra)
