"""Find out what became of a task in Celery's pool prefork. This needs private names of Celery and billiard."""

import math
import time
from enum import Enum, auto
from typing import Any

from billiard.pool import EX_RECYCLE, ApplyResult
from celery.concurrency.asynpool import AsynPool

from django_pgbroker.contrib.celery.internals import inner_pool

#: Far longer than a child takes to accept a task that it has read.
_ACCEPT_SECONDS = 5.0


class Whereabouts(Enum):
    #: The pool will report the task's end.
    HELD = auto()
    #: The task hasn't started, and never will.
    DROPPED = auto()
    #: The task may have started, and nothing will report its end.
    LOST = auto()


class PreforkTask:
    """The pool's record of a task that it was given."""

    def __init__(self, result: ApplyResult, pool: Any) -> None:
        self._result, self._children = result, inner_pool(pool)
        self._records, self._number = result._cache, result._job
        #: After a restart, when the task was last known to be on its way to a child.
        self._seen_at = math.inf

    @classmethod
    def find(cls, request: Any, pool: Any) -> "PreforkTask | None":
        """Return ``None`` for other pools. A project's own ``execute_using_pool()`` needn't return the record."""
        result = request._apply_result and request._apply_result()
        return cls(result, pool) if isinstance(result, ApplyResult) else None

    @property
    def is_unsent(self) -> bool:
        """No part of the task has been written to a child. Only the pool with an event loop records that."""
        return isinstance(self._children, AsynPool) and self._find_child() is None

    def locate(self) -> Whereabouts:
        if self._number not in self._records:
            return Whereabouts.LOST
        if self._result.accepted() or self._seen_at == math.inf:
            return Whereabouts.HELD
        # A task that the pool was about to send again can name a child that it was never sent to.
        child = self._find_child()
        if self._result in self._children.outbound_buffer or child.dead or child.inq._reader.poll():
            self._seen_at = time.monotonic()
        return Whereabouts.HELD if time.monotonic() - self._seen_at < _ACCEPT_SECONDS else Whereabouts.DROPPED

    def recover(self) -> Whereabouts:
        """Call this after a restart of the consumer, before the event loop reads from the child processes again.

        The pool has then forgotten the tasks that no child had accepted, and before Celery 5.7 the others too. A child
        runs whatever it was sent, so requeueing such a task would run it twice. Register it again instead.
        """
        child, is_accepted = self._find_child(), self._result.accepted()
        if not is_accepted and (child is None or child.dead):  # It was never sent, or its pipe has been replaced.
            return Whereabouts.DROPPED
        # A child that has reached its limit leaves the task in the pipe, which its successor inherits.
        reader = next((each for each in inner_pool(self._children) if child and each.inq is child.inq), None)
        if not (reader and (reader is child or (child.exitcode == EX_RECYCLE and not is_accepted))):
            return self.locate() if is_accepted else Whereabouts.LOST
        self._records[self._number], self._seen_at = self._result, time.monotonic()
        self._busy_pipes.add(self._find_child(successor=reader).inqW_fd)
        return Whereabouts.HELD

    def discard(self) -> None:
        self._result.discard()
        if self._seen_at < math.inf:
            self._busy_pipes.discard(self._find_child().inqW_fd)

    def _find_child(self, successor: Any = None) -> Any:
        """Return the process that the task was sent to, after replacing it with a ``successor``."""
        if successor:
            self._result._write_to = self._result._scheduled_for = successor
        return self._result._write_to

    @property
    def _busy_pipes(self) -> Any:
        return self._children._busy_workers
