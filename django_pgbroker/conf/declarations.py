"""Every key of ``settings.PGBROKER``, with its default, its bounds and its description for the reference page."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from functools import cached_property
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

from django_pgbroker.domain.failures.backoff import DEFAULT_ATTEMPTS, DEFAULT_POLICY, RetryPolicy
from django_pgbroker.domain.failures.classification import ErrorName, ErrorRules, read_error_rules
from django_pgbroker.domain.limits.tenant_settings import EVERY_TENANT, TenantSettings
from django_pgbroker.domain.names import OUTBOX_QUEUE, find_route
from django_pgbroker.domain.payload import DEFAULT_LIMIT_BYTES
from django_pgbroker.domain.queue_settings import MAX_AGEING_SECONDS, QueueSettings, id_range_of
from django_pgbroker.domain.retention import MAX_DAYS, RetentionPolicy
from django_pgbroker.domain.validation import parse_id

if TYPE_CHECKING:
    from django_pgbroker.domain.alerts.settings import AlertSettings
    from django_pgbroker.domain.destinations import Destination
    from django_pgbroker.domain.schedules.declared import DeclaredSchedule

MAX_TIMEOUT_SECONDS = 30 * 24 * 3600
#: An open transaction holds back VACUUM.
MAX_ATOMIC_SECONDS = 3600
MAX_ATTEMPTS = 1000
MAX_INTERRUPTIONS = 1000
#: The column that counts them is a smallint.
MAX_SNOOZES = 32_000

#: The values of ``PARTITION_PERIOD``, and the minimum number of days in each.
PARTITION_PERIODS = {"day": 1, "week": 7, "month": 28}

#: The values of ``JOB_LOGS``.
LOG_MODES = ("failed_or_long", "all", "off")

#: A transaction that looks up a job locks four relations in each partition. About 40 partitions work well.
MAX_PARTITIONS = 200


def _setting(
    default: Any,
    purpose: str,
    low: float | None = None,
    high: float | None = None,
    *,
    is_optional: bool = False,
    is_secret: bool = False,
) -> Any:
    metadata = {"purpose": purpose, "low": low, "high": high, "default": default, "is_optional": is_optional}
    if isinstance(default, dict):
        return field(default_factory=lambda: MappingProxyType(dict(default)), metadata=metadata)
    return field(default=default, metadata=metadata, repr=not is_secret)


@dataclass(frozen=True)
class HttpSettings:
    """The validated ``HTTP`` setting."""

    hook: str
    job_types: frozenset[str]


@dataclass(frozen=True)
class Settings:
    """The validated settings. Each field is a key of ``settings.PGBROKER`` in lowercase."""

    database: str = _setting(
        "default",
        "The alias in `DATABASES` of the database that stores jobs. A job commits together with your own writes "
        "only if they use this alias, or one in `QUEUE_DATABASES`.",
    )
    queue_databases: Mapping[str, str] = _setting(
        {},
        "A dict that maps queues, or patterns with `*`, to the aliases of the databases that store their jobs. Other "
        "queues are in `DATABASE`. An exact name is used first, then the first matching pattern.",
    )
    read_database: str | None = _setting(
        None,
        "The alias in `DATABASES` of a read replica of `DATABASE`. The admin's dashboard, lists and searches read "
        "from it. So do the metrics view and `pgbroker_export`, unless it lags. Detail pages, actions and workers "
        "never do.",
    )
    worker_in_process: bool = _setting(
        False,
        "Whether to run a worker for every queue, with schedules and maintenance, inside the web server.",
    )
    inline: bool = _setting(
        False,
        "Whether to run each job in the calling process when its transaction commits, without a worker or PostgreSQL. "
        "For development only.",
    )
    job_modules: tuple[str, ...] = _setting(
        ("jobs",),
        "The modules that define job types. A name without a dot is imported from every installed app that has it. A "
        "dotted path is imported as it is.",
    )
    queues: Mapping[str, QueueSettings] | None = _setting(
        None,
        "The allowed queues, as a list of names or a dict that maps names to options (`ageing_seconds`, `executor`, "
        "`retry_share`, `breaker`, `fair`, `concurrency`, `rate_limit`, `max_pending`, `latency_objective_seconds`). "
        "If set, enqueueing to any other queue is an error. If `None`, queues are created on first use.",
    )
    tenants: Mapping[str, TenantSettings] = _setting(
        {},
        "A dict that maps tenant names, or `*` for every tenant, to options (`weight`, `concurrency`, `rate_limit`, "
        "`queue`, `max_pending`, `max_bytes`, `enqueue_rate`, `max_history_jobs`, `max_history_bytes`).",
    )
    tenancy: bool = _setting(
        False,
        "Whether to isolate tenants. Handlers run in their job's tenant, queries carry the active tenant to "
        "PostgreSQL, and `pgbroker_dbroles apply` enables row-level security.",
    )
    tenant_resolver: str | None = _setting(
        None, "The dotted path of a function that `TenantMiddleware` calls with a request. It returns a name or `None`."
    )
    staff_tenants: str | None = _setting(
        None,
        "The dotted path of a function that receives a staff user and returns the names of the tenants that they can "
        'access, or `"*"` for all. Requires `TENANCY`. If `None`, staff can access all tenants.',
    )
    routes: Mapping[str, str] = _setting(
        {},
        "A dict that maps job types, or patterns with `*`, to queues. Overrides the queue in `@job`. An exact name "
        "is used first, then the first matching pattern.",
    )
    outbox: Mapping[str, "Destination"] = _setting(
        {},
        "A dict that maps the names of outbox destinations to options (`url`, `queue`, `exchange`, `routing_key`, "
        "`topic`, `secret`, `celery`, `timeout`, `ssl`, `options`).",
    )
    email_backend: str = _setting(
        "django.core.mail.backends.smtp.EmailBackend",
        "The dotted path of the email backend that delivers the messages of `django_pgbroker.mail.EmailBackend`.",
    )
    celery_brokers: Mapping[str, "Destination | str"] = _setting(
        {},
        "A dict that maps Celery's queues, or patterns with `*`, to a broker URL, the name of a destination in "
        "`OUTBOX`, or `pgbroker://`. The tasks of other queues are jobs. An exact name is used first, then the first "
        "matching pattern.",
    )
    celery_record: bool = _setting(
        False, "Whether Celery's workers record the outcomes of the tasks in the queues of `CELERY_BROKERS`."
    )
    celery_beat: bool = _setting(
        False, "Whether to run the entries of Celery's `beat_schedule` as schedules, instead of with `celery beat`."
    )
    default_queue: str = _setting("default", "The queue for jobs that do not specify one.")
    default_priority: int = _setting(0, "The priority for jobs that do not specify one. Higher runs first.", -100, 100)
    priority_levels: Mapping[str, int] = _setting(
        {"user": 50, "normal": 0, "backfill": -50}, "A dict that maps names to priorities. Replaces the default names."
    )
    default_max_attempts: int = _setting(
        DEFAULT_ATTEMPTS,
        "The number of attempts before a failing job becomes a dead letter. Unless you set it, the third timeout or "
        "crash is final.",
        1, MAX_ATTEMPTS,
    )  # fmt: skip
    default_retry: RetryPolicy = _setting(  # noqa: RUF009
        DEFAULT_POLICY,
        "The retry policy, or retry function, for job types that do not specify one. It sets the delay between "
        "attempts, and `DEFAULT_MAX_ATTEMPTS` sets their number.",
    )
    retry_share: float = _setting(
        0.25,
        "The largest fraction of the jobs started from a queue that can be retries while enough new jobs are waiting. "
        "1 removes the limit.",
        0.01, 1,
    )  # fmt: skip
    max_snoozes: int = _setting(
        10_000,
        "The number of times a job can raise `Snooze`. The next time, it becomes a dead letter.",
        1,
        MAX_SNOOZES,
    )
    retry_on: tuple[ErrorName, ...] = _setting(
        (),
        "Exception classes, or their dotted paths, to retry. If set, other exceptions are not retried.",
    )
    no_retry_on: tuple[ErrorName, ...] = _setting(
        (), "Exception classes, or their dotted paths, that make a job a dead letter without a retry."
    )
    default_timeout_seconds: int = _setting(
        300,
        "The time limit per attempt for jobs that do not specify one. It only applies to Django's tasks if you set it.",
        1, MAX_TIMEOUT_SECONDS,
    )  # fmt: skip
    atomic_timeout_seconds: int = _setting(
        30, "The time limit per attempt for `atomic=True` jobs that do not specify one.", 1, MAX_ATOMIC_SECONDS
    )
    ageing_seconds: int = _setting(
        60,
        "The waiting time that counts as one priority point. 0 ignores priorities. Applied when a queue is created.",
        0, MAX_AGEING_SECONDS,
    )  # fmt: skip
    payload_limit_bytes: int = _setting(
        DEFAULT_LIMIT_BYTES,
        "The maximum size, as UTF-8 JSON, of a job's arguments or a signal's payload in the database.",
        256, DEFAULT_LIMIT_BYTES,
    )  # fmt: skip
    payload_storage: str | None = _setting(
        None,
        "The alias in `STORAGES` of a private storage for arguments of up to 100 MiB. It takes those over 64 KiB, or "
        "over `PAYLOAD_LIMIT_BYTES` if you set that.",
    )
    encryption_keys: tuple[str, ...] | str = _setting(
        (),
        "The Fernet keys for sensitive arguments, as a list whose first key encrypts. For per-tenant keys, the dotted "
        "path of a function that receives a tenant's name and returns such a list.",
        is_secret=True,
    )
    refuse_plain_credentials: bool = _setting(
        False,
        "Whether to refuse arguments whose names look like credentials, such as `password`, unless they are sensitive.",
    )
    idempotency_seconds: int = _setting(
        86_400, "How long after a job is enqueued its `idempotency_key` returns the same job.", 1, 366 * 86_400
    )
    result_limit_bytes: int = _setting(
        DEFAULT_LIMIT_BYTES,
        "The maximum size, as UTF-8 JSON, of a job's result, a step's result or a cursor.",
        256, DEFAULT_LIMIT_BYTES,
    )  # fmt: skip
    lease_seconds: float = _setting(
        50,
        "How long a job's lease lasts without a heartbeat. When it expires, the job is reclaimed from its worker. The "
        "default is never less than twice `HEARTBEAT_SECONDS`.",
        2,
        86_400,
    )
    heartbeat_seconds: float = _setting(
        10, "How often a worker sends a heartbeat and renews its leases. At most half of `LEASE_SECONDS`.", 0.5, 3_600
    )
    reclaim_interval_seconds: float = _setting(5, "How often to check for expired leases.", 0.1, 3_600)
    stop_grace_seconds: float = _setting(
        10,
        "How long a handler has to stop after it is cancelled or times out. After half this time, `JobStopped` is "
        "raised in its thread. After the full time, the handler is abandoned.",
        0.1, 3_600,
    )  # fmt: skip
    take_back_overdue: bool = _setting(
        True,
        "Whether to reclaim a job that is still running long after its timeout because its worker did not stop it. "
        "If `False`, or if it holds a concurrency limit or a sequence, the job is only logged.",
    )
    async_database_threads: int = _setting(
        5,
        "The number of threads that a worker's async jobs share for sync code and async ORM calls. Each thread has "
        "its own database connections.",
        1, 100,
    )  # fmt: skip
    child_memory_limit_mb: int | None = _setting(
        None,
        "The memory limit (`RLIMIT_DATA`) of a child process. A handler that exceeds it fails with `MemoryError`, "
        "and the process is replaced. `None` means no limit.",
        64, 1_048_576, is_optional=True,
    )  # fmt: skip
    child_max_jobs: int | None = _setting(
        None,
        "The number of jobs after which a child process is replaced. `None` means no limit.",
        1,
        1_000_000_000,
        is_optional=True,
    )
    quarantine_after_deaths: int | None = _setting(
        3,
        "Quarantine a job that has attempts left after this many workers or child processes have died while running "
        "it. `@job(quarantine_after=...)` overrides it. `None` disables it.",
        1, MAX_ATTEMPTS, is_optional=True,
    )  # fmt: skip
    quarantine_type_after_deaths: int | None = _setting(
        10,
        "Quarantine a job type after this many process deaths within `QUARANTINE_WINDOW_SECONDS`. Jobs lost "
        "together count as one death, and Celery tasks are exempt. `None` disables it.",
        1, 1_000_000, is_optional=True,
    )  # fmt: skip
    quarantine_window_seconds: float = _setting(
        3600, "The period in which process deaths are counted for a job type.", 1, 86_400
    )
    drain_seconds: float = _setting(
        30,
        "How long running jobs can take to finish after SIGTERM or Ctrl-C. Jobs that can't be repeated have no limit.",
        0, 86_400,
    )  # fmt: skip
    poll_min_seconds: float = _setting(0.01, "The minimum interval between polls for jobs.", 0.001, 60)
    poll_max_seconds: float = _setting(5, "The maximum interval between polls for jobs.", 0.01, 3_600)
    prefetch_limit: int = _setting(
        1000,
        "The maximum number of jobs a worker claims in advance, beyond those it can run now. It claims fewer if their "
        "arguments or results exceed about 8 MiB in total.",
        0,
        10_000,
    )
    partition_period: str = _setting("week", "The period that one history partition covers: `day`, `week` or `month`.")
    partition_days_ahead: int = _setting(7, "The number of days to create partitions in advance.", 1, 366)
    retention_days: int | None = _setting(
        90,
        "The number of days to keep history. Older history is deleted one partition at a time. It does not apply "
        "to dead letters or the audit log. `None` means no limit.",
        1, MAX_DAYS, is_optional=True,
    )  # fmt: skip
    retention: RetentionPolicy | None = _setting(  # noqa: RUF009
        None,
        "A dict of exceptions to `RETENTION_DAYS`: `rules` (periods by outcome, queue, job type and tenant), "
        "`result_days`, `error_days`, `audit_days`, `schedule_run_days`, `worker_days`, `minute_stat_days`, "
        "`dashboard_stat_days`, `detach` and `before_drop`.",
    )
    job_logs: str = _setting(
        "failed_or_long",
        "The attempts whose log records are stored for the job's page: `failed_or_long`, `all` or `off`.",
    )
    middleware: tuple[str, ...] = _setting(
        (), "The dotted paths of the middleware that wraps every handler, outermost first."
    )
    permission_hook: str | None = _setting(
        None,
        "The dotted path of an additional permission check, called as `hook(user, action, queue=..., tenant=...)`. "
        "`queue` and `tenant` are `None` if the check is not about a specific one.",
    )
    bulk_queue: str | None = _setting(
        None,
        "The queue for the background jobs that perform large bulk actions. Choose one that is rarely paused. "
        "`None` means `DEFAULT_QUEUE`.",
    )
    schedules: tuple["DeclaredSchedule", ...] = _setting(
        (),
        "A dict that maps schedule names to definitions. `migrate` and `pgbroker_schedules sync` sync them to the "
        "database.",
        is_secret=True,
    )
    schedule_owner: str = _setting(
        "code",
        "The owner recorded on the schedules and limits declared in this project's code. Projects that share a "
        "database need different values.",
    )
    reindex_hour: int | None = _setting(
        3,
        "The hour of the day, in `TIME_ZONE`, in which maintenance rebuilds bloated indexes. `None` disables it.",
        0, 23, is_optional=True,
    )  # fmt: skip
    alerts: "AlertSettings | None" = _setting(  # noqa: RUF009
        None,
        "A dict of options for alerts (`enabled`, `recipients`, `webhooks`, `exclude`, `site_url`, `mailer`). By "
        "default, all alerts are emailed to `ADMINS` unless `DEBUG` is on.",
    )
    metrics_token: str | None = _setting(
        None,
        "The bearer token for the monitoring views in `django_pgbroker.urls`. If `None`, they refuse every request.",
        is_secret=True,
    )
    http: HttpSettings | None = _setting(  # noqa: RUF009
        None,
        "A dict that enables the HTTP API in `django_pgbroker.urls`. `hook` is the dotted path of the function that "
        "authorizes each request, and `job_types` lists the job types that the API can reach. If `None`, it refuses "
        "every request.",
    )
    listen: bool = _setting(
        True, "Whether to wake workers with `LISTEN`/`NOTIFY` when jobs are enqueued. Workers also poll in either case."
    )
    transaction_pooler: bool | None = _setting(
        None,
        "Whether `DATABASE`, `READ_DATABASE` and `QUEUE_DATABASES` connect through a pooler in transaction mode, such "
        "as PgBouncer. If `None`, this is detected.",
        is_optional=True,
    )
    listen_database: str | None = _setting(
        None,
        "The alias in `DATABASES` of a direct connection to the same database, used for `LISTEN`. If `None`, "
        "workers listen on `DATABASE`, or only poll behind a pooler in transaction mode. There, metrics and "
        "index rebuilds use it too.",
    )

    @cached_property
    def error_rules(self) -> ErrorRules:
        """The default rules for which exceptions are retried."""
        return read_error_rules("the settings", self.retry_on, self.no_retry_on)

    @cached_property
    def retention_policy(self) -> RetentionPolicy:
        """``RETENTION`` and ``RETENTION_DAYS`` together."""
        return (self.retention or RetentionPolicy()).with_days(self.retention_days)

    @property
    def overdue_margin_seconds(self) -> float:
        """How long after its timeout a running job is overdue: the grace period, plus time to record the result."""
        return self.stop_grace_seconds + max(30.0, 2 * self.heartbeat_seconds)

    @cached_property
    def has_quotas(self) -> bool:
        """Whether any queue or tenant can refuse new jobs."""
        return any(each.max_pending for each in (self.queues or {}).values()) or any(
            each.max_pending or each.max_bytes or each.enqueue_rate for each in self.tenants.values()
        )

    @cached_property
    def _merged_tenants(self) -> Mapping[str, TenantSettings]:
        every = self.tenants.get(EVERY_TENANT, TenantSettings())
        return {EVERY_TENANT: every} | {name: own.over(every) for name, own in self.tenants.items()}

    @cached_property
    def history_quotas_json(self) -> str | None:
        """The maximum number and size of finished jobs by tenant name, or ``None`` if no tenant has either."""
        quotas = {name: (each.max_history_jobs, each.max_history_bytes) for name, each in self._merged_tenants.items()}
        limited = {name: quota for name, quota in quotas.items() if any(quota)}
        return json.dumps(limited, sort_keys=True) if limited else None

    def tenant(self, name: str) -> TenantSettings:
        """Return a tenant's own options, and those of ``"*"`` where it has none."""
        return self._merged_tenants.get(name) or self._merged_tenants[EVERY_TENANT]

    @cached_property
    def databases(self) -> tuple[str, ...]:
        """The aliases of all databases that store jobs, ``DATABASE`` first."""
        return tuple(dict.fromkeys((self.database, *self.queue_databases.values())))

    @cached_property
    def has_several_databases(self) -> bool:
        return len(self.databases) > 1

    @property
    def uses_outbox(self) -> bool:
        """Whether the outbox queue needs a worker."""
        return bool(self.outbox) or self.has_several_databases

    def database_of(self, queue: str, source: str | None = None) -> str:
        """Return the alias of the database that stores a job that is enqueued on the connection ``source``.

        The outbox queue is in every database, and an alias that the settings don't mention keeps its unmapped queues.
        """
        source = source or self.database
        if queue == OUTBOX_QUEUE:
            return source
        return find_route(queue, self.queue_databases) or (self.database if source in self.databases else source)

    def database_of_id(self, row_id: object) -> str:
        """Return the alias of the database that issued a job ID or run group ID."""
        number = (parse_id(row_id) if isinstance(row_id, int | str) else None) or 0
        return next((alias for alias in self.databases[1:] if number in id_range_of(alias)), self.database)

    def replica_of(self, alias: str) -> str | None:
        """Return the alias of a database's read replica, if it has one."""
        return self.read_database if alias == self.database else None

    def declared_pooler(self, alias: str) -> bool | None:
        """Return ``TRANSACTION_POOLER`` if it applies to an alias. ``None`` leaves the answer to detection."""
        return self.transaction_pooler if alias in self.databases or alias == self.read_database else None

    def is_pooled(self, alias: str) -> bool:
        """Return whether the settings say that an alias connects through a pooler in transaction mode."""
        return bool(self.declared_pooler(alias))

    def retry_share_of(self, queue: str) -> float:
        """Return the largest fraction of a queue's started jobs that can be retries while new jobs wait."""
        declared = (self.queues or {}).get(queue)
        return self.retry_share if declared is None or declared.retry_share is None else declared.retry_share

    def listening_alias(self, alias: str) -> str | None:
        """Return the alias that a worker of this database uses for ``LISTEN``, or ``None`` if it can only poll."""
        if alias == self.database and self.listen_database is not None:
            return self.listen_database
        return None if self.is_pooled(alias) else alias


def describe_settings() -> list[tuple[str, str, str, str]]:
    """Return the key, default, bounds and description of each setting, for the reference page."""
    rows = []
    for each in fields(Settings):
        meta = each.metadata
        bounds = "" if meta["low"] is None else f"{meta['low']:,} to {meta['high']:,}"
        bounds += ", or `None`" if bounds and meta["is_optional"] else ""
        rows.append((each.name.upper(), repr(meta["default"]), bounds, meta["purpose"]))
    return rows
