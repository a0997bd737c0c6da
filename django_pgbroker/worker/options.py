"""Parse and validate the options of a worker."""

import os
import socket
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import cached_property
from typing import ClassVar

from django_pgbroker.conf import Settings, get_settings
from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.executor_kinds import ExecutorKind, choose_executor
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.names import OUTBOX_QUEUE, check_queue_name, is_delivery, suggest
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.cpus import count_usable_cpus
from django_pgbroker.worker.fetching.throttle import Throttle

MAX_SLOTS = 1000
MAX_COROUTINES = 10_000
MAX_CHILDREN = 64
MAX_WEIGHT = 1000

#: In place of a queue's name: every queue that isn't listed, including those created later.
ALL_QUEUES = "*"

#: The maximum number of handlers that a pool of each kind can run at once.
MAX_CAPACITY = {
    ExecutorKind.THREAD: MAX_SLOTS,
    ExecutorKind.ASYNC: MAX_COROUTINES,
    ExecutorKind.PROCESS: MAX_CHILDREN,
}

_CAPACITY_UNITS = {
    ExecutorKind.THREAD: ("slot",),
    ExecutorKind.ASYNC: ("task",),
    ExecutorKind.PROCESS: ("child process", "child processes"),
}

#: How often a long run of ``--burst`` does what a new run from cron would have done.
BURST_INTERVAL_SECONDS = 60.0


@dataclass(frozen=True)
class QueueShare:
    """A queue that a worker serves, and its weight."""

    name: str
    weight: int = 1


def count_children() -> int:
    """Return the default number of child processes: one per CPU that this process may use."""
    return min(count_usable_cpus(), MAX_CHILDREN)


@dataclass(frozen=True)
class WorkerOptions:
    """The options of one worker. Raises ``InvalidOption`` for an invalid value.

    Args:
        queues: At least one queue.
        concurrency: The size of the thread pool.
        async_concurrency: The maximum number of handlers on the event loop.
        child_processes: The size of the process pool.
        database: The alias of the jobs database.
        until_empty: Exit when the queues have no jobs that this worker could run, now or later.
        is_burst: With ``until_empty``, only wait for the jobs that are due.
        is_in_process: The process, and any abandoned handler, lives on when the worker exits.
        types: Names or patterns of the job types to run. Empty means all.
        exclude_types: Names or patterns of the job types to skip.
        is_strict: Serve the queues in order instead of by weight.
        max_jobs: Exit after running this many jobs.
        max_memory_mb: Exit when resident memory exceeds this many MiB.
        max_hung: Exit when this many abandoned handlers are still running. Defaults to half of ``concurrency``.
        max_connections: The limit for which ``connection_budget.fit_connections()`` sizes the pools.
        spare_connections: How many of ``max_connections`` the pools leave unused.
        has_run_checks: Whether this process ran the system checks. Child processes then import the same modules.
        name: A label. A worker is identified by its row, which is new at every start.
    """

    #: Whether the process pool is Celery's own worker. It commits each start first, and its queues can change.
    is_celery: ClassVar[bool] = False

    queues: tuple[QueueShare, ...]
    concurrency: int = 10
    async_concurrency: int = 100
    child_processes: int = field(default_factory=count_children)
    database: str = field(default_factory=lambda: get_settings().database)
    until_empty: bool = False
    types: tuple[str, ...] = ()
    exclude_types: tuple[str, ...] = ()
    is_strict: bool = False
    max_jobs: int | None = None
    max_memory_mb: int | None = None
    max_hung: int | None = None
    name: str = field(default_factory=lambda: f"{socket.gethostname()}:{os.getpid()}")
    settings: Settings = field(default_factory=get_settings)
    max_connections: int | None = None
    spare_connections: int = 0
    has_run_checks: bool = False
    is_burst: bool = False
    is_in_process: bool = False

    def __post_init__(self) -> None:
        if not 1 <= self.concurrency <= MAX_SLOTS:
            raise InvalidOption(f"--concurrency must be between 1 and {MAX_SLOTS:,}, got {self.concurrency}.")
        if not 1 <= self.async_concurrency <= MAX_COROUTINES:
            raise InvalidOption(
                f"--async-concurrency must be between 1 and {MAX_COROUTINES:,}, got {self.async_concurrency}."
            )
        if not 1 <= self.child_processes <= MAX_CHILDREN:
            raise InvalidOption(f"--child-processes must be between 1 and {MAX_CHILDREN}, got {self.child_processes}.")
        for limit, name in (
            (self.max_jobs, "--max-jobs"),
            (self.max_memory_mb, "--max-memory"),
            (self.max_hung, "max_hung"),
            (self.max_connections, "--max-connections"),
        ):
            if limit is not None and limit < 1:
                raise InvalidOption(f"{name} must be at least 1, got {limit}. Omit it for no limit.")
        if not self.queues:
            raise InvalidOption("A worker needs at least one queue, for example --queues default.")
        if weighted := [share for share in self.queues if self.is_strict and share.weight != 1]:
            raise InvalidOption(
                f"Queue weights can't be used with --strict. Remove ':{weighted[0].weight}' from "
                f"{weighted[0].name!r}, or remove --strict."
            )
        self.job_type_names()

    def describe_queues(self) -> str:
        """Return text such as ``default (weight 1), critical (weight 5)``."""
        names = {ALL_QUEUES: "all other queues" if self.named_queues else "all queues"}
        if self.is_strict:
            return ", then ".join(names.get(share.name, share.name) for share in self.queues)
        return ", ".join(f"{names.get(share.name, share.name)} (weight {share.weight})" for share in self.queues)

    @cached_property
    def serves_all_queues(self) -> bool:
        return any(share.name == ALL_QUEUES for share in self.queues)

    @property
    def named_queues(self) -> list[str]:
        return [share.name for share in self.queues if share.name != ALL_QUEUES]

    def position_of(self, queue: str) -> int:
        """Return the index in ``queues`` of the entry that covers a served queue."""
        names = [share.name for share in self.queues]
        other = ALL_QUEUES if self.serves_all_queues else self.settings.default_queue
        return names.index(queue if queue in names else other)

    def weight_of(self, queue: str) -> int:
        return self.queues[self.position_of(queue)].weight

    @property
    def kinds(self) -> list[ExecutorKind]:
        """The kinds of pool that the job types need. Threads if there are no job types."""
        job_types = [registry.get(name) for name in self.job_type_names()]
        queues = [share.name for share in self.queues]
        if self.serves_all_queues:
            queues += self.settings.queues or ()
        needed = {self.kind_of(job_type, queue) for job_type in job_types for queue in queues}
        return [kind for kind in ExecutorKind if kind in needed] or [ExecutorKind.THREAD]

    @property
    def capacity(self) -> int:
        return sum(map(self.capacity_of, self.kinds))

    def describe_capacity(self) -> str:
        """Return text such as ``10 slots, 100 tasks, 2 child processes``."""
        return ", ".join(counted(self.capacity_of(kind), *_CAPACITY_UNITS[kind]) for kind in self.kinds)

    def serves(self, job_type: JobType, queue: str) -> bool:
        """Otherwise each outbox or forwarding job type would add a claim to every poll of every queue."""
        return queue == OUTBOX_QUEUE or not is_delivery(job_type.name)

    @property
    def throttles(self) -> Mapping[str, Throttle]:
        """This worker's own rate limits, by the name of the job type."""
        return {}

    def list_weights(self, queues: Iterable[str]) -> dict[str, int]:
        """Return the queues to show in the worker's row, with their weights."""
        return {name: self.weight_of(name) for name in queues}

    def kind_of(self, job_type: JobType, queue: str) -> ExecutorKind:
        declared = (self.settings.queues or {}).get(queue)
        queue_executor = declared.executor if declared else None
        return choose_executor(job_type.executor, queue_executor, is_async=job_type.is_async)

    def capacity_of(self, kind: ExecutorKind) -> int:
        match kind:
            case ExecutorKind.ASYNC:
                return self.async_concurrency
            case ExecutorKind.PROCESS:
                return self.child_processes
        return self.concurrency

    def max_capacity_of(self, kind: ExecutorKind) -> int:
        """Return the largest size that an operator can give a pool."""
        if self.max_connections is None or kind is ExecutorKind.ASYNC:
            return MAX_CAPACITY[kind]
        return min(self.capacity_of(kind) + self.spare_connections, MAX_CAPACITY[kind])

    def job_type_names(self) -> list[str]:
        """Return the names and aliases of the job types to run."""
        return choose_names(self.types, self.exclude_types)


def parse_queues(text: str) -> tuple[QueueShare, ...]:
    """Parse ``default,critical:5``. Raises ``InvalidOption`` or ``InvalidName``."""
    shares = []
    for part in filter(None, (part.strip() for part in text.split(","))):
        name, colon, weight = part.rpartition(":")
        if not colon:
            name, weight = part, "1"
        if not (weight.isascii() and weight.isdigit() and 1 <= int(weight) <= MAX_WEIGHT):
            raise InvalidOption(
                f"Invalid queue weight in {part!r}. Use an integer between 1 and {MAX_WEIGHT:,}, for example {name}:5."
            )
        if name != ALL_QUEUES:
            check_queue_name(name)
        shares.append(QueueShare(name, int(weight)))
    names = [share.name for share in shares]
    if not names:
        raise InvalidOption("No queue was given. Use, for example, --queues default,critical:5.")
    if repeated := {name for name in names if names.count(name) > 1}:
        raise InvalidOption(f"Each queue can be listed only once. Duplicates: {', '.join(sorted(repeated))}.")
    return tuple(shares)


def parse_patterns(text: str) -> tuple[str, ...]:
    """Parse ``mail.*,shop.charge``. Raises ``InvalidOption`` if it is empty."""
    patterns = tuple(filter(None, (part.strip() for part in text.split(","))))
    if not patterns:
        raise InvalidOption("No job type was given. Use names or patterns, for example 'mail.*,shop.charge'.")
    return patterns


def choose_names(types: Sequence[str], exclude_types: Sequence[str]) -> list[str]:
    """Return the names and aliases of the job types that match ``types`` (all if empty) but not ``exclude_types``.

    Raises ``InvalidOption`` if a pattern matches nothing, or no job type is left.
    """
    known = registry.all()
    for pattern in (*types, *exclude_types):
        if not any(_matches(job_type, pattern) for job_type in known):
            raise InvalidOption(f"No job type matches {pattern!r}. {suggest(pattern, registry.names())}".rstrip())
    selected = {
        job_type
        for job_type in known
        if (not types or _matches(job_type, *types)) and not _matches(job_type, *exclude_types)
    }
    if exclude_types and not selected:
        raise InvalidOption(f"No job types are left after excluding {', '.join(exclude_types)}.")
    return [name for name in registry.names() if registry.get(name) in selected]


def _matches(job_type: JobType, *patterns: str) -> bool:
    return any(fnmatchcase(name, pattern) for name in job_type.names for pattern in patterns)
