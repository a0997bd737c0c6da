"""An internal signal for the stages of a worker and of its child processes. Adapters in ``contrib`` receive it."""

from enum import Enum, auto

from django.dispatch import Signal


class WorkerEvent(Enum):
    """``READY``, ``HEARTBEAT`` and ``DRAINING`` are sent from the signal thread, so they can't delay the worker."""

    STARTING = auto()
    READY = auto()
    HEARTBEAT = auto()
    DRAINING = auto()
    STOPPED = auto()
    CHILD_STARTED = auto()
    CHILD_STOPPING = auto()


#: Passes ``event``, and for ``STARTING`` the worker's ``options``.
worker_event = Signal()
