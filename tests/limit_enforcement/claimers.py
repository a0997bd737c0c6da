"""Run a worker's poll cycles one at a time, without threads or handlers."""

import json

from django_pgbroker.domain.limits.declared import Limit, LimitValue
from django_pgbroker.domain.limits.rules import LimitKind
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.maintenance.limits import LimitSweeper
from django_pgbroker.runtime.db.notifier import notify_workers
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.limits.definitions import override_limit
from django_pgbroker.worker.cycle import run_cycle
from django_pgbroker.worker.fetching.bounds import ClaimBounds
from django_pgbroker.worker.options import WorkerOptions, parse_queues
from django_pgbroker.worker.session import open_session
from tests.maintenance.waiting import wait_until
from tests.store.jobs import result


class UntimedBounds(ClaimBounds):
    """Ignore how long claims take, so that the machine's speed doesn't decide which jobs a poll finds.

    After slow claims, a poller skips older jobs and overdue timers, and leaves them to later polls or to maintenance.
    While ``pgbroker.clock()`` is frozen, a claim's duration also includes all the real time since then.
    """

    def learn(self, start, reach):
        super().learn(start, reach._replace(seconds=0.0))


class Claimer:
    """One worker's session. Its polls always check limits."""

    def __init__(self, queue):
        self.session = open_session(WorkerOptions(parse_queues(queue), 1))
        *_, self.poller = self.session.pollers  # The outbox has a poller for its destination after the usual one.
        self.poller.bounds = UntimedBounds()
        self.status = None
        self.woken = []
        self.busy = frozenset()

    def poll(self, batch=10, *, free=None, results=(), keys=()):
        """Run one poll cycle and return its claims."""
        self.poller.limits.expect_limited_jobs(0.0)
        poll = self.poller.poll(batch, 0.0, free)._replace(promote_lower_bound=float("-inf"))
        report = run_cycle(self.session, results, [poll], freed_keys=keys)
        [found], self.busy = report.found, report.acknowledged.busy
        self.poller.learn(poll, found.claims, found.promotion, 0.0, found.status)
        self.status = found.status
        return found.claims

    def claim(self, batch=10):
        """Poll until nothing more is parked or claimed, and return the IDs of up to ``batch`` jobs."""
        self.held = []
        while len(self.held) < batch and (
            (claims := self.poll(batch - len(self.held))) or self.poller.limits.is_parking
        ):
            self.held += claims
        return sorted(claim.id for claim in self.held)

    def finish(self, *claims, outcome=Outcome.COMPLETED, state=JobState.COMPLETED):
        """Acknowledge ``claims``, by default those of the last ``claim()``, and return the queues that were woken."""
        claims = claims or self.held
        results = [result(claim, outcome, state) for claim in claims]
        return run_cycle(self.session, results, (), freed_keys=keys_of(claims)).woken_queues

    def sweep(self):
        """Run the maintenance task for limits, and return how many jobs it woke."""
        return LimitSweeper().tick(self.session.gateway, 1000).moved


def wait_for_limited_jobs(rows):
    """Wait until several workers without maintenance have finished all jobs.

    One worker's claim can lock a parked job just when another would wake it, so this stands in for maintenance. A key
    with a timer is left to the workers.
    """

    def have_finished():
        if not rows.one("select count(wake_at) from pgbroker.limit_key"):
            for queue in LimitSweeper().tick(rows.gateway, 1000).woken_queues:
                notify_workers("default", queue)
        return not rows.one("select count(*) from pgbroker.job")

    wait_until(have_finished, "the jobs finish")


def keys_of(claims):
    return {key for claim in claims for key in claim.key_ids or ()}


def arguments_of(claims, name):
    return [json.loads(claim.arguments)[name] for claim in claims]


def ids(handles):
    return [handle.id for handle in handles]


def override(scope, target, maximum, kind=LimitKind.CONCURRENCY, **more):
    return override_limit(CallerGateway(), Limit.on(scope, target, LimitValue(kind, maximum, **more)), "ada")
