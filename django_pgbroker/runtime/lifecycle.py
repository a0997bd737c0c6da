"""Internal signals for the stages of a worker and for actions on jobs. Adapters in ``contrib`` receive them."""

from enum import Enum, auto

from django.dispatch import Signal


class WorkerEvent(Enum):
    """``READY``, ``HEARTBEAT`` and ``DRAINING`` are sent from the signal thread, so they can't delay the worker."""

    STARTING = auto()
    #: The worker is connected, and creates the rows of its queues. A receiver can return more queues to serve.
    DECLARING = auto()
    READY = auto()
    HEARTBEAT = auto()
    DRAINING = auto()
    STOPPED = auto()
    CHILD_STARTED = auto()
    CHILD_STOPPING = auto()


#: Passes ``event``, and for ``STARTING`` and ``DECLARING`` the worker's ``options``.
worker_event = Signal()

#: Passes ``jobs`` and ``using``, before the commit. No worker will report these jobs, because none had claimed them.
waiting_jobs_cancelled = Signal()

#: Passes the locked ``jobs`` and ``using``. A receiver returns the reasons not to redrive some of them, by ID.
redrive_requested = Signal()

#: Passes ``jobs`` and ``using``, before the commit, so no worker has claimed them yet.
jobs_redriven = Signal()

#: Passes ``using``, after ``migrate`` or a worker has created the rows of the declared queues.
names_declared = Signal()

#: Passes ``using``, at the end of ``migrate``.
database_migrated = Signal()

#: A receiver returns the names of the project's Celery tasks, on any broker.
task_names_wanted = Signal()

#: Passes the name of a Celery ``task``. A receiver returns the names of its positional parameters.
task_parameters_wanted = Signal()

#: Passes the name of a ``schedule``. A receiver returns the ``Call`` of its entry in ``beat_schedule``, or ``None``.
beat_call_wanted = Signal()
