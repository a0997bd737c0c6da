"""The lists of maintenance tasks. Workers run all of them, and the scheduler and the reaper each run a subset."""

from django_pgbroker.maintenance.alerts import Alerter
from django_pgbroker.maintenance.base import MaintenanceTask
from django_pgbroker.maintenance.breakers import BreakerMonitor
from django_pgbroker.maintenance.error_groups import ErrorAggregator, ErrorGroupPruner
from django_pgbroker.maintenance.limits import FairIndexer, JobKeyPruner, LimitKeyPruner, LimitSweeper
from django_pgbroker.maintenance.queues import QueueReorderer, QueueResumer
from django_pgbroker.maintenance.reclaim import OverdueJobMonitor, Reclaimer
from django_pgbroker.maintenance.retention import RETENTION_TASKS, PayloadFilePruner, WorkflowPruner
from django_pgbroker.maintenance.scheduler import Scheduler, ScheduleRetrier
from django_pgbroker.maintenance.stalls import StallMonitor
from django_pgbroker.maintenance.statistics import QueueSampler, StatPruner, StatSummarizer
from django_pgbroker.maintenance.tables import Partitioner, Reindexer
from django_pgbroker.maintenance.waiting_jobs import Expirer, Promoter, UnknownTypeParker
from django_pgbroker.maintenance.workers import FrozenSessionTerminator, WorkerMonitor
from django_pgbroker.maintenance.workflows import (
    DeadlineStarter,
    DeferredDependencyResolver,
    DependencyUpdater,
    GroupAggregator,
    GroupSealer,
    SignalSweeper,
    WorkflowRepairer,
)

#: The tasks of ``pgbroker_scheduler``, which make jobs due.
SCHEDULER_TASKS: tuple[type[MaintenanceTask], ...] = (
    Scheduler,
    Promoter,
    QueueResumer,
    GroupAggregator,
    DependencyUpdater,
    DeadlineStarter,
    DeferredDependencyResolver,
    SignalSweeper,
    ScheduleRetrier,
    FrozenSessionTerminator,
)

#: The tasks of ``pgbroker_reaper``: recovery, expiry, statistics and cleanup.
REAPER_TASKS: tuple[type[MaintenanceTask], ...] = (
    Reclaimer,
    Expirer,
    BreakerMonitor,
    OverdueJobMonitor,
    Partitioner,
    WorkerMonitor,
    *RETENTION_TASKS,
    QueueSampler,
    StatPruner,
    StatSummarizer,
    UnknownTypeParker,
    ErrorAggregator,
    ErrorGroupPruner,
    WorkflowRepairer,
    WorkflowPruner,
    GroupSealer,
    LimitSweeper,
    LimitKeyPruner,
    JobKeyPruner,
    FairIndexer,
    QueueReorderer,
    Reindexer,
    FrozenSessionTerminator,
    StallMonitor,
    Alerter,
    # Last, so that a storage outage doesn't keep --once from running the others.
    PayloadFilePruner,
)

#: The tasks of a worker, unless it is started with ``--no-maintenance``.
ALL_TASKS: tuple[type[MaintenanceTask], ...] = tuple(dict.fromkeys(SCHEDULER_TASKS + REAPER_TASKS))

#: The tasks that act on the outcomes of jobs. A worker with ``--burst`` runs them again before it exits.
FOLLOW_UP_TASKS: tuple[type[MaintenanceTask], ...] = (
    GroupAggregator,
    DependencyUpdater,
    DeadlineStarter,
    DeferredDependencyResolver,
    SignalSweeper,
    Reclaimer,
    BreakerMonitor,
    ErrorAggregator,
    LimitSweeper,
    StallMonitor,
    Alerter,
)
