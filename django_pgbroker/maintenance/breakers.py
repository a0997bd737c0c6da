"""Run the probes of tripped circuit breakers, and park and unpark the jobs that a breaker or quarantine suspends."""

import time
from collections.abc import Callable, Iterable
from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.formatting import counted
from django_pgbroker.maintenance.base import OnDemandTask, TickResult
from django_pgbroker.runtime.declarations import list_declared_breakers
from django_pgbroker.store.failures.breakers import (
    ProbeResult,
    TrippedBreaker,
    change_breaker,
    choose_probes,
    declare_breakers,
    find_probe_results,
    find_tripped_breakers,
    remove_stale_breakers,
    set_probes,
)
from django_pgbroker.store.failures.suspended_jobs import find_released_keys, park_suspended_jobs, wake_suspended_jobs
from django_pgbroker.store.gateway import Gateway

#: How often to renew the declarations. An undeclared breaker is closed after three hours and deleted after a day.
_RENEWAL_SECONDS = 3600.0

#: The number of breakers evaluated per tick. Their rows stay locked until the tick ends.
_BREAKERS_PER_TICK = 10

#: Parking this share of a batch means there may be more, because not every job at the head of a queue is suspended.
_HAS_MORE_SHARE = 0.1


class BreakerMonitor(OnDemandTask):
    """Advance tripped breakers and park suspended jobs. Claims skip these jobs anyway, but would have to scan them."""

    name = "gatekeeper"
    is_routine = True

    def __init__(self) -> None:
        self._declared = list_declared_breakers()
        self.interval_seconds = 1.0 if self._declared else 10.0
        self._renewed_at = float("-inf")

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Park suspended jobs, evaluate a few breakers and unpark jobs. Probes are chosen among the parked jobs."""
        self._renew(gateway)
        parked = sum(each.jobs for each in park_suspended_jobs(gateway, batch))
        evaluations = [_Evaluation(gateway, breaker) for breaker in find_tripped_breakers(gateway, _BREAKERS_PER_TICK)]
        for each in evaluations:
            each.run()
        changed = sum(each.is_changed for each in evaluations)
        keys = find_released_keys(gateway)
        woken = wake_suspended_jobs(gateway, keys, batch) if keys else []
        woken_count = sum(each.jobs for each in woken)
        return TickResult(
            changed + parked + woken_count,
            has_more=parked >= batch * _HAS_MORE_SHARE
            or woken_count >= batch
            or (changed > 0 and len(evaluations) == _BREAKERS_PER_TICK),
            woken_queues=frozenset([each.queue for each in woken]).union(*[each.queues for each in evaluations]),
            breakers_changed=changed > 0,
            reports=tuple(report for each in evaluations for report in each.reports),
        )

    def _renew(self, gateway: Gateway) -> None:
        """Periodically mark this process's breakers as in use, and delete the stale ones."""
        if time.monotonic() - self._renewed_at < _RENEWAL_SECONDS:
            return
        if self._declared:
            declare_breakers(gateway, self._declared)
        remove_stale_breakers(gateway)
        self._renewed_at = time.monotonic()


class _Evaluation:
    """The evaluation of one tripped breaker. The task's transaction must hold the lock on the breaker's row."""

    def __init__(self, gateway: Gateway, breaker: TrippedBreaker) -> None:
        self._gateway = gateway
        self._breaker = breaker
        self.is_changed = False
        self.queues: set[str] = set()
        self.reports: list[Callable[[], None]] = []

    def run(self) -> None:
        """Close the breaker, start probes, or evaluate the probes in progress."""
        if self._breaker.is_stale:
            self._change(BreakerState.CLOSED, "no longer defined in code")
        elif self._breaker.state is BreakerState.HALF_OPEN:
            self._evaluate_probes()
        elif self._breaker.is_due:
            self._change(BreakerState.HALF_OPEN, "open period elapsed", self._choose_probes(self._breaker.probe_count))

    def _evaluate_probes(self) -> None:
        results = find_probe_results(self._gateway, self._breaker)
        failed = [job_id for job_id, result in results.items() if result is ProbeResult.FAILED]
        if failed:
            set_probes(self._gateway, self._breaker.id, failed)
            self._change(BreakerState.OPEN, f"probe job {failed[0]} failed")
            return
        kept = [job_id for job_id, result in results.items() if result is not ProbeResult.GONE]
        new = self._choose_probes(self._breaker.probe_count - len(kept))
        if kept and not new and all(results[job_id] is ProbeResult.PASSED for job_id in kept):
            self._change(BreakerState.CLOSED, f"{counted(len(kept), 'probe job')} completed")
        elif new or len(kept) < len(results):
            set_probes(self._gateway, self._breaker.id, [*kept, *new])
            self.is_changed = True

    def _choose_probes(self, count: int) -> list[int]:
        probes = choose_probes(self._gateway, self._breaker, count) if count > 0 else []
        self.queues |= {probe.queue for probe in probes}
        return [probe.id for probe in probes]

    def _change(self, target: BreakerState, reason: str, probe_ids: Iterable[int] = ()) -> None:
        breaker = self._breaker
        change_breaker(self._gateway, breaker.id, breaker.state, target, reason=reason, probe_ids=probe_ids)
        self.is_changed = True
        if target is BreakerState.CLOSED and breaker.name.startswith("queue:"):
            self.queues.add(breaker.name.removeprefix("queue:"))
        self.reports.append(partial(_log_change, breaker, target, reason))


def _log_change(breaker: TrippedBreaker, target: BreakerState, reason: str) -> None:
    match target:
        case BreakerState.OPEN:
            telemetry.warning("breaker.opened", f"Circuit breaker opened: {reason}.", breaker=breaker.name)
        case BreakerState.HALF_OPEN:
            telemetry.info("breaker.half_opened", f"Circuit breaker half-opened: {reason}.", breaker=breaker.name)
        case BreakerState.CLOSED:
            telemetry.info("breaker.closed", f"Circuit breaker closed: {reason}.", breaker=breaker.name)
