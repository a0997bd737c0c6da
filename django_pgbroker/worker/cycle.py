"""The poll cycle: one short transaction that acknowledges finished jobs, releases their dependents and claims more."""

from collections.abc import Callable, Collection, Sequence
from contextlib import nullcontext
from functools import cached_property, partial
from operator import attrgetter
from typing import Any, NamedTuple

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.domain.progress import ProgressReport
from django_pgbroker.domain.records import NOT_LOADED, AckReport, AttemptResult, ClaimedJob, PollStatus, Promotion
from django_pgbroker.domain.states import JobState
from django_pgbroker.store.acknowledge import (
    read_ack_report,
    read_acknowledged,
    send_acknowledge_jobs,
    send_acknowledge_successes,
    send_empty_forwarding_jobs,
    send_lock_outcomes,
)
from django_pgbroker.store.atomic_jobs import send_count_completed_jobs
from django_pgbroker.store.claim import (
    claim_params,
    read_claimed_jobs,
    send_claim_followers,
    send_claim_jobs,
    send_shortcut,
    send_try_claim_permit,
)
from django_pgbroker.store.claim_bounds import (
    read_pending_jobs,
    read_skipped_jobs,
    send_find_skipped_jobs,
    send_read_pending_jobs,
)
from django_pgbroker.store.encoding import storable_results
from django_pgbroker.store.failures.timeouts import list_retried_timeouts, send_record_timeouts
from django_pgbroker.store.job_queries import find_job_identity
from django_pgbroker.store.limits.admission import (
    read_poll_status,
    read_woken,
    send_admit_jobs,
    send_lock_freed_keys,
    send_read_poll_status,
    send_wake_parked_jobs,
)
from django_pgbroker.store.limits.chunks import send_gather_chunk
from django_pgbroker.store.limits.pauses import pause_limit_keys
from django_pgbroker.store.limits.unused_tokens import list_refundable, send_list_unused_tokens
from django_pgbroker.store.progress import choose_stage_escape, send_record_progress
from django_pgbroker.store.waiting_jobs import read_promotion, send_promote_jobs
from django_pgbroker.store.workflows.dependents import Released, read_released, send_release_dependents
from django_pgbroker.worker.fetching.poller import Poll, QueuePoller
from django_pgbroker.worker.fetching.shortcuts import LOOKAHEAD_SECONDS, Shortcut
from django_pgbroker.worker.session import Session

_NOTHING = AckReport(frozenset(), frozenset())

#: With fewer successes, a second statement for the other outcomes would cost more than the cheaper one saves.
_MANY_SUCCESSES = 150


class PollResult:
    """Send the statements of one poll. Read the results after the commit: rows are decoded on first access."""

    def __init__(self, session: Session, poll: Poll, freed_keys: Collection[int] = ()) -> None:
        gateway, poller, lease_seconds = session.gateway, poll.poller, session.options.settings.lease_seconds
        self.poll = poll
        self._pollers = session.pollers
        self._job_types = session.directory.job_types
        self._freed_keys = freed_keys
        self._promotion = None
        if poll.promote_lower_bound is not None:
            self._promotion = send_promote_jobs(
                gateway,
                poller.queue_id,
                poll.batch + poll.spare,
                poll.promote_lower_bound,
                poller.retry_share,
                claim_lower_bound=poll.lower_bound,
            )
        self._permit = None
        if poll.needs_permit:
            self._permit = send_try_claim_permit(gateway, poller.queue_id, poll.job_type_ids, poller.versions)
        options: dict[str, Any] = {
            "queue_id": poller.queue_id,
            "job_type_ids": poll.job_type_ids,
            "batch": poll.batch,
            "begin": poll.begin,
            "lease_seconds": lease_seconds,
            "worker_id": session.worker_id,
            "lower_bound": poll.start.lower_bound,
            "tenant_bounds": poll.start.tenant_bounds,
            "job_ids": poll.start.job_ids,
            "registration": session.registration,
            "versions": poller.versions,
            "max_suspicion": poll.max_suspicion,
            "suspect_room": poll.suspect_room,
            "scan": poll.scan,
            "needs_permit": poll.needs_permit,
        }
        self.search = poll.start.search and send_find_skipped_jobs(gateway, claim_params(**options), poll.start.search)
        if poll.shortcut:
            options["takes_first"] = poll.takes_first
            self._claims = [send_shortcut(gateway, poll.shortcut, poll.due_lower_bound, LOOKAHEAD_SECONDS, **options)]
        else:
            self._claims = [send_claim_jobs(gateway, fair_turn=poll.fair_turn, is_prefetch=poll.is_prefetch, **options)]
        self._admission = self._status = None
        is_slow = poller.bounds.is_slow
        if poll.admits:
            gather = None
            if (wait := poller.chunk_wait_seconds) is not None:
                gather = partial(send_gather_chunk, gateway, claim_params(**options), poller.chunk, wait)
            self._admission = send_admit_jobs(
                gateway, session.worker_id, lease_seconds, is_bounded=is_slow, gather=gather
            )
            self._claims.append(self._admission.claims)
            if poller.batches_sequences:
                self._claims.append(send_claim_followers(gateway, claim_params(**options), poller.chunk))
        if not (poll.shortcut or poll.is_prefetch):
            self._status = send_read_poll_status(gateway, poller.queue_id, is_bounded=is_slow)

    def __len__(self) -> int:
        return sum(cursor.rowcount for cursor in self._claims)

    def update_poller(self, now: float) -> None:
        """Schedule the queue's next poll from this result."""
        poller = self.poll.poller
        if self.is_refused:
            poller.back_off(self.poll, self.promotion, now)
            return
        if self.poll.shortcut:
            is_hit = self.has_only_successors if self.poll.shortcut is Shortcut.SUCCESSORS else bool(self.claims)
            poller.learn_shortcut(self.poll, self.claims, now, is_hit=is_hit)
            return
        poller.learn(self.poll, self.claims, self.promotion, now, self.status)
        poller.plan_shortcuts(self.poll, len(self), self.status, now, has_only_successors=self.has_only_successors)
        if self.status and not self.status.limited:
            poller.yield_to_backlog(self._pollers, self.status.claim_seconds, now)

    @cached_property
    def claims(self) -> list[ClaimedJob]:
        return read_claimed_jobs(*self._claims)

    @cached_property
    def has_large_arguments(self) -> bool:
        return NOT_LOADED in map(attrgetter("arguments"), self.claims)

    @property
    def has_only_successors(self) -> bool:
        """Whether each key that the cycle freed went to the next job of a sequence, and nothing else was claimed."""
        return 0 < len(self._freed_keys) == len(self.claims) <= self.poll.begin and all(
            self._job_types[claim.job_type_id].sequence and any(key in self._freed_keys for key in claim.key_ids or ())
            for claim in self.claims
        )

    @cached_property
    def is_refused(self) -> bool:
        """Whether the poll got no claim permit, because other workers held all of them."""
        return self._permit is not None and self._permit.fetchall() == [(False,)]

    @cached_property
    def promotion(self) -> Promotion | None:
        return read_promotion(self._promotion) if self._promotion else None

    @cached_property
    def status(self) -> PollStatus | None:
        return read_poll_status(self._status, self._admission) if self._status else None

    @cached_property
    def woken_queues(self) -> list[str]:
        """The queues of jobs that were woken after the claim."""
        return list(read_woken(self._admission.woken)) if self._admission else []


class CycleReport(NamedTuple):
    """The result of a poll cycle.

    ``acknowledged`` and ``progressed`` list the jobs that were locked or stale. ``found`` has the result of each poll.
    ``parents_to_retry`` lists completed jobs with dependents that could not be released yet.
    ``unblocked_queues`` has the queues of those that were, and is ``None`` if no job completed.
    """

    acknowledged: AckReport
    found: list[PollResult]
    woken_queues: list[str]
    progressed: AckReport = _NOTHING
    parents_to_retry: tuple[int, ...] = ()
    unblocked_queues: frozenset[str] | None = None
    #: The jobs that were cancelled on request, whatever their outcome.
    cancelled: frozenset[int] = frozenset()


def run_cycle(  # noqa: PLR0917
    session: Session,
    results: Sequence[AttemptResult],
    polls: Sequence[Poll],
    meanwhile: Callable[[], None] = lambda: None,
    reports: Sequence[ProgressReport] = (),
    recorded: Sequence[AttemptResult] = (),
    freed_keys: Collection[int] = (),
    is_optimistic: bool = False,
) -> CycleReport:
    """Acknowledge ``results`` and run ``polls`` in one pipelined transaction.

    Args:
        session: The worker's session.
        results: Outcomes to acknowledge, one per job.
        polls: Run last, so that the transaction never waits for a lock while it holds claimed rows.
        meanwhile: Called while the server works. It must not use the session.
        reports: Progress updates. Written first, so that a finished job keeps its last update.
        recorded: Outcomes of atomic jobs, which only need to be counted and have their dependents released.
        freed_keys: The keys that the jobs of ``results`` and ``recorded`` held. Maintenance finds any others.
        is_optimistic: Use a cheaper statement for many or only successes. It also reports stale and cancelled jobs
            as busy, so the cycle that retries busy jobs must not be optimistic.

    Raises:
        psycopg.OperationalError: The connection was lost. The transaction may have committed.
        psycopg.DataError: An outcome cannot be stored. Nothing was committed.
    """
    gateway = session.gateway
    results = storable_results(gateway.connection, results)
    pause_limit_keys(gateway, results)
    escape = choose_stage_escape(gateway, reports) if reports else str
    released = woken = None
    bounded = [poller for poller in session.pollers if poller.bounds.is_slow]
    shortcut = polls[0].shortcut if len(polls) == 1 else None
    is_one_statement = shortcut and not (results or reports or recorded or freed_keys or bounded)
    skips_wake = shortcut is Shortcut.SUCCESSORS and bool(freed_keys)
    with nullcontext() if is_one_statement else gateway.pipelined_transaction(meanwhile):
        acknowledged, progressed, returns_tokens = _send_outcomes(session, results, reports, escape, is_optimistic)
        if recorded:
            send_count_completed_jobs(gateway, recorded)
        completed = [each.job_id for each in (*results, *recorded) if each.next_state is JobState.COMPLETED]
        if completed:
            released = send_release_dependents(gateway, sorted(completed))
        admitting = {poll.poller.queue_id for poll in polls if poll.admits}
        if skips_wake:
            send_lock_freed_keys(gateway, freed_keys, returns_tokens=returns_tokens)
        elif freed_keys or admitting or returns_tokens:
            woken = send_wake_parked_jobs(
                gateway, freed_keys, admitting, is_bounded=bool(bounded), returns_tokens=returns_tokens
            )
        found = [PollResult(session, poll, freed_keys) for poll in polls]
        pending = send_read_pending_jobs(gateway) if bounded else None
    if pending:
        requeued = {each.job_id for each in results if each.next_state is JobState.PENDING}
        _remember_pending(bounded, found, read_pending_jobs(pending) | requeued)
    released_jobs = read_released(released) if released else Released({}, [])
    claimed_ids = partial(_claimed_ids, found)
    unclaimed = [queue for queue, ids in released_jobs.queues.items() if not claimed_ids().issuperset(ids)]
    if skips_wake and not found[0].has_only_successors:
        # If the worker dies before this commits, maintenance wakes the jobs.
        unclaimed += run_cycle(session, (), (), freed_keys=freed_keys).woken_queues
    report, cancelled = read_acknowledged(*acknowledged)
    return CycleReport(
        acknowledged=report,
        cancelled=cancelled,
        found=found,
        woken_queues=[*unclaimed, *(read_woken(woken, claimed_ids) if woken else ())],
        progressed=read_ack_report(progressed) if progressed else _NOTHING,
        parents_to_retry=tuple(released_jobs.unfinished_parents),
        unblocked_queues=frozenset(released_jobs.queues) if released else None,
    )


def _send_outcomes(
    session: Session,
    results: Sequence[AttemptResult],
    reports: Sequence[ProgressReport],
    escape: Callable[[str], str],
    is_optimistic: bool,
) -> tuple[list[psycopg.Cursor[Any]], psycopg.Cursor[Any] | None, bool]:
    """Return the cursors of the acknowledgements and of the progress, and whether there are tokens to return."""
    gateway, omitting = session.gateway, session.directory.omitting_successes
    pieces = session.transfers.upload(gateway, results)
    successes, others = _split_successes(results) if is_optimistic and not pieces else ((), results)
    timeouts, unstarted = list_retried_timeouts(others), list_refundable(others)
    emptied = session.directory.forwarded_without_history
    forwarded = [each for each in results if each.result] if emptied else []  # A forwarding job returns the new ID.
    if results and (omitting or reports or timeouts or unstarted or forwarded):
        send_lock_outcomes(gateway, results, omitting)
    if forwarded:
        send_empty_forwarding_jobs(gateway, forwarded, emptied)
    progressed = send_record_progress(gateway, reports, escape) if reports else None
    if timeouts:
        send_record_timeouts(gateway, timeouts)
    if unstarted:
        send_list_unused_tokens(gateway, unstarted)
    acknowledged = [send_acknowledge_successes(gateway, successes)] if successes else []
    if others:
        acknowledged.append(send_acknowledge_jobs(gateway, others, pieces=pieces))
    return acknowledged, progressed, bool(unstarted)


def _remember_pending(pollers: Sequence[QueuePoller], found: Sequence[PollResult], job_ids: set[int]) -> None:
    """Give pollers the jobs that may be below their bounds. A claim reports again those of its own that remain."""
    for each in found:
        each.poll.poller.bounds.job_ids.clear()
        if each.search:
            each.poll.poller.learn_search(read_skipped_jobs(each.search))
    for poller in pollers:
        poller.bounds.job_ids |= job_ids


def _claimed_ids(found: Sequence[PollResult]) -> set[int]:
    return {claim.id for each in found for claim in each.claims}


def _split_successes(results: Sequence[AttemptResult]) -> tuple[Sequence[AttemptResult], Sequence[AttemptResult]]:
    """Return the outcomes for ``acknowledge_successes``, and those for ``acknowledge_jobs``."""
    completed = JobState.COMPLETED
    others = [each for each in results if each.next_state is not completed or each.cause]
    if others and len(results) - len(others) < _MANY_SUCCESSES:
        return (), results
    return [each for each in results if each.next_state is completed and not each.cause] if others else results, others


def run_cycle_safely(  # noqa: PLR0917
    session: Session,
    results: Sequence[AttemptResult],
    polls: Sequence[Poll],
    meanwhile: Callable[[], None] = lambda: None,
    reports: Sequence[ProgressReport] = (),
    recorded: Sequence[AttemptResult] = (),
    freed_keys: Collection[int] = (),
    is_optimistic: bool = False,
) -> CycleReport:
    """Call ``run_cycle``. If an outcome cannot be stored, skip the polls and acknowledge separately."""
    try:
        return run_cycle(session, results, polls, meanwhile, reports, recorded, freed_keys, is_optimistic)
    except psycopg.DataError:
        first = run_cycle(session, (), (), reports=reports, recorded=recorded)
        # A job that finished before its progress was stored would lose it, and leave its steps behind.
        busy = first.progressed.busy & {each.job_id for each in results}
        second = acknowledge_separately(session, [each for each in results if each.job_id not in busy])
        return _join(first._replace(acknowledged=AckReport(busy, frozenset())), second)


def acknowledge_separately(session: Session, results: Sequence[AttemptResult]) -> CycleReport:
    """Bisect to find each outcome that cannot be stored, and record it without its result or error."""
    try:
        return run_cycle(session, results, ())
    except psycopg.DataError as error:
        if len(results) > 1:
            middle = len(results) // 2
            return _join(
                acknowledge_separately(session, results[:middle]), acknowledge_separately(session, results[middle:])
            )
        telemetry.error(
            "outcome.not_stored",
            f"Recorded the job's outcome without its result or error details. Error: {error}".strip(),
            about=find_job_identity(session.gateway, results[0].job_id),
        )
        reason = f"result or error not stored: SQLSTATE {error.sqlstate}"
        return run_cycle(session, [results[0]._replace(result=None, error=None, reason=reason)], ())


def _join(first: CycleReport, second: CycleReport) -> CycleReport:
    return CycleReport(
        AckReport(
            first.acknowledged.busy | second.acknowledged.busy, first.acknowledged.stale | second.acknowledged.stale
        ),
        [*first.found, *second.found],
        [*first.woken_queues, *second.woken_queues],
        first.progressed,
        (*first.parents_to_retry, *second.parents_to_retry),
        cancelled=first.cancelled | second.cancelled,
    )
