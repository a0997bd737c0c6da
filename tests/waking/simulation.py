"""Run the real pollers, fetchers and rotations of many workers against a fake clock and a fake database."""

import heapq
import math
import random
from collections import Counter
from dataclasses import dataclass
from functools import partial
from itertools import count

from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.records import PollStatus, Promotion
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.waking import MAX_COUNTED, QueueCheck
from django_pgbroker.worker.fetching.fetcher import Fetcher
from django_pgbroker.worker.fetching.poller import QueuePoller
from django_pgbroker.worker.fetching.shortcuts import LOOKAHEAD_SECONDS
from django_pgbroker.worker.waking.member import Member
from django_pgbroker.worker.waking.role import State
from django_pgbroker.worker.waking.rotation import Kind, Message
from django_pgbroker.worker.waking.schedule import STANDBY_SECONDS
from tests.worker.test_poller import POLL_MAX, POLL_MIN, claim

CLAIM = claim()


@dataclass(eq=False)
class Job:
    queue: int
    due_at: float
    seconds: float
    type_id: int
    is_pending: bool
    retry_seconds: float | None = None
    worker: "Worker | None" = None
    wait: float = math.inf


class Fleet:
    def __init__(self, workers, *, slots=4, queues=1, types=lambda _: (1,)):
        self.now, self._events, self._order = 100.0, [], count()
        self.waiting = [[] for _ in range(queues)]
        self.jobs, self.counts = [], Counter()
        #: The longest that a job has waited while a healthy worker that can run it had a free slot.
        self.needless_wait = 0.0
        #: Whether each queue starts with more jobs of an unknown type than a check reads.
        self.hides_jobs = False
        self.claim_seconds = 0.0
        self.workers = [Worker(self, number, slots, types(number)) for number in range(1, workers + 1)]
        for worker in {each.types: each for each in self.workers}.values():
            worker.join()
        self.run(12)
        self.counts.clear()

    def after(self, seconds, action):
        heapq.heappush(self._events, (self.now + seconds, next(self._order), action))

    def run(self, seconds):
        until = self.now + seconds
        while self._events and self._events[0][0] <= until:
            self.now, _, action = heapq.heappop(self._events)
            action()
        self.now = until

    def add(self, jobs=1, *, queue=0, seconds=0.05, delay=0.0, type_id=1, retry_seconds=None):
        added = [Job(queue, self.now + delay, seconds, type_id, not delay, retry_seconds) for _ in range(jobs)]
        self.waiting[queue] += added
        self.jobs += added

    def enqueue(self, jobs=1, *, queue=0, **options):
        self.add(jobs, queue=queue, **options)
        self.send(str(queue))

    def produce(self, jobs, rate, **options):
        for _ in range(jobs):
            self.run(random.expovariate(rate))
            self.enqueue(queue=random.randrange(len(self.waiting)), **options)

    def send(self, message):
        self.counts["messages"] += isinstance(message, Message)
        self.after(0.0005, lambda: [worker.receive(message) for worker in self.workers])

    def start(self, job, worker):
        free_since = min(each.free_since for each in self.workers if job.type_id in each.types and not each.is_frozen)
        self.needless_wait = max(self.needless_wait, self.now - max(job.due_at, free_since))
        self.waiting[job.queue].remove(job)
        job.worker, job.wait = worker, self.now - job.due_at


class Worker:
    def __init__(self, fleet, number, slots, types):
        self.fleet, self.number, self.slots, self.types = fleet, number, slots, types
        self.held, self.free_since, self.is_frozen, self._unread = 0, 0.0, False, []
        ids = array_of_integers(types)
        self.pollers = [
            QueuePoller(str(each), 1, each, POLL_MIN, POLL_MAX, job_type_ids=ids, versions=ids)
            for each in range(len(fleet.waiting))
        ]
        self.fetcher = Fetcher(self.pollers, slots, 0)
        self.member = Member(number)
        self.member.serve(self.pollers)
        self._loop, self._wakes_at, self._is_sleeping, self._inbox = self._run(), math.inf, True, []
        self._resume_in(random.random())

    def join(self):
        """Frozen workers are listed too, because their last heartbeat is recent."""
        ids = tuple(each.number for each in self.fleet.workers if each.types == self.types)
        for group in self.member.groups.values():
            self.fleet.send(Message(Kind.MEMBERS, self.number, group.id, ids))

    def thaw(self):
        self.is_frozen, self.free_since = False, max(self.free_since, self.fleet.now)
        while self._unread:
            self.receive(self._unread.pop(0))
        self._resume_in(0)

    def receive(self, message):
        if self.is_frozen:
            self._unread.append(message)
            return
        rotation, now = self.member.rotation, self.fleet.now
        if isinstance(message, Message):
            assignments = rotation.receive(message, now)
            if message[:2] == (Kind.GONE, self.number):
                self._wake(self.join)
        elif not (assignments := rotation.notify(message, now)):
            self._wake(partial(self.pollers[int(message)].wake, now, is_notified=True))
        self.member.assignments.extend(assignments)
        if any(each.state is not State.STANDBY for each in assignments):
            self._wake(lambda: None)

    def _wake(self, action):
        self._inbox.append(action)
        if self._is_sleeping:
            self._resume_in(0)

    def _resume_in(self, seconds):
        self._wakes_at = self.fleet.now + seconds
        self.fleet.after(seconds, self._resume)

    def _resume(self):
        if self.fleet.now >= self._wakes_at and not self.is_frozen:
            self._resume_in(next(self._loop))

    def _run(self):
        """Follow the worker's main loop, and yield the time that each step takes."""
        fleet = self.fleet
        while True:
            self._is_sleeping = False
            while self._inbox:
                self._inbox.pop(0)()
            self._exchange()
            if self.held < self.slots and any(each.needs_check(fleet.now) for each in self.pollers):
                yield from self._check([p for p in self.pollers if p.needs_check(fleet.now, may_be_early=True)])
            for poll in self.fetcher.plan(self.held, fleet.now):
                yield from self._claim(poll)
            self._exchange()
            self._is_sleeping = True
            times = [math.inf, *(each.responds_at for each in self.member.shared.values())]
            times += [each.next_poll_at for each in self.pollers if self.held < self.slots]
            yield 0.0001 + (0 if self._inbox else max(min(min(times) - fleet.now, *STANDBY_SECONDS), 0))

    def _exchange(self):
        self.member.update(self.fleet.now)
        for message in self.member.take_messages([ExecutorKind.THREAD] * (self.held < self.slots), self.fleet.now):
            self.fleet.send(Message.parse(message.payload))

    def _read(self, poller):
        """Return the pending jobs that this worker can run, the due jobs, and the seconds until the next is due."""
        now, jobs = self.fleet.now, self.fleet.waiting[poller.queue_id]
        return (
            [job for job in jobs if job.is_pending and job.type_id in self.types],
            [job for job in jobs if not job.is_pending and job.due_at <= now],
            min((job.due_at - now for job in jobs if job.due_at > now), default=None),
        )

    def _check(self, pollers):
        fleet, checks, jitter = self.fleet, [], random.random()
        fleet.counts["checks"] += 1
        for pending, due, seconds in map(self._read, pollers):
            waited = max((fleet.now - job.due_at for job in pending + due), default=None)
            check = QueueCheck(min(len(pending), MAX_COUNTED), len(due), waited, seconds)
            checks.append(check._replace(pending=MAX_COUNTED, waited_seconds=None) if fleet.hides_jobs else check)
        yield random.uniform(0.0005, 0.002)
        for poller, check in zip(pollers, checks, strict=True):
            poller.learn_check(check, fleet.now, held=self.held, jitter=jitter)

    def _claim(self, poll):
        fleet, poller, promotion = self.fleet, poll.poller, None
        fleet.counts["claims"] += 1
        yield random.uniform(0.0005, 0.002)
        if poll.promote_lower_bound is not None:
            _, due, seconds = self._read(poller)
            for job in (due := due[: poll.batch + poll.spare]):
                job.is_pending = True
            promotion = Promotion(len(due), seconds)
        pending, due, seconds = self._read(poller)
        is_due = due or (seconds or math.inf) < LOOKAHEAD_SECONDS
        if poll.shortcut and (len(pending) > 1 + poll.takes_first or is_due):
            pending = []
        for job in (jobs := pending[: poll.batch]):
            fleet.start(job, self)
            fleet.after(job.seconds, partial(self._wake, partial(self._finish, job)))
            self.held += 1
        if self.held >= self.slots:
            self.free_since = math.inf
        yield random.uniform(0.001, 0.003)
        if poll.shortcut:
            claims = [CLAIM._replace(left_behind=int(len(pending) > 1))] * len(jobs)
            poller.learn_shortcut(poll, claims, fleet.now, is_hit=bool(jobs))
        else:
            status = PollStatus(False, 0, None, claim_seconds=fleet.claim_seconds)
            claims = [CLAIM._replace(claim_seconds=fleet.claim_seconds)] * len(jobs)
            poller.learn(poll, claims, promotion, fleet.now, status)
            poller.plan_shortcuts(poll, len(jobs), status, fleet.now, has_only_successors=False)

    def _finish(self, job):
        self.held, self.free_since = self.held - 1, min(self.free_since, self.fleet.now)
        if job.retry_seconds:
            self.fleet.enqueue(queue=job.queue, delay=job.retry_seconds, type_id=job.type_id)
            self.pollers[job.queue].expect(self.fleet.now + job.retry_seconds)
