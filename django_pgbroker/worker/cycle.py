"""The poll cycle: one short transaction that acknowledges finished jobs, releases their dependants and claims more."""

from collections.abc import Callable, Sequence
from functools import cached_property
from typing import Any, NamedTuple

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.domain.progress import ProgressReport
from django_pgbroker.domain.records import AckReport, ClaimedJob, Promotion, Verdict
from django_pgbroker.domain.states import JobState
from django_pgbroker.store.acknowledge import read_ack_report, send_acknowledge_jobs
from django_pgbroker.store.claim import read_claimed_jobs, send_claim_jobs
from django_pgbroker.store.complete import send_count_completed_jobs
from django_pgbroker.store.progress import send_record_progress
from django_pgbroker.store.promote import read_promotion, send_promote_jobs
from django_pgbroker.store.workflows.dependants import Released, read_released, send_release_dependants
from django_pgbroker.worker.fetching.poller import Poll
from django_pgbroker.worker.session import Session

_NOTHING = AckReport(frozenset(), frozenset())


class PollResult:
    """The jobs that one poll claimed. Rows are decoded on first access."""

    def __init__(self, poll: Poll, claim: psycopg.Cursor[Any], promotion: psycopg.Cursor[Any] | None) -> None:
        self.poll = poll
        self._claim = claim
        self._promotion = promotion

    def __len__(self) -> int:
        return self._claim.rowcount

    @cached_property
    def claims(self) -> list[ClaimedJob]:
        return read_claimed_jobs(self._claim)

    @cached_property
    def promotion(self) -> Promotion | None:
        return read_promotion(self._promotion) if self._promotion else None


class CycleReport(NamedTuple):
    """The result of a poll cycle.

    ``acknowledged`` and ``progressed`` list the jobs that were locked or stale. ``untold`` lists completed jobs with
    dependants that could not be released yet.
    """

    acknowledged: AckReport
    found: list[PollResult]
    woken_queues: list[str]
    progressed: AckReport = _NOTHING
    untold: tuple[int, ...] = ()


def run_cycle(  # noqa: PLR0917
    session: Session,
    verdicts: Sequence[Verdict],
    polls: Sequence[Poll],
    meanwhile: Callable[[], None] = lambda: None,
    reports: Sequence[ProgressReport] = (),
    recorded: Sequence[Verdict] = (),
) -> CycleReport:
    """Acknowledge ``verdicts`` and run ``polls`` in one pipelined transaction.

    Args:
        session: The worker's session.
        verdicts: Outcomes to acknowledge, one per job.
        polls: Run last, so that the transaction never waits for a lock while it holds claimed rows.
        meanwhile: Called while the server works. It must not use the session.
        reports: Progress updates. Written first, so that a finished job keeps its last update.
        recorded: Outcomes of atomic jobs, which only need to be counted and have their dependants released.

    Raises:
        psycopg.OperationalError: The connection was lost. The transaction may have committed.
        psycopg.DataError: An outcome cannot be stored. Nothing was committed.
    """
    gateway = session.gateway
    progressed = acknowledged = released = None
    sent = []
    with gateway.pipelined_transaction(meanwhile):
        if reports:
            progressed = send_record_progress(gateway, reports)
        if verdicts:
            acknowledged = send_acknowledge_jobs(gateway, verdicts)
        if recorded:
            send_count_completed_jobs(gateway, recorded)
        completed = [each.job_id for each in (*verdicts, *recorded) if each.next_state is JobState.COMPLETED]
        if completed:
            released = send_release_dependants(gateway, sorted(completed))
        for poll in polls:
            promotion = None
            if poll.promote_floor is not None:
                promotion = send_promote_jobs(
                    gateway, poll.poller.queue_id, poll.batch, poll.promote_floor, poll.poller.retry_share
                )
            claim = send_claim_jobs(
                gateway,
                queue_id=poll.poller.queue_id,
                job_type_ids=poll.poller.job_type_ids,
                batch=poll.batch,
                begin=poll.begin,
                lease_seconds=session.options.settings.lease_seconds,
                worker_id=session.worker_id,
                floor=poll.floor,
                registration=session.registration,
                versions=poll.poller.versions,
                most_suspicion=poll.most_suspicion,
            )
            sent.append((poll, claim, promotion))
    told = read_released(released) if released else Released([], [])
    return CycleReport(
        acknowledged=read_ack_report(acknowledged) if acknowledged else _NOTHING,
        found=[PollResult(*each) for each in sent],
        woken_queues=told.queues,
        progressed=read_ack_report(progressed) if progressed else _NOTHING,
        untold=tuple(told.untold),
    )


def run_cycle_safely(  # noqa: PLR0917
    session: Session,
    verdicts: Sequence[Verdict],
    polls: Sequence[Poll],
    meanwhile: Callable[[], None] = lambda: None,
    reports: Sequence[ProgressReport] = (),
    recorded: Sequence[Verdict] = (),
) -> CycleReport:
    """Call ``run_cycle``. If an outcome cannot be stored, skip the polls and acknowledge separately."""
    try:
        return run_cycle(session, verdicts, polls, meanwhile, reports, recorded)
    except psycopg.DataError:
        first = run_cycle(session, (), (), reports=reports, recorded=recorded)
        return _join(first, acknowledge_separately(session, verdicts))


def acknowledge_separately(session: Session, verdicts: Sequence[Verdict]) -> CycleReport:
    """Bisect to find each outcome that cannot be stored, and record it without its result or error."""
    try:
        return run_cycle(session, verdicts, ())
    except psycopg.DataError as error:
        if len(verdicts) > 1:
            middle = len(verdicts) // 2
            return _join(
                acknowledge_separately(session, verdicts[:middle]), acknowledge_separately(session, verdicts[middle:])
            )
        telemetry.error(
            "verdict.not_stored",
            f"Recorded the job's outcome without its result or error details. Error: {error}".strip(),
            job=verdicts[0].job_id,
        )
        reason = f"result or error not stored: SQLSTATE {error.sqlstate}"
        return run_cycle(session, [verdicts[0]._replace(result=None, error=None, reason=reason)], ())


def _join(first: CycleReport, second: CycleReport) -> CycleReport:
    return CycleReport(
        AckReport(
            first.acknowledged.busy | second.acknowledged.busy, first.acknowledged.stale | second.acknowledged.stale
        ),
        [*first.found, *second.found],
        [*first.woken_queues, *second.woken_queues],
        first.progressed,
        (*first.untold, *second.untold),
    )
