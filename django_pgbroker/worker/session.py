"""Register a worker, and hold the connection for its poll cycles."""

import os
import socket
import sys
from collections.abc import Callable, Container, Iterable, Mapping
from contextlib import nullcontext
from dataclasses import InitVar, dataclass, field
from uuid import uuid4

from django.db import OperationalError, connections

from django_pgbroker import telemetry
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.failures.breakers import StoredBreaker
from django_pgbroker.domain.names import OUTBOX_PREFIX, OUTBOX_QUEUE
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.version import __version__
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.clocks import DatabaseClock
from django_pgbroker.runtime.db.pooled_gateway import pooler_of
from django_pgbroker.runtime.db.poolers import Pooler
from django_pgbroker.runtime.declarations import list_declared_breakers, sync_limits
from django_pgbroker.runtime.lifecycle import WorkerEvent, worker_event
from django_pgbroker.runtime.names import declare_names
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.database_roles import require_worker_access
from django_pgbroker.store.failures.breakers import declare_breakers
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.names import find_job_type_ids, find_other_queues, find_queue_ids
from django_pgbroker.store.unknown_types import wake_known_jobs
from django_pgbroker.store.workers import (
    find_pending_types,
    find_retry_types,
    has_unfinished_work,
    is_registered,
    mark_worker_stopped,
    register_worker,
    set_worker_queues,
    terminate_backend,
)
from django_pgbroker.tenancy import all_tenants
from django_pgbroker.worker.connections import WorkerConnections
from django_pgbroker.worker.fetching.poller import QueuePoller
from django_pgbroker.worker.fetching.schedule import Share
from django_pgbroker.worker.fetching.throttle import Throttle
from django_pgbroker.worker.handlers.link import Directory
from django_pgbroker.worker.options import WorkerOptions
from django_pgbroker.worker.transfers import Transfers

_EXIT_TIMEOUT_SECONDS = 3.0

#: A new worker requeues this many jobs that were parked because no worker knew their type. Maintenance does the rest.
_WAKE_BATCH = 1000


@dataclass
class Session:
    """A registered worker. ``worker_id`` survives reconnects. There is a poller for each queue and pool."""

    options: WorkerOptions
    gateway: Gateway
    worker_id: int
    directory: Directory
    pollers: list[QueuePoller]
    clock: DatabaseClock
    breakers: list[StoredBreaker] = field(default_factory=list)
    #: Identifies the worker's row, because a restore or a failover can give ``worker_id`` to another worker.
    registration: str | None = None
    register: Callable[[Gateway], tuple[int, float]] | None = None
    #: Queues to serve once they exist, because their tasks used to be in the default queue.
    implied_queues: frozenset[str] = frozenset()
    opened: InitVar[WorkerConnections | None] = None
    transfers: Transfers = field(default_factory=Transfers)

    def __post_init__(self, opened: WorkerConnections | None) -> None:
        self.connections = opened or WorkerConnections(self.options)
        self._has_unrecorded_queues = False
        #: The IDs of the job types that child processes can't run, each with the cause. Any thread can replace it.
        self.missing_in_children: Mapping[int, str] = {}
        #: The missing job types that the pollers leave out.
        self._skipped: frozenset[int] = frozenset()
        self.directory.worker_id = self.worker_id
        self.process_id = self.gateway.process_id

    @property
    def kinds(self) -> list[ExecutorKind]:
        """The kinds of pool to start. A queue that is created later can need any that the job types use."""
        if self.options.serves_all_queues or self.options.is_celery:
            return self.options.kinds
        return list(dict.fromkeys(poller.kind for poller in self.pollers))

    def reconnect(self) -> None:
        """Replace a lost connection and terminate its backend.

        Otherwise a poll cycle that was waiting for a lock could still commit claims that the worker never receives.
        Behind a pooler this is not possible: see ``recovery.LateCommitRecovery``.
        """
        lost_process_id = self.process_id
        self.close()
        self.gateway = self.connections.open()
        self.process_id = self.gateway.process_id
        if lost_process_id is not None:
            terminate_backend(self.gateway, lost_process_id)

    def ensure_registered(self, gateway: Gateway) -> bool:
        """Register again if the worker's row is gone. Until then, the worker's claims return no jobs.

        Return ``False`` if that is unsafe, because an ID that the worker remembers may now mean something else.
        """
        if self.register is None or is_registered(gateway, self.worker_id, self.registration):
            return True
        queues = {name: queue_id for queue_id, name in self.directory.queues.items()}
        type_ids = find_job_type_ids(
            gateway, [name for each in self.directory.job_types.values() for name in each.names]
        )
        job_types = {type_id: registry.find(name) for name, type_id in type_ids.items()}
        if find_queue_ids(gateway, queues) != queues or job_types != self.directory.job_types:
            return False
        if [each.id for each in _declare_breakers(gateway)] != [each.id for each in self.breakers]:
            return False
        self.worker_id, _ = self.register(gateway)
        self.directory.worker_id = self.worker_id
        message = "The worker's row was missing, for example after a restore or a failover. Registered again."
        self._has_unrecorded_queues = True
        telemetry.warning("worker.registered_again", message, worker=self.worker_id)
        return True

    @property
    def expects_queues(self) -> bool:
        return self.options.serves_all_queues or not self.implied_queues.issubset(self.directory.queues.values())

    def accepts(self, queue: str | None) -> bool:
        return self.options.serves_all_queues or queue in self.implied_queues

    def add_new_queues(self) -> list[QueuePoller]:
        """Start to serve the queues that were created since the last call, and return their pollers."""
        pollers = []
        others = find_other_queues(self.gateway, self.directory.queues)
        if queue_ids := {name: each for name, each in others.items() if self.accepts(name)}:
            # Replaced and not changed, because other threads read it.
            self.directory.queues = {**self.directory.queues, **{each: name for name, each in queue_ids.items()}}
            pollers = _make_pollers(self.options, self.directory, queue_ids, self._skipped)
            kinds = self.kinds
            self.pollers += (pollers := [each for each in pollers if each.kind in kinds])
            self._has_unrecorded_queues = True
            telemetry.info("worker.queues_added", "Serving new queues.", queues=", ".join(queue_ids))
        return pollers

    def change_options(self, options: WorkerOptions) -> None:
        """Serve other queues and more job types, with new pollers. The names of earlier queues stay known."""
        try:
            _declare(options)
        except OperationalError:  # On a full server, workers would wait for a third connection forever.
            self.close()
            _declare(options)
            self.reconnect()
        queue_ids = find_queue_ids(self.gateway, options.named_queues)
        job_types = _find_job_types(self.gateway, options)
        self.options = options
        self.directory.queues = {**self.directory.queues, **{each: name for name, each in queue_ids.items()}}
        self.directory.job_types = {**self.directory.job_types, **job_types}
        self.pollers = _make_pollers(options, self.directory, queue_ids, self._skipped)
        self._has_unrecorded_queues = True

    def find_throttle(self, claim: ClaimedJob) -> Throttle | None:
        throttles = self.options.throttles
        return throttles.get(self.directory.job_types[claim.job_type_id].name) if throttles else None

    @property
    def has_new_missing_types(self) -> bool:
        return self.missing_in_children.keys() != self._skipped

    def skip_missing_types(self) -> None:
        """Claim no jobs that child processes can't run, and resume those that they can, with new pollers."""
        if not self.has_new_missing_types:
            return
        missing = self.missing_in_children
        previous, self._skipped = self._skipped, frozenset(missing)
        queue_ids = {poller.name: poller.queue_id for poller in self.pollers}
        self.pollers = _make_pollers(self.options, self.directory, queue_ids, self._skipped)
        self._has_unrecorded_queues = True
        added = self._skipped - previous
        for cause in sorted({missing[each] for each in added}):
            if names := self._name_process_types(each for each in added if missing[each] == cause):
                hint = " Run Celery tasks with `celery worker`." if "celery" in sys.modules else ""
                message = (
                    f"Child processes can't run these job types, so this worker leaves their jobs waiting. "
                    f"{cause.rstrip('.')}. Make the settings and the handlers importable in a new process, or use "
                    f"executor='thread'.{hint}"
                )
                telemetry.error("worker.job_types_skipped", message, job_types=names)
        if names := self._name_process_types(previous - self._skipped):
            telemetry.info("worker.job_types_resumed", "Child processes can run these job types now.", job_types=names)

    def _name_process_types(self, type_ids: Iterable[int]) -> str:
        """List those that this worker would run in a child process."""
        queues = [*self.directory.queues.values()]
        names = {
            job_type.name
            for job_type in map(self.directory.job_types.__getitem__, type_ids)
            if any(self.options.kind_of(job_type, queue) is ExecutorKind.PROCESS for queue in queues)
        }
        return ", ".join(sorted(names))

    def _find_runnable(self, queue: str) -> dict[int, JobType]:
        """Return the job types by ID, without those that are skipped in this queue."""
        return {
            type_id: job_type
            for type_id, job_type in self.directory.job_types.items()
            if type_id not in self._skipped or self.options.kind_of(job_type, queue) is not ExecutorKind.PROCESS
        }

    def record_queues(self) -> None:
        """Show new queues in the worker's row. If it is locked, the next call tries again."""
        if self._has_unrecorded_queues:
            weights = self.options.list_weights(self.directory.queues.values())
            type_ids = self.directory.job_types.keys() - self._skipped
            if self._skipped:
                type_ids = type_ids.union(*map(self._find_runnable, self.directory.queues.values()))
            self._has_unrecorded_queues = not set_worker_queues(
                self.gateway,
                self.worker_id,
                self.registration,
                weights,
                sorted(type_ids),
                at_most_once_type_ids=self.directory.at_most_once_type_ids,
            )

    def ping(self) -> None:
        self.gateway.connection.execute("select 1", prepare=False)

    def shorten_timeout(self) -> None:
        """Shorten the connection's response timeout, because the worker is exiting. Safe in a signal handler."""
        self.gateway.set_response_timeout(_EXIT_TIMEOUT_SECONDS)

    def expect(self, queue_id: int, due_at: float) -> None:
        """Poll a queue at the monotonic time ``due_at``."""
        for poller in self.pollers:
            if poller.queue_id == queue_id:
                poller.expect(due_at)

    def expect_limited_jobs(self, queue_ids: Container[int], now: float) -> None:
        """Poll these queues now, so that the poll cycle that releases a limit also claims the waiting jobs."""
        for poller in self.pollers:
            if poller.queue_id in queue_ids and poller.limits.has_seen_limited_jobs:
                poller.limits.expect_limited_jobs(now)
                poller.schedule.set_claim(now)

    def expect_dependents(self, queues: Container[str], jobs: int, now: float) -> None:
        """Poll these queues now, so that the poll cycle that unblocks jobs also claims them."""
        for poller in self.pollers:
            if poller.name in queues:
                poller.schedule.expect_share(Share(jobs), now)

    def has_unfinished_work(self) -> bool:
        """Return whether a queue has jobs that this worker could run now or, without ``--burst``, later."""
        return any(
            has_unfinished_work(
                self.gateway,
                queue_id,
                {type_id: each.version for type_id, each in self._find_runnable(name).items()},
                only_due=self.options.is_burst,
            )
            for queue_id, name in self.directory.queues.items()
        )

    def log_remaining_jobs(self) -> None:
        for queue_id, name in self.directory.queues.items():
            if job_types := find_pending_types(self.gateway, queue_id):
                message = (
                    "Jobs remain in the queue. It is paused, its circuit breaker is open, or this worker doesn't "
                    "run their job types or versions."
                )
                telemetry.warning("worker.left_jobs", message, queue=name, job_types=", ".join(job_types))
            if not self.options.is_burst and (job_types := find_retry_types(self.gateway, queue_id)):
                message = "Jobs that wait for a retry remain in the queue. Run a worker again when they are due."
                telemetry.warning("worker.left_jobs", message, queue=name, job_types=", ".join(job_types))

    def end(self, reason: str) -> None:
        """Mark the worker's row as stopped, and disconnect."""
        mark_worker_stopped(self.gateway, self.worker_id, reason, self.registration)
        self.close()

    def close(self) -> None:
        self.gateway.connection.close()


def open_session(options: WorkerOptions, opened: WorkerConnections | None = None) -> Session:
    """Connect, create the queue and job type rows, and register the worker.

    Raises ``ConfigurationError`` if the options conflict with the settings.
    """
    _check_queues(options)
    require_worker_access(CallerGateway(options.database))
    implied = _declare(options)
    with opened.borrow() if opened else nullcontext():  # A worker needs both of its connections before it registers.
        gateway = (opened or WorkerConnections(options)).open()
    if (pooler := pooler_of(gateway)) is not Pooler.NONE:
        telemetry.info("worker.pooler_found", pooler.description, pooler=pooler.value)
    queue_ids = (
        find_other_queues(gateway, ())
        if options.serves_all_queues
        else find_queue_ids(gateway, [*options.named_queues, *implied])
    )
    directory = Directory(
        job_types=_find_job_types(gateway, options),
        queues={queue_id: name for name, queue_id in queue_ids.items()},
        database=options.database,
    )
    pollers = _make_pollers(options, directory, queue_ids)
    breakers = _declare_breakers(gateway)
    clock = DatabaseClock()
    registration = str(uuid4())

    def register(gateway: Gateway) -> tuple[int, float]:
        return register_worker(
            gateway,
            registration=registration,
            name=options.name,
            hostname=socket.gethostname(),
            process_id=os.getpid(),
            version=__version__,
            queues=options.list_weights(directory.queues.values()),
            job_type_ids=directory.job_types,
            concurrency=sum(options.capacity_of(kind) for kind in {poller.kind for poller in pollers}),
            heartbeat_seconds=options.settings.heartbeat_seconds,
            is_celery=options.is_celery,
            at_most_once_type_ids=directory.at_most_once_type_ids,
        )

    worker_id, epoch_seconds = register(gateway)
    clock.learn(epoch_seconds)
    wake_known_jobs(gateway, _WAKE_BATCH)
    count = len(directory.job_types)
    telemetry.info("worker.started", "Worker started.", worker=worker_id, name=options.name, job_types=count)
    return Session(
        options, gateway, worker_id, directory, pollers, clock, breakers, registration, register, implied, opened
    )


def _declare(options: WorkerOptions) -> frozenset[str]:
    """Store what the code declares, and return the implied queues."""
    # Otherwise the outbox would seem to have no worker until its first job.
    outbox = [OUTBOX_QUEUE] if options.serves_all_queues and options.settings.uses_outbox else []
    with all_tenants():
        declare_names(options.database, queues=[*options.named_queues, *outbox])
        responses = worker_event.send(None, event=WorkerEvent.DECLARING, options=options)
        sync_limits(options.database)
    if not connections[options.database].in_atomic_block:
        connections[options.database].close()
    return frozenset(name for _, names in responses for name in names or ())


def _find_job_types(gateway: Gateway, options: WorkerOptions) -> dict[int, JobType]:
    return {each: registry.get(name) for name, each in find_job_type_ids(gateway, options.job_type_names()).items()}


def _declare_breakers(gateway: Gateway) -> list[StoredBreaker]:
    declared = list_declared_breakers()
    return declare_breakers(gateway, declared) if declared else []


def _make_pollers(
    options: WorkerOptions, directory: Directory, queue_ids: Mapping[str, int], skipped: Container[int] = ()
) -> list[QueuePoller]:
    """Return a poller per queue and pool. Chunked job types get their own, because many claims fill one slot.

    So do throttled job types, whose polls wait for a token. The pollers of child processes leave out the job types in
    ``skipped``.
    """
    throttles = {
        type_id: throttle
        for type_id, each in directory.job_types.items()
        if (throttle := options.throttles.get(each.name))
    }
    types_of: dict[tuple[str, ExecutorKind, int], list[int]] = {}
    for name in queue_ids:
        for type_id, job_type in directory.job_types.items():
            if options.serves(job_type, name):
                kind = options.kind_of(job_type, name)
                is_alone = job_type.chunk or type_id in throttles
                type_ids = types_of.setdefault((name, kind, type_id if is_alone else 0), [])
                if type_id not in skipped or kind is not ExecutorKind.PROCESS:
                    type_ids.append(type_id)
    if not types_of:
        types_of = {(name, options.kinds[0], 0): [] for name in queue_ids}
    settings = options.settings
    fair = {name for name, declared in (settings.queues or {}).items() if declared.fair}
    kinds = list(ExecutorKind)
    return [
        QueuePoller(
            name, options.weight_of(name), queue_ids[name], settings.poll_min_seconds,
            settings.poll_max_seconds, kind=kind, job_type_ids=array_of_integers(type_ids),
            versions=array_of_integers(directory.job_types[type_id].version for type_id in type_ids),
            retry_share=settings.retry_share_of(name), chunk=directory.chunks.get(alone, 1),
            chunk_wait_seconds=directory.job_types[alone].chunk_wait_seconds if alone else None,
            is_fair=name in fair, throttle=throttles.get(alone),
            batches_sequences=bool(alone) and directory.job_types[alone].name.startswith(OUTBOX_PREFIX),
        )
        for (name, kind, alone), type_ids in sorted(
            types_of.items(), key=lambda each: (kinds.index(each[0][1]), options.position_of(each[0][0]), each[0][2])
        )
    ]  # fmt: skip


def _check_queues(options: WorkerOptions) -> None:
    declared = options.settings.queues
    unknown = [name for name in options.named_queues if declared is not None and name not in declared]
    if unknown:
        raise ConfigurationError(
            f"Unknown queue {unknown[0]!r}. Add it to PGBROKER['QUEUES'] or use one of: "
            f"{', '.join(sorted(declared or ()))}."
        )
