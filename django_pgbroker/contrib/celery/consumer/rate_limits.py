"""Tell a worker's own rate limits from those that all workers share, in its main process.

A task's declared limit, one that was raised at startup, and a command for all workers are stored in the database. Any
other change is the worker's own.
"""

import math
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from celery.utils.time import rate

from django_pgbroker import telemetry
from django_pgbroker.contrib.celery.consumer.link import OwnLimit, RateLimitChanged
from django_pgbroker.contrib.celery.control import is_addressed, is_for_all_workers
from django_pgbroker.contrib.celery.names import job_type_name
from django_pgbroker.domain.limits.rules import MAX_RATE


class RateLimits:
    def __init__(self, worker: Any) -> None:
        self._worker = worker
        self._tasks = worker.app.tasks
        self._declared = {name: task.rate_limit for name, task in self._tasks.items()}
        #: The values of the commands for all workers.
        self._stored: dict[str, Any] = {}
        #: The tasks whose last command was for this worker. Its value counts even if it is the declared one.
        self._addressed: set[str] = set()
        self._logged: dict[str, OwnLimit | None] = {}

    def find_declared(self, name: str) -> Any:
        return self._declared.setdefault(name, self._tasks[name].rate_limit)

    def declare_raised(self) -> None:
        """Treat a limit that was raised while the worker started as declared. As its own, it would have no effect."""
        for name, task in self._tasks.items():
            if 0 < _parse(self.find_declared(name)) < (_parse(task.rate_limit) or math.inf):
                self._declared[name] = task.rate_limit
                self._worker.consumer.task_buckets.pop(name, None)  # It may have been made for the old value.

    @contextmanager
    def as_declared(self) -> Iterator[None]:
        """Hide what bootsteps have changed, for a fork that registers the job types."""
        own = {name: task.rate_limit for name, task in self._tasks.items()}
        changed = [name for name, value in own.items() if value != self.find_declared(name)]
        for name in changed:
            self._tasks[name].rate_limit = self._declared[name]
        try:
            yield
        finally:
            for name in changed:
                self._tasks[name].rate_limit = own[name]

    def note_command(self, message: Any) -> RateLimitChanged | None:
        """Call this after Celery has run a command. Return the limit to store, if it set one for all workers."""
        try:
            command = message.payload
            if command["method"] != "rate_limit" or not is_addressed(self._worker.hostname, command):
                return None
            name, value = command["arguments"]["task_name"], command["arguments"]["rate_limit"]
            if self._tasks[name].rate_limit != value:  # Celery has refused the value.
                return None
        except Exception:  # Celery has logged an invalid command.
            return None
        if not is_for_all_workers(command):
            self._addressed.add(name)
            return None
        self._addressed.discard(name)
        self._stored[name] = value
        return None if self._worker.disable_rate_limits else RateLimitChanged(name, value)

    def find_own(self, name: str) -> OwnLimit | None:
        limit = self._read(name)
        return limit if limit and limit.per_second else None

    def list_own(self) -> dict[str, OwnLimit]:
        """Also warn of each new value that has no effect."""
        for name in list(self._tasks):
            before, self._logged[name] = self._logged.get(name), (limit := self._read(name))
            if limit and limit != before and 0 < self._read_shared(name) < (limit.per_second or MAX_RATE):
                message = (
                    "A rate limit for one worker can't raise the limit that all workers share. To raise that, call "
                    "control.rate_limit() without a destination."
                )
                telemetry.warning("celery.rate_limit_capped", message, job_type=job_type_name(name))
        return {name: limit for name in self._logged if (limit := self.find_own(name))}

    def _read(self, name: str) -> OwnLimit | None:
        """Return the value that replaces the shared one here. A rate of 0 means that the limit is off."""
        if self._worker.disable_rate_limits or name not in self._tasks:
            return None
        shared, per_second = self._read_shared(name), _parse(self._tasks[name].rate_limit)
        bucket = self._worker.consumer.task_buckets.get(name)  # A bootstep can replace it.
        if (fill_rate := _parse(getattr(bucket, "fill_rate", shared))) != shared and per_second in (shared, fill_rate):
            return OwnLimit(fill_rate, max(getattr(bucket, "capacity", 1), 1))
        return OwnLimit(per_second) if per_second != shared or name in self._addressed else None

    def _read_shared(self, name: str) -> float:
        return _parse(self._stored.get(name, self.find_declared(name)))


def _parse(value: Any) -> float:
    """Return the tasks per second, or 0 for no limit or an invalid one."""
    try:
        return float(min(per_second, MAX_RATE)) if (per_second := rate(value)) > 0 else 0.0
    except (ValueError, KeyError, TypeError):
        return 0.0
