"""Connect a ``Member`` to the database: join its groups, exchange its messages and run its checks."""

import math
import random
import time
from collections.abc import Callable, Container, Mapping, Sequence

import psycopg

from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.runtime.clocks import BackoffTimer
from django_pgbroker.runtime.db.notifier import log_failure
from django_pgbroker.store.gateway import read_results
from django_pgbroker.store.queues import send_notifications
from django_pgbroker.store.waking import check_queues, join_wake_groups
from django_pgbroker.worker.fetching.poller import QueuePoller
from django_pgbroker.worker.session import Session
from django_pgbroker.worker.state import Inbox, Wake
from django_pgbroker.worker.waking.member import Member
from django_pgbroker.worker.waking.role import State
from django_pgbroker.worker.waking.rotation import Assignment, Kind, Message
from django_pgbroker.worker.waking.schedule import STANDBY_SECONDS

#: Earlier releases would read a message on the main channel as a queue's name.
CHANNEL = "pgbroker_workers"


class Coordinator:
    """The listener calls the ``on_`` methods, and the main thread the others."""

    def __init__(self, session: Session, inbox: Inbox) -> None:
        self._session = session
        self._inbox = inbox
        self.member = Member(session.worker_id)
        self._can_join = self._has_changed = False
        self._join_at = 0.0
        self._backoff = BackoffTimer(1.0, 30.0)

    def start(self) -> None:
        """A worker with ``--until-empty`` stays alone, because it must see for itself that its queues are empty."""
        if (listener := self._session.connections.listener) and not self._session.options.until_empty:
            listener.listen(CHANNEL, self.on_message)

    def on_notification(self, queue: str | None) -> None:
        if assignments := self.member.rotation.notify(queue, time.monotonic()):
            self._deliver(assignments)
        else:
            self._inbox.wake(queue)

    def on_message(self, payload: str | None) -> None:
        if payload is None:
            listener = self._session.connections.listener
            self._can_join = listener is not None and not listener.is_pooled
            self.member.rotation.reset({})  # It has missed notifications, so it has to join again.
            self._inbox.put(Wake(polls=False))
        elif message := Message.parse(payload):
            self._deliver(self.member.rotation.receive(message, time.monotonic()))
            if message.kind in (Kind.MEMBERS, Kind.GONE):
                self._inbox.put(Wake(polls=False))

    def _deliver(self, assignments: Sequence[Assignment]) -> None:
        """On standby, the main thread sleeps on. ``seconds_left`` wakes it in time for its check."""
        self.member.assignments.extend(assignments)
        if any(each.state is not State.STANDBY for each in assignments):
            self._inbox.put(Wake(assignments[0].group.queue, polls=False))

    @property
    def seconds_left(self) -> float | None:
        """How long the main thread may sleep. A full worker wakes for its timers too, in order to pass them on."""
        if not (schedules := self.member.shared.values()):
            return None
        return max(0.0, min(*STANDBY_SECONDS, *(each.responds_at - time.monotonic() for each in schedules)))

    def update_groups(self, *, is_leaving: bool) -> None:
        """Join the groups of the queues that the worker serves, and leave all others."""
        session, member, rotation = self._session, self.member, self.member.rotation
        pollers = [each for each in session.pollers if not each.is_paused] if self._can_join and not is_leaving else []
        if pollers != list(member.groups) or rotation.worker_id != session.worker_id:
            member.serve(pollers)
            rotation.worker_id, self._has_changed, self._join_at = session.worker_id, True, -math.inf
        if not self._has_changed and all(group in rotation.members for group in member.groups.values()):
            self._backoff.reset()
        elif time.monotonic() >= self._join_at:
            self._join_at = time.monotonic() + self._backoff.next_seconds()
            group_ids = [group.id for group in member.groups.values()]
            found = join_wake_groups(session.gateway, session.worker_id, session.registration, group_ids)
            if found is not None:
                self._send([Message(Kind.MEMBERS, session.worker_id, *each) for each in found.items()])
            elif is_leaving:  # It may exit before its row is unlocked.
                self._send([Message(Kind.GONE, session.worker_id)])
            self._has_changed = found is None

    def exchange(self, find_free_pools: Callable[[], Container[ExecutorKind]]) -> None:
        """Apply the messages that have arrived, and send those that are due."""
        now = time.monotonic()
        self.member.update(now)
        if self.member.shared:
            self._send(self.member.take_messages(find_free_pools(), now))

    def check(self, pollers: Mapping[QueuePoller, int]) -> None:
        """Check the queues of ``pollers``, each with the number of jobs that its pool holds."""
        checks = check_queues(self._session.gateway, [(p.queue_id, p.job_type_ids, p.versions) for p in pollers])
        now, jitter = time.monotonic(), random.random()  # noqa: S311 - no secret
        for (poller, held), check in zip(pollers.items(), checks, strict=True):
            poller.learn_check(check, now, held=held, jitter=jitter)

    def _send(self, messages: Sequence[Message]) -> None:
        if not messages:
            return
        gateway = self._session.gateway
        try:
            send_notifications(gateway, CHANNEL, [each.payload for each in messages])
            read_results(gateway.connection)
        except psycopg.Error as error:
            self.member.rotation.members = {}  # Work alone. Joining again resets what the others know of this worker.
            if gateway.connection.closed:
                raise
            log_failure(error)
