"""The lists of maintenance tasks. Workers run all of them, and the scheduler and the reaper each run a subset."""

from django_pgbroker.maintenance.blocked_sweeper import BlockedSweeper
from django_pgbroker.maintenance.deferred import DeferredResolver
from django_pgbroker.maintenance.duty import MaintenanceTask
from django_pgbroker.maintenance.error_groups import ErrorGrouper, ErrorPruner
from django_pgbroker.maintenance.expirer import Expirer
from django_pgbroker.maintenance.frozen_sessions import FrozenSessions
from django_pgbroker.maintenance.gatekeeper import Gatekeeper
from django_pgbroker.maintenance.group_folder import GroupFolder
from django_pgbroker.maintenance.group_sealer import GroupSealer
from django_pgbroker.maintenance.job_key_pruner import JobKeyPruner
from django_pgbroker.maintenance.limits import FairIndexer, LimitKeyPruner, LimitSweeper
from django_pgbroker.maintenance.overdue import Overdue
from django_pgbroker.maintenance.partitioner import Partitioner
from django_pgbroker.maintenance.payload_files import PayloadFilePruner
from django_pgbroker.maintenance.presence import Presence
from django_pgbroker.maintenance.promoter import Promoter
from django_pgbroker.maintenance.reclaimer import Reclaimer
from django_pgbroker.maintenance.reindexer import Reindexer
from django_pgbroker.maintenance.reorderer import Reorderer
from django_pgbroker.maintenance.resumer import Resumer
from django_pgbroker.maintenance.retention import RETENTION_TASKS
from django_pgbroker.maintenance.sampler import Sampler
from django_pgbroker.maintenance.scheduler import Scheduler, ScheduleRetrier
from django_pgbroker.maintenance.settler import Settler
from django_pgbroker.maintenance.signals import SignalSweeper
from django_pgbroker.maintenance.stat_pruner import StatPruner
from django_pgbroker.maintenance.stat_summarizer import StatSummarizer
from django_pgbroker.maintenance.unknown_types import UnknownTypes
from django_pgbroker.maintenance.workflow_pruner import WorkflowPruner

#: The tasks of ``pgbroker_scheduler``, which make jobs due.
SCHEDULER_DUTIES: tuple[type[MaintenanceTask], ...] = (
    Scheduler,
    Promoter,
    Resumer,
    GroupFolder,
    Settler,
    DeferredResolver,
    SignalSweeper,
    ScheduleRetrier,
    FrozenSessions,
)

#: The tasks of ``pgbroker_reaper``: recovery, expiry, statistics and cleanup.
REAPER_DUTIES: tuple[type[MaintenanceTask], ...] = (
    Reclaimer,
    Expirer,
    Gatekeeper,
    Overdue,
    Partitioner,
    Presence,
    *RETENTION_TASKS,
    Sampler,
    StatPruner,
    StatSummarizer,
    UnknownTypes,
    ErrorGrouper,
    ErrorPruner,
    BlockedSweeper,
    WorkflowPruner,
    GroupSealer,
    LimitSweeper,
    LimitKeyPruner,
    JobKeyPruner,
    FairIndexer,
    Reorderer,
    Reindexer,
    FrozenSessions,
    # Last, so that a storage outage doesn't keep --once from running the others.
    PayloadFilePruner,
)

#: The tasks of a worker, unless it is started with ``--no-maintenance``.
DUTIES: tuple[type[MaintenanceTask], ...] = tuple(dict.fromkeys(SCHEDULER_DUTIES + REAPER_DUTIES))
