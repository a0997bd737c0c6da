"""The sidecar's pool, which hands each job to Celery's worker when that has a free slot."""

import json
import os
import select
import signal
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Sequence
from typing import Any

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.consumer.link import (
    MAX_OFFERS,
    Capacity,
    Check,
    Closed,
    Deliver,
    Finished,
    Link,
    Offer,
    OfferResult,
    OwnLimit,
    Ready,
    Resize,
    Terminate,
)
from django_pgbroker.contrib.celery.consumer.tickets import Start, Ticket, Tickets
from django_pgbroker.contrib.celery.names import job_type_name
from django_pgbroker.contrib.celery.reporting import already_reported
from django_pgbroker.contrib.celery.retries import make_cursor, read_attempt
from django_pgbroker.contrib.celery.revocations import is_revoked
from django_pgbroker.domain.attempt_results import decide_after_child_death, decide_after_error, release
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.failures.no_retry import forbid_retry, refuse_repeat
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import Outcome
from django_pgbroker.domain.stops import Stop, StopKind
from django_pgbroker.runtime.db.connections import describe_error
from django_pgbroker.runtime.payloads import load_arguments
from django_pgbroker.store.errors import BrokerUnavailable
from django_pgbroker.store.progress import CURSOR, find_steps, record_step
from django_pgbroker.tenancy import Scoped, scope_of_job
from django_pgbroker.worker.handlers.events import log_outcome
from django_pgbroker.worker.handlers.link import JobLink
from django_pgbroker.worker.pools.base import Running, pop_all
from django_pgbroker.worker.session import Session
from django_pgbroker.worker.state import WorkerState

#: How often the running tasks are checked for lost leases. It is also the pause after a database error.
_CHECK_SECONDS = 0.25

#: How often Celery's worker is asked whether it still has the running tasks.
_COMPARE_SECONDS = 2.0

#: About two minutes. Counting checks instead of seconds ignores a pause of the whole worker.
_MAX_UNANSWERED_CHECKS = 60

#: The longest that an outcome waits for others.
_COLLECT_SECONDS = 0.05

#: How long an offer lasts. Only a task that was shorter than this leads to one.
_OFFER_SECONDS = 0.03


class CeleryPool:
    """A ``Pool`` whose handlers run in Celery's worker. One thread of the sidecar does its work.

    The slots log in and record the starts. Short tasks with ``acks_late`` are offered before their slot is free.
    """

    kind = ExecutorKind.PROCESS
    hung_count = 0
    has_paused_child = False

    def __init__(
        self,
        link: Link,
        session: Session,
        state: WorkerState,
        job_link: JobLink,
        may_begin: Callable[[ClaimedJob], bool],
        *,
        tickets: Tickets,
    ) -> None:
        self.capacity = 1
        self._link = link
        self._issuer = tickets
        #: By fencing token, for the jobs that are offered or delivered.
        self._tickets: dict[int, Ticket] = {}
        self._waker, self._wakeups = Link.pair()
        link.setblocking(False)
        self._session = session
        self._directory = session.directory
        self._state = state
        self._job_link = job_link
        self._may_begin = may_begin
        self._backlog: deque[ClaimedJob] = deque()
        #: By fencing token. The code that removes a job is responsible for its outcome.
        self._running: dict[int, Running] = {}
        #: The fencing tokens of the jobs that occupy a slot, including abandoned ones.
        self._delivered: set[int] = set()
        #: By fencing token, the jobs that Celery's worker has neither accepted nor declined yet.
        self._offered: dict[int, ClaimedJob] = {}
        self._max_offers = self._short_successes = self._unanswered_checks = 0
        self._retries: deque[tuple[ClaimedJob, str, AttemptResult]] = deque()
        self._results: list[AttemptResult] = []
        self._borrow = session.connections.borrow
        self._report_at = self._offers_expire_at = self._compare_at = 0.0
        self._is_failing = self._is_closed = self._has_worker_exited = False

    # -------------------------------------------------------------------------------------------- the Pool interface

    def start(self) -> None:
        threading.Thread(target=self._run, name="pgbroker-celery-pool", daemon=True).start()
        self._link.send(Ready())

    def resize(self, capacity: int) -> None:
        self._link.send(Resize(capacity))

    def give(self, claims: Sequence[ClaimedJob]) -> None:
        self._backlog.extend(claims)
        self._waker.send(None)

    def take_backlog(self) -> list[ClaimedJob]:
        return pop_all(self._backlog)

    @property
    def backlog_size(self) -> int:
        return len(self._backlog)

    def running(self) -> list[Running]:
        return list(self._running.copy().values())

    def running_ids(self) -> set[int]:
        return {running.claim.id for running in self.running()}

    def lingering_tokens(self) -> set[int]:
        return set() if self._has_worker_exited else self._delivered.copy()

    def read_stacks(self, lease_tokens: Collection[int]) -> dict[int, str]:
        return {}

    def interrupt(self, lease_token: int, stop: Stop, *, is_last_call: bool) -> None:
        if lease_token in self._running:
            number = signal.SIGKILL if is_last_call else signal.SIGTERM
            self._waker.send(Terminate(lease_token, number, is_revoked=stop.kind is not StopKind.LOST))

    def abandon(self, lease_token: int) -> bool:
        return self._running.pop(lease_token, None) is not None

    def close(self, timeout_seconds: float) -> None:
        self._is_closed = True
        self._waker.send(None)

    # -------------------------------------------------------------------------------------------- the thread

    def _run(self) -> None:
        check_at = 0.0
        while not self._is_closed:
            try:
                self._listen(_COLLECT_SECONDS if self._results or self._offered else _CHECK_SECONDS)
                if (now := time.monotonic()) >= check_at:
                    self._check()
                    check_at = now + _CHECK_SECONDS
                self._save_retries()
                self._fill_slots()
                self._offer()
            except Exception as error:
                self._fail(error)
            self._report(time.monotonic())

    def _listen(self, wait_seconds: float) -> None:
        """Never block on the link. Celery's worker may itself be waiting to send."""
        links = [self._wakeups] if self._has_worker_exited else [self._wakeups, self._link]
        readable, _, _ = select.select(links, [self._link] if self._link.is_full else [], [], wait_seconds)
        self._link.flush()
        for link in readable:
            try:
                for message in link.receive():
                    self._handle(message)
            except EOFError:
                self._close(set(self._running))

    def _report(self, now: float) -> None:
        """Pass the outcomes on. A poll cycle costs as much as many short tasks, so their successes are collected."""
        if len(self._results) < len(self._backlog) and now < self._report_at:
            return
        results, self._results, self._report_at = self._results, [], now + _COLLECT_SECONDS
        for result in results:
            self._state.deliver(result)

    def _handle(self, message: object) -> None:
        match message:
            case Finished():
                self._finish(message)
            case OfferResult(lease_token, is_accepted=True):
                self._track(self._offered.pop(lease_token))
            case OfferResult(lease_token) if lease_token in self._offered:
                self._backlog.appendleft(self._offered.pop(lease_token))
                self._issuer.take_back(self._tickets.pop(lease_token))
                self._short_successes = 0
            case Capacity():
                self.capacity, self._max_offers = message.tasks, MAX_OFFERS if message.takes_offers else 0
                self._state.inbox.wake()
            case Check():
                self._unanswered_checks = 0
            case Terminate():
                self._terminate(message)
            case Closed():
                self._close(message.started)

    def _close(self, started: set[int]) -> None:
        self._has_worker_exited = True
        self._results += map(release, self._offered.values())
        self._offered.clear()
        for claim, *_ in self.running():
            # A task's own strategy can run it without a slot, but only one that may be repeated.
            is_unstarted = self._tickets[claim.lease_token].withdraw() and self._is_at_most_once(claim)
            result = self._decide_loss(claim) if claim.lease_token in started and not is_unstarted else release(claim)
            self._finish(Finished(result, is_reported=False))

    def _check(self) -> None:
        # The worker also looks for changes to its own rate limits then.
        if (self._delivered or self._session.options.throttles) and time.monotonic() >= self._compare_at:
            self._compare_at = time.monotonic() + _COMPARE_SECONDS
            self._send_check()
        for token in list(self._running):
            if self._state.in_flight.is_lost(token):
                self._terminate(Terminate(token, signal.SIGKILL, is_revoked=False))

    def _send_check(self) -> None:
        if not self._link.is_full:
            self._link.send(Check())
        self._unanswered_checks += 1
        is_prefork = self._max_offers > 0  # In other pools, a healthy task can block the main process.
        if not is_prefork or self._unanswered_checks < _MAX_UNANSWERED_CHECKS:
            return
        soft_seconds = get_app().conf.get("worker_soft_shutdown_timeout") or 0  # Celery sleeps for this long.
        if self._unanswered_checks == _MAX_UNANSWERED_CHECKS + float(soft_seconds) // _COMPARE_SECONDS:
            telemetry.error(
                "celery.not_responding",
                "Celery's main process hasn't responded for two minutes or more, so its jobs stay running. If it "
                "doesn't recover, send it SIGKILL, which also ends its tasks.",
                pid=os.getppid(),
                job_ids=sorted(self.running_ids()),
            )

    def _terminate(self, message: Terminate) -> None:
        self._link.send(message)
        # If Celery's pool can't stop the task, the fencing token rejects its outcome.
        if not message.is_revoked and (running := self._running.pop(message.lease_token, None)):
            self._running[message.lease_token] = running._replace(outlasts_lease=True)

    def _fail(self, error: Exception) -> None:
        if not self._is_failing:
            is_outage = isinstance(error, psycopg.Error | BrokerUnavailable)
            message = f"Could not pass tasks to Celery's worker. Retrying. Error: {describe_error(error)}"
            telemetry.warning("celery.delivery_failed", message, exc_info=None if is_outage else error)
        self._is_failing = True
        time.sleep(_CHECK_SECONDS)

    # -------------------------------------------------------------------------------------------- starting tasks

    def _fill_slots(self) -> None:
        claims = self._take_claims(self.capacity)
        try:
            for claim in claims.copy():
                if task := self._load(claim, claims):
                    self._track(claims.pop(0))
                    self._link.put(task)
                    self._is_failing = False
        finally:
            self._backlog.extendleft(reversed(claims))
            self._link.flush()

    def _offer(self) -> None:
        """Save each slot the wait for this thread between two short tasks."""
        if self._offered and time.monotonic() > self._offers_expire_at:
            self._link.send(None)  # Any message makes the worker decline the expired offers.
        if not self._short_successes:
            return
        if self._offered and self.capacity == 1:  # If those are declined, later offers would overtake them.
            return
        if any(self._must_report_promptly(each.claim) for each in self.running()):  # Offers delay all reports.
            return
        claims = self._take_claims(self.capacity + self._short_successes, is_offer=True)
        try:
            for claim in claims.copy():
                if task := self._load(claim, claims):
                    self._offered[claim.lease_token] = claims.pop(0)
                    self._offers_expire_at = time.monotonic() + _OFFER_SECONDS
                    self._link.put(Offer(task, self._offers_expire_at))
        finally:
            self._backlog.extendleft(reversed(claims))
            self._link.flush()

    def _take_claims(self, limit: int, *, is_offer: bool = False) -> list[ClaimedJob]:
        claims: list[ClaimedJob] = []
        while self._backlog and len(claims) + len(self._delivered) + len(self._offered) < limit:
            try:
                claim = self._backlog.popleft()
            except IndexError:
                break
            if is_offer and (claim.has_begun or self._must_report_promptly(claim)):
                self._backlog.appendleft(claim)
                break
            if self._has_worker_exited or not self._may_begin(claim) or self._job_link.find_stop(claim.lease_token):
                self._results.append(release(claim))
            else:
                claims.append(claim)
        return claims

    def _load(self, claim: ClaimedJob, claims: list[ClaimedJob]) -> Deliver | None:
        """Return a job's task. If it must not start, finish it and remove it from ``claims``."""
        job_type = self._directory.job_types[claim.job_type_id]
        if not (result := refuse_repeat(claim, job_type)):
            try:
                arguments = load_arguments(job_type, claim.arguments or "", claim.version, claim.tenant_name)
                message = read_attempt(claim, arguments, lambda: self._read_cursor(claim))
                with Scoped(scope_of_job(claim.tenant_name)):
                    revoked = is_revoked(message, claim, self._borrow)
                throttle = self._session.options.throttles.get(job_type_name(message.task_name))
                own_limit = OwnLimit(*throttle.limit) if throttle else None
                ticket = self._tickets[claim.lease_token] = self._issuer.issue()
                bare = claim._replace(arguments=None, headers=None)
                start = Start(
                    bare, self._directory.identify(claim), self._directory.database, job_type.at_most_once, ticket
                )
                return Deliver(start, message, revoked, own_limit)
            except (psycopg.Error, BrokerUnavailable):
                raise
            except Exception as error:
                result = decide_after_error(claim, error, 0, job_type.retry_policy)
        claims.remove(claim)
        log_outcome(self._directory.identify(claim), claim, result)
        self._results.append(result)
        return None

    def _read_cursor(self, claim: ClaimedJob) -> Any:
        with self._borrow() as gateway:
            cursor = find_steps(gateway, claim.id, CURSOR).get(CURSOR)
        return cursor and json.loads(cursor.text)

    def _is_at_most_once(self, claim: ClaimedJob) -> bool:
        return self._directory.job_types[claim.job_type_id].at_most_once

    def _must_report_promptly(self, claim: ClaimedJob) -> bool:
        return bool(claim.key_ids) or self._is_at_most_once(claim)

    def _track(self, claim: ClaimedJob) -> None:
        self._delivered.add(claim.lease_token)
        # Celery enforces the time limit. No other worker repeats an at-most-once task, so an outage needn't stop it.
        at_most_once = self._is_at_most_once(claim)
        self._running[claim.lease_token] = Running(claim._replace(timeout_seconds=None), time.monotonic(), at_most_once)

    # -------------------------------------------------------------------------------------------- outcomes

    def _finish(self, finished: Finished) -> None:
        result = finished.result
        self._delivered.discard(result.lease_token)
        if ticket := self._tickets.pop(result.lease_token, None):
            self._issuer.take_back(ticket)
        if finished.lacks_connection:
            self._state.pause.request()
        if (running := self._running.pop(result.lease_token, None)) is None:
            return
        claim = running.claim
        if not result.run_microseconds:
            result = result._replace(run_microseconds=int((time.monotonic() - running.begun_at) * 1_000_000))
        is_short = result.outcome is Outcome.COMPLETED and result.run_microseconds < _OFFER_SECONDS * 1e6
        is_short = is_short and not self._must_report_promptly(claim)
        self._short_successes = min(self._short_successes + 1, self._max_offers) if is_short else 0
        if result.outcome is not Outcome.COMPLETED or claim.key_ids:
            self._report_at = 0.0
        if result.outcome not in (Outcome.COMPLETED, Outcome.RELEASED):
            if not finished.is_reported and result.outcome is not Outcome.SNOOZED:
                result = forbid_retry(result, self._directory.job_types[claim.job_type_id])
            elif result.next_state.is_finished and result.outcome is not Outcome.FAILED:
                already_reported.append(claim.id)
            # Celery has logged the error, and a second one would reach the project's error tracker too.
            log_outcome(self._directory.identify(claim), claim, result, is_muted=finished.is_reported)
        if finished.retry:
            self._job_link.mark_has_steps(claim.id, claim.lease_token)
            self._retries.append((claim, json.dumps(make_cursor(claim, {}, finished.retry)), result))
        else:
            self._results.append(result)

    def _decide_loss(self, claim: ClaimedJob) -> AttemptResult:
        job_type = self._directory.job_types[claim.job_type_id]
        return decide_after_child_death(claim, "with Celery's worker", 0, job_type.retry_policy, job_type=job_type.name)

    def _save_retries(self) -> None:
        """Save each retry's message before its outcome. In an outage, both wait."""
        while self._retries:
            claim, cursor, result = self._retries[0]
            with self._borrow() as gateway:
                record_step(gateway, claim.id, claim.lease_token, CURSOR, cursor)
            self._retries.popleft()
            self._results.append(result)
