"""Random jobs with limits, and the checks of what their handlers recorded."""

import random
from collections import Counter, defaultdict
from itertools import accumulate
from typing import NamedTuple

from django_pgbroker import JobState, enqueue_many
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import ArchivedJob, Execution

PER_TENANT = 4
PER_QUEUE = 2

SETTINGS = {
    "QUEUES": {"default": {"fair": True}, "narrow": {"concurrency": PER_QUEUE}},
    "TENANTS": {"*": {"concurrency": PER_TENANT}},
    # The retry budget would postpone retries by up to 15 seconds.
    "RETRY_SHARE": 1,
}
ARGUMENTS = ("--queues", "default,narrow", "--concurrency", "4", "--child-processes", "1")

_HANDLERS = ("export", "export", "render", "fetch", "fetch", "book", "notify")


class Order(NamedTuple):
    handler: str
    queue: str
    tenant: str
    account: int


class Run(NamedTuple):
    began: float
    ended: float
    job_id: int


class Workload:
    def __init__(self, limited, tracker, folder):
        self.random = random.Random(0)
        self.orders = {}
        self._limited, self._story, self._log = limited, tracker, folder / "runs.log"

    def enqueue(self, count):
        choose = self.random.choice
        orders = [
            Order(choose(_HANDLERS), choose(["default"] * 3 + ["narrow"]), choose(["acme", "bolt"]), choose([1, 1, 2]))
            for _ in range(count)
        ]
        handles = enqueue_many(
            getattr(self._limited, order.handler)
            .using(queue=order.queue, tenant=order.tenant, priority=choose([0, 0, 10]))
            .s(str(self._log), order.account, self.random.uniform(0.005, 0.04), failures=choose([0, 0, 0, 1, 2]))
            for order in orders
        )
        self.orders |= {handle.id: order for handle, order in zip(handles, orders, strict=True)}
        self._story.job_ids[:] = self.orders

    def count_unfinished(self):
        return len(self.orders) - ArchivedJob.objects.count()

    def check(self):
        """Call this when every job has finished."""
        assert Counter(ArchivedJob.objects.values_list("state", flat=True)) == {JobState.COMPLETED: len(self.orders)}
        assert self._story.count("booked") == sum(order.handler == "book" for order in self.orders.values())
        by_key = defaultdict(list)
        for run in self._read_runs():
            for key in self._keys_of(self.orders[run.job_id]):
                by_key[key].append(run)
        for (maximum, *key), runs in by_key.items():
            changes = sorted(change for run in runs for change in ((run.began, 1), (run.ended, -1)))
            assert max(accumulate(step for _, step in changes)) <= maximum, key
            if key[0] == "sequence":
                assert [run.job_id for run in runs] == sorted(run.job_id for run in runs), key
        self._check_rate()

    def _keys_of(self, order):
        """Yield the maximum and the name of each key of a job."""
        yield PER_TENANT, "tenant", order.tenant
        if order.queue == "narrow":
            yield PER_QUEUE, "queue"
        if order.handler == "export":
            yield self._limited.PER_ACCOUNT.limit, "account", order.account
        if order.handler in ("export", "render", "book"):
            yield self._limited.SHARED.limit, "shared"
        if order.handler in ("book", "notify"):
            yield 1, "sequence", order.tenant, order.account

    def _read_runs(self):
        """Return the runs in order. A killed run holds its keys until the job is reclaimed."""
        times = defaultdict(dict)
        for line in self._log.read_text().splitlines():
            job_id, token, what, at = line.split()
            times[int(job_id), int(token)][what] = float(at)
        for lost in Execution.objects.filter(outcome=Outcome.LOST):
            if claim := times.get((lost.job_id, lost.lease_token)):
                claim["ended"] = lost.finished_at.timestamp()
        assert {job_id for job_id, _ in times} == self.orders.keys()
        return sorted(Run(**claim, job_id=job_id) for (job_id, _), claim in times.items())

    def _check_rate(self):
        rate = self._limited.RATE
        job_ids = [job_id for job_id, order in self.orders.items() if order.handler == "fetch"]
        starts = sorted(Execution.objects.filter(job_id__in=job_ids).values_list("leased_at", flat=True))
        max_starts = rate.limit + rate.burst - 1
        spans = [(last - first).total_seconds() for first, last in zip(starts, starts[max_starts:], strict=False)]
        assert min(spans) >= rate.per_seconds - 1e-6
