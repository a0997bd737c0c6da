"""Recover from a lost connection: back off, then find out whether the interrupted poll cycle committed."""

import time
from collections.abc import Sequence

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.runtime.clocks import BackoffTimer
from django_pgbroker.runtime.db.connections import describe_error, is_out_of_connections
from django_pgbroker.store.job_locks import find_existing
from django_pgbroker.store.leases import find_claims_of_worker, find_recorded_claims
from django_pgbroker.worker.cycle import run_cycle
from django_pgbroker.worker.session import Session

#: How often a continuing outage is logged. A lack of connections is logged once.
_REPEAT_SECONDS = 60.0

#: When to check again after reconnecting through a pooler. PgBouncer can hold a transaction for two minutes
#: (``query_wait_timeout``), and may still forward it after its client has disconnected.
_LATE_SECONDS = (1, 5, 15, 30, 60, 125)


class Outage:
    """Backoff and logging from the first database error until a poll cycle succeeds. Any thread can read it."""

    def __init__(self) -> None:
        self.is_active = False
        self._backoff = BackoffTimer()
        self._logged_at = 0.0
        #: Whether a poll cycle is running on the shared connection. That doesn't end the outage.
        self.is_borrowing = False
        self._is_full = False

    def record(self, error: Exception) -> None:
        now, is_full = time.monotonic(), is_out_of_connections(error)
        is_due = not self.is_active or now - self._logged_at >= _REPEAT_SECONDS
        if (is_full and not self._is_full) or (is_due and not is_full):
            _log(error)
            self._logged_at, self._is_full = now, is_full
        self.is_active = True

    def next_wait_seconds(self) -> float:
        return self._backoff.next_seconds()

    def end(self) -> None:
        if self.is_borrowing:
            return
        if self.is_active:
            telemetry.info("worker.database_back", "Database connection restored.")
            self.is_active = self._is_full = False
        self._backoff.reset()


def _log(error: Exception) -> None:
    sqlstate = error.sqlstate if isinstance(error, psycopg.Error) else None
    action = "Taking no jobs until a connection is free" if is_out_of_connections(error) else "Retrying"
    message = f"Could not poll the database. {action}. Error: {describe_error(error)}"
    telemetry.warning("worker.database_lost", message, **({"sqlstate": sqlstate} if sqlstate else {}))


def recover_commit(session: Session, claims: Sequence[ClaimedJob], results: Sequence[AttemptResult]) -> set[int]:
    """After a reconnect, return the IDs of the jobs in ``results`` whose outcomes were already recorded.

    Jobs that the database assigns to this worker but that are not in ``claims`` are released. They never started, so no
    attempt is counted.
    """
    found = find_recorded_claims(session.gateway, [(each.job_id, each.lease_token) for each in results])
    recorded = {job_id for job_id, _ in found} | _find_deleted_successes(session, claims, results)
    released = _release_orphans(session, claims)
    if recorded or released:
        telemetry.info(
            "worker.commit_recovered",
            "Recovered the transaction that was in progress when the connection was lost.",
            recorded=len(recorded),
            released=released,
        )
    return recorded


def _find_deleted_successes(
    session: Session, claims: Sequence[ClaimedJob], results: Sequence[AttemptResult]
) -> set[int]:
    """Return the jobs that completed without history. A job whose lease was lost would have been kept."""
    type_ids = session.directory.omitting_successes
    ids = {claim.id for claim in claims if claim.job_type_id in type_ids}
    ids &= {result.job_id for result in results if result.next_state is JobState.COMPLETED}
    return ids.difference(find_existing(session.gateway, ids)) if ids else ids


class LateCommitRecovery:
    """Release jobs claimed by a transaction that committed after ``recover_commit`` ran.

    This only happens behind a pooler, where the old backend cannot be terminated. The worker checks a few more times.
    Anything later is reclaimed when its lease expires.
    """

    def __init__(self) -> None:
        self._due_at: list[float] = []

    def expect(self, session: Session) -> None:
        """Schedule the checks after a reconnect."""
        if session.gateway.process_id is None:
            self._due_at = [time.monotonic() + seconds for seconds in _LATE_SECONDS]

    @property
    def is_due(self) -> bool:
        return bool(self._due_at) and self._due_at[0] <= time.monotonic()

    def check(self, session: Session, claims: Sequence[ClaimedJob]) -> None:
        """Run a check if one is due. ``claims`` must include the jobs that the last poll cycle claimed."""
        if not self.is_due:
            return
        del self._due_at[0]
        if released := _release_orphans(session, claims):
            telemetry.info(
                "worker.commit_recovered",
                "Released jobs whose claim committed after the connection was lost.",
                recorded=0,
                released=released,
            )


def _release_orphans(session: Session, claims: Sequence[ClaimedJob]) -> int:
    held = {(claim.id, claim.lease_token) for claim in claims}
    orphans = find_claims_of_worker(session.gateway, session.worker_id, session.registration) - held
    if orphans:
        released = [AttemptResult(job_id, token, Outcome.RELEASED, JobState.PENDING) for job_id, token in orphans]
        run_cycle(session, released, ())
    return len(orphans)
