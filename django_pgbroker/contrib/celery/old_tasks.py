"""Give the waiting tasks of 0.4.0 the queue and the order that they would get today.

That release stored the tasks of two Celery queues in the default queue, let priorities age, and ran the highest number
first. Its processes keep sending and retrying tasks during a deploy, and its dead letters can be redriven at any time.
So a worker scans all live jobs when it starts, and afterwards the newest ones.
"""

import json
import threading
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from itertools import batched
from typing import TYPE_CHECKING

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.job_types import TaskJobType
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.priorities import to_job_priority
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.options import HIGHEST_PRIORITY, LOWEST_PRIORITY
from django_pgbroker.runtime.clocks import BackoffTimer
from django_pgbroker.runtime.db.connections import describe_error
from django_pgbroker.runtime.db.notifier import notify_workers
from django_pgbroker.runtime.db.shared_connection import Borrow
from django_pgbroker.runtime.encryption import decrypt_arguments
from django_pgbroker.runtime.payloads import read_payload
from django_pgbroker.store import old_tasks as store
from django_pgbroker.store.old_tasks import Change, OldTask, Search

if TYPE_CHECKING:
    from django_pgbroker.worker.worker import Worker

#: For a job queue and a Celery queue, the job queue to move such tasks to.
type Moves = Mapping[tuple[str, str], str]

#: The jobs that one statement scans, and the tasks that one changes. The worker's heartbeats wait for either.
_SCAN_BATCH = 5_000
_CHANGE_BATCH = 500

#: A scan of the newest jobs repeats this many IDs, because a job can commit after one with a higher ID.
_OVERLAP = 1_000

#: The pause between scans while nothing suggests that there are old tasks.
_QUIET_SECONDS = 60.0

#: How long a starting worker waits for the first scan before it claims jobs.
_START_SECONDS = 5.0


def watch_old_tasks(worker: "Worker", moves: Moves, until: threading.Event, *, should_wait: bool = True) -> None:
    """Update old tasks in a thread, on the worker's shared connection."""
    assert worker.session is not None
    session, alias = worker.session, worker.options.database
    type_ids = [type_id for type_id, each in session.directory.job_types.items() if isinstance(each, TaskJobType)]

    def wake(queue: str) -> None:
        worker.poll_now()
        if get_settings().listen:
            notify_workers(alias, queue)

    if type_ids:
        updater = OldTaskUpdater(session.connections.borrow, moves, type_ids, wake, until)
        threading.Thread(target=updater.run, name="pgbroker-old-tasks", daemon=True).start()
        updater.has_tried.wait(_START_SECONDS if should_wait else 0)


class OldTaskUpdater:
    """Any number of workers can run one at once. A task that is locked or running is left to a later scan."""

    def __init__(
        self,
        borrow: Borrow,
        moves: Moves,
        job_type_ids: Collection[int],
        wake: Callable[[str], None],
        until: threading.Event,
    ) -> None:
        self._borrow = borrow
        self._moves = moves
        self._job_type_ids = job_type_ids
        self._wake = wake
        self._until = until
        self.has_tried = threading.Event()
        #: Whether a queue exists that old tasks would be in, or one has been found.
        self.expects_tasks = False
        self._open_sources: set[str] = set()
        #: The highest ID that was scanned, and how far the slow pass over all jobs has come.
        self._newest_id = self._position = 0
        #: By ID, the Celery queue and the priority from each file that was read in this pass, and in the previous one.
        self._files: dict[int, tuple[str, int]] = {}
        self._earlier_files: dict[int, tuple[str, int]] = {}
        self._is_storage_down = self._has_reported_task = False

    def run(self) -> None:
        poll_seconds = get_settings().poll_max_seconds
        backoff, seconds, is_failing = BackoffTimer(poll_seconds, 10 * _QUIET_SECONDS), 0.0, False
        while not self._until.wait(seconds):
            try:
                self.update()
                backoff.reset()
                seconds, is_failing = poll_seconds if self.expects_tasks else _QUIET_SECONDS, False
            except Exception as error:
                if not (is_failing or self._until.is_set()):
                    message = f"Could not look for tasks of earlier releases. Retrying. Error: {describe_error(error)}"
                    telemetry.warning("celery.delivery_failed", message)
                seconds, is_failing = backoff.next_seconds(), True
            self.has_tried.set()

    def update(self) -> None:
        """Scan the new jobs. If old tasks are expected, also scan one batch of the others, for retries and redrives."""
        self._is_storage_down = False
        if self.expects_tasks:
            after, self._position = self._position, self._scan(self._position)
            if not self._position:
                self._earlier_files, self._files = self._files, {}
                if not after:  # One batch had all jobs.
                    return
        after = max(self._newest_id - _OVERLAP, 0)
        while (after := self._scan(after)) and not self._until.is_set():
            pass

    def _scan(self, after: int) -> int:
        """Update the tasks in one batch of jobs. Return its last ID, or 0 if no jobs follow."""
        is_reversed = to_job_priority(1, is_sent=False) < 0
        search = Search(self._moves.keys(), self._job_type_ids, is_reversed, get_settings().default_priority)
        with self._borrow() as gateway:
            scan = store.find_old_tasks(gateway, search, after, _SCAN_BATCH)
        self.expects_tasks = self.expects_tasks or scan.has_sources
        if not self._open_sources.issuperset(scan.open_sources):  # A queue was resumed, so start over.
            self._newest_id = 0
        self._open_sources = set(scan.open_sources)
        for ids in batched(scan.ids, _CHANGE_BATCH):
            with self._borrow() as gateway:
                tasks = store.read_old_tasks(gateway, ids)
            self._change([each for each in tasks if each.envelope])
            self._change([each for each in tasks if not each.envelope])  # Their storage may be slow.
        if after <= self._newest_id:
            self._newest_id = max(self._newest_id, scan.last_id or 0)
        return scan.last_id if scan.last_id and scan.scanned == _SCAN_BATCH else 0

    def _change(self, tasks: list[OldTask]) -> None:
        changes: dict[Change, list[int]] = defaultdict(list)
        for task in tasks:
            if (sent := self._read_message(task)) and (change := self._plan(task, *sent)):
                changes[change].append(task.id)
        for change, ids in changes.items():
            with self._borrow() as gateway:
                is_changed = store.update_old_tasks(gateway, ids, change) > 0
            if is_changed:
                self.expects_tasks = True
                self._wake(change.target)

    def _plan(self, task: OldTask, celery_queue: str, sent_priority: int) -> Change | None:
        """Keep a priority that an operator or ``DEFAULT_PRIORITY`` has set. The default also keeps ageing."""
        is_open = task.queue in self._open_sources
        target = self._moves.get((task.queue, celery_queue), task.queue) if is_open else task.queue
        if target == task.queue and not sent_priority and task.priority in (0, get_settings().default_priority):
            return None
        is_as_sent = task.priority == min(max(sent_priority, LOWEST_PRIORITY), HIGHEST_PRIORITY)
        priority = to_job_priority(sent_priority, is_sent=False) if is_as_sent else task.priority
        return Change(task.queue, task.priority, target, priority)

    def _read_message(self, task: OldTask) -> tuple[str, int] | None:
        """Return the queue and the priority that a task was sent with, or ``None`` if they can't be read now."""
        try:
            if task.envelope:
                return _parse(task.envelope)
            if found := self._files.get(task.id) or self._earlier_files.get(task.id) or self._read_file(task):
                self._files[task.id] = found
        except Exception as error:
            if not self._has_reported_task:
                message = f"Could not read a task of an earlier release. Retrying. Error: {describe_error(error)}"
                about = JobIdentity.unknown(task.id)._replace(queue=task.queue, tenant=task.tenant)
                telemetry.warning("celery.delivery_failed", message, about=about)
                self._has_reported_task = True
            return None
        return found

    def _read_file(self, task: OldTask) -> tuple[str, int] | None:
        if self._is_storage_down or self._until.is_set():
            return None
        try:
            text = read_payload(task.arguments or "")
        except Exception as error:
            self._is_storage_down = not isinstance(error, PgbrokerError)  # Don't wait for a timeout for each file.
            raise
        return _parse(decrypt_arguments(json.loads(text), task.tenant)["envelope"])


def _parse(envelope: str) -> tuple[str, int]:
    message = TaskMessage.from_arguments({"task_id": "", "body": "", "envelope": envelope})
    return message.queue, message.priority
