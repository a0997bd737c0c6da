"""Apply the rotation's choices to a worker's pollers, and decide which messages it sends. No clock, and no queries."""

import math
from collections import deque
from collections.abc import Container, Iterable, Mapping
from functools import partial
from hashlib import blake2b

from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.worker.fetching.poller import QueuePoller
from django_pgbroker.worker.fetching.schedule import PollSchedule
from django_pgbroker.worker.fetching.shortcuts import Shortcuts
from django_pgbroker.worker.waking.handover import GRACE_SECONDS
from django_pgbroker.worker.waking.role import State
from django_pgbroker.worker.waking.rotation import Assignment, Group, Kind, Message, Rotation
from django_pgbroker.worker.waking.schedule import SharedSchedule

_POOLS = list(ExecutorKind)


def find_group(poller: QueuePoller) -> Group:
    job_types = zip(poller.job_type_ids.strip("{}").split(","), poller.versions.strip("{}").split(","), strict=False)
    pool = _POOLS.index(poller.kind)
    checksum = blake2b(repr((poller.queue_id, pool, sorted(job_types))).encode(), digest_size=7)
    if poller.throttle:  # Others can't rely on this poller to respond, so it gets a group of its own.
        checksum.update(str(poller.throttle.id).encode())
    return Group(int.from_bytes(checksum.digest()), poller.name, pool)


class Member:
    """One worker in its groups. The listener adds to ``assignments``, and the main thread does the rest."""

    def __init__(self, worker_id: int) -> None:
        self.rotation = Rotation(worker_id)
        self.assignments: deque[Assignment] = deque()
        self.groups: dict[QueuePoller, Group] = {}
        #: The pollers that have other workers in their group.
        self.shared: dict[QueuePoller, SharedSchedule] = {}
        self._pollers: dict[Group, QueuePoller] = {}
        self._members: Mapping[Group, tuple[int, ...]] = {}
        #: The pools that this worker has reported as full.
        self._full: set[int] = set()

    def serve(self, pollers: Iterable[QueuePoller]) -> None:
        self.groups = {poller: find_group(poller) for poller in pollers}
        self.rotation.groups = {**self.rotation.groups, **{group.id: group for group in self.groups.values()}}
        self._pollers = {group: poller for poller, group in self.groups.items()}
        self._members = {}

    def _regroup(self, members: Mapping[Group, tuple[int, ...]], now: float) -> None:
        """Give each poller the schedule for being alone, or for sharing its queue."""
        shared = {poller: group for poller, group in self.groups.items() if len(members.get(group, ())) > 1}
        for poller in self.shared.keys() - shared:
            before = self.shared.pop(poller)
            poller.schedule = PollSchedule(before.min_seconds, before.max_seconds)
            poller.wake(now)
        for poller, group in shared.items():
            if poller not in self.shared:
                count_others = partial(self.rotation.count_others, group)
                poller.schedule = self.shared[poller] = SharedSchedule(poller.schedule, count_others)
                poller.shortcuts = Shortcuts(wakes_left=0)  # One of many workers would take long to see enough jobs.
            if members[group] != self._members.get(group):
                self.shared[poller].regroup(now)
        self._members = members

    def update(self, now: float) -> None:
        """Give the pollers everything that has arrived."""
        if (members := self.rotation.members) is not self._members:
            self._regroup(members, now)
        while self.assignments:
            group, state, at, jobs, timer_seconds = self.assignments.popleft()
            if not (poller := self._pollers.get(group)):
                continue
            if poller not in self.shared or (state is State.RESPONDING and jobs):
                poller.wake(at, is_notified=True)
            elif timer_seconds:
                self.shared[poller].set_timer(at + timer_seconds, at, is_own=state is State.RESPONDING)
            else:
                self.shared[poller].assign(state, at, jobs)
        for schedule in self.shared.values():
            schedule.advance(now)

    def take_messages(self, free_pools: Container[ExecutorKind], now: float) -> list[Message]:
        """Return the messages to send, given the pools that have a free slot."""
        me = self.rotation.worker_id
        messages, full, busy = [], set(), set()
        for poller, schedule in self.shared.items():
            group = self.groups[poller]
            # A planned claim means a backlog or a rate limit's next token, which the others may not know of.
            has_plans = schedule.claim_at < math.inf and group.pool not in self._full
            if poller.kind not in free_pools and (schedule.is_assigned or has_plans):
                schedule.clear_role()
                full.add(group.pool)
                messages.append(Message(Kind.RESPOND, me, group.id))
            if schedule.next_poll_at <= now:
                busy.add(group.pool)
            leftover, timer_seconds = schedule.take_requests(now)
            if leftover.is_late:
                responder, due_at = self.rotation.responders.get(group, (me, now))
                if responder != me and now - due_at > GRACE_SECONDS:
                    messages.append(Message(Kind.GONE, responder))
            if leftover.jobs:
                messages.append(Message(Kind.HELP, me, group.id, (leftover.jobs,)))
            if leftover.needs_responder:
                messages.append(Message(Kind.RESPOND, me, group.id))
            if timer_seconds:
                messages.append(Message(Kind.RESPOND, me, group.id, (math.ceil(timer_seconds * 1000),)))
        free = {pool for pool in self._full - busy if _POOLS[pool] in free_pools}
        self._full = (self._full | full) - free
        return [*(Message(Kind.FULL if pool in full else Kind.FREE, me, pool) for pool in full | free), *messages]
