"""Postpone a job, without counting an attempt, if its encryption key is missing or the database refuses it."""

import json
import math
import random
import time
from contextlib import suppress

from django.db import connections

from django_pgbroker import telemetry
from django_pgbroker.domain.attempt_results import REASON_LIMIT
from django_pgbroker.domain.directives import Snooze
from django_pgbroker.domain.failures.no_retry import can_repeat
from django_pgbroker.domain.internal_headers import REFUSAL_HEADER
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.payload import sanitise_text
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.refusals import DatabaseRefusal, Refused, suspect_login
from django_pgbroker.domain.sensitive import WAITING_FOR_KEY
from django_pgbroker.domain.states import WAITING_FOR_CONNECTION, JobState, Outcome, OutcomeCause
from django_pgbroker.runtime.db.alias_users import identify_type
from django_pgbroker.runtime.db.refusals import is_essential, try_again
from django_pgbroker.worker.handlers.link import Directory
from django_pgbroker.worker.handlers.outages import DatabaseTest, Outage, Outages

#: How long the job keeps its slot. Otherwise the slots without a connection would take most jobs, and fail them fast.
_PAUSE_SECONDS = 1.0

#: The same for a job that hasn't started during an outage. It is short, because other job types wait behind these.
_SHORT_PAUSE_SECONDS = 0.05

#: The delay grows slowly while a job only waits, and quickly while its handler keeps being repeated.
_MIN_DELAY_SECONDS = 1.0
_WAIT_FACTOR, _MAX_DELAY_SECONDS = 1.2, 60.0
_REPEAT_FACTOR, _MAX_REPEAT_DELAY_SECONDS = 3.0, 300.0

#: Both delays have reached their maximum by then.
_MAX_COUNT = 50

_KEY_DELAY_SECONDS = (30, 60)
_LOG_INTERVAL_SECONDS = 60.0


class KeyMissing(Exception):
    """The job's own arguments cannot be decrypted. An ``EncryptionKeyUnavailable`` from its handler is a failure."""


class DatabaseNeeded(Snooze):
    """A query before the project's code failed. If its ``__cause__`` is a refusal, even an at-most-once job waits."""


class KeyWaits:
    """Postpone the jobs whose encryption key is missing, and log each problem at most once a minute."""

    def __init__(self) -> None:
        self._logged_at: dict[tuple[str | None, str], float] = {}

    def postpone(self, about: JobIdentity, claim: ClaimedJob, problem: str) -> AttemptResult:
        job_type = about.job_type
        now, last = time.monotonic(), self._logged_at.get((job_type, problem))
        if last is None or now - last >= _LOG_INTERVAL_SECONDS:
            self._logged_at[job_type, problem] = now
            with suppress(Exception):
                message = f"{job_type} is {WAITING_FOR_KEY}{problem}"
                telemetry.warning("job.key_unavailable", message, about=about)
        delay = random.uniform(*_KEY_DELAY_SECONDS)  # noqa: S311
        return _postpone(claim, delay, OutcomeCause.MISSING_KEY, WAITING_FOR_KEY + problem)


class ConnectionWaits:
    """Postpone the jobs that a database has refused or would refuse, and log ``event`` at most once a minute."""

    def __init__(
        self, directory: Directory, event: str = "job.connection_unavailable", test: DatabaseTest = try_again
    ) -> None:
        self.outages = Outages(test)
        self._directory = directory
        self._event = event
        self._logged_at = -math.inf

    def note(self, claim: ClaimedJob, refusal: DatabaseRefusal, *, is_lost: bool = False) -> DatabaseRefusal:
        """Keep the next jobs of this type from starting until the database works, if it is an essential one."""
        if is_lost and self.can_hold_every_type(refusal):
            refusal = refusal._replace(has_lost_job=True)
        if is_essential(refusal.alias):
            refusal = refusal.including(identify_type(claim))
        self.outages.add(refusal)
        return refusal

    def probe_after_loss(self, claim: ClaimedJob, related: str) -> None:
        """A job that can't be repeated has failed to log in, and aliases often share a server or a password.

        If the queue's database refuses too, all such jobs wait for it. If the related one does, this job's type waits.
        """
        own = self._directory.database
        self.outages.probe(suspect_login(own)._replace(has_lost_job=True), is_doubt=related == own)
        if related != own:
            self.outages.probe(suspect_login(related).including(identify_type(claim)), is_doubt=True)

    def list_doubts(self, claim: ClaimedJob) -> list[DatabaseRefusal]:
        """Call this before ``list_refusals()``. Otherwise both can miss a test that fails in between."""
        return [each for each in self.outages.doubts if self._holds_back(each, claim)]

    def log_in(self, doubt: DatabaseRefusal) -> None:
        """Raise if the database refuses this thread. Otherwise the handler finds the connection open."""
        assert doubt.alias is not None
        connections[doubt.alias].ensure_connection()
        self.outages.end_doubt(doubt)

    def can_hold_every_type(self, refusal: DatabaseRefusal) -> bool:
        """Return whether all jobs that can't be repeated wait for this refusal to end, once one has failed."""
        return refusal.refused is not Refused.WRITE and refusal.alias == self._directory.database

    def list_outages(self, claim: ClaimedJob) -> list[Outage]:
        """Return the outages of the databases that this job may need."""
        if not (outages := self.outages.list_current()):
            return outages
        earlier, _, _ = _read_header(claim)
        return [
            each
            for each in outages
            if self._holds_back(each.refusal, claim) or (earlier and earlier.key == each.refusal.key)
        ]

    def _holds_back(self, refusal: DatabaseRefusal, claim: ClaimedJob) -> bool:
        return refusal.applies_to(identify_type(claim)) or (
            refusal.has_lost_job
            and self.can_hold_every_type(refusal)
            and not can_repeat(self._directory.job_types[claim.job_type_id])
        )

    def list_refusals(self, claim: ClaimedJob) -> list[DatabaseRefusal]:
        """Return the refusals to rule out before the job starts, including one that it met on another worker."""
        refusals = [each.refusal for each in self.list_outages(claim)]
        earlier, _, _ = _read_header(claim)
        return [*refusals, earlier] if earlier and all(each.key != earlier.key for each in refusals) else refusals

    def test(self, claim: ClaimedJob, refusals: list[DatabaseRefusal]) -> DatabaseRefusal | None:
        """Return why the job must not start in this thread. Otherwise its handler finds the connections open."""
        earlier, runs, _ = _read_header(claim)
        outages = {each.refusal.key: each for each in self.list_outages(claim)}
        for known in refusals:
            assert known.alias is not None
            # An open connection still works, but a handler that was refused a login may need another.
            is_enough = known.refused is Refused.ANOTHER_CONNECTION or (known.refused is Refused.LOGIN and not runs)
            if is_enough and connections[known.alias].connection is not None:
                continue
            if (outage := outages.get(known.key)) and not outage.test():
                return outage.refusal
            if known.is_suspicion and not earlier:
                continue  # The job may need no connection, and a slow login would use up its timeout.
            if refusal := try_again(known):
                return self.note(claim, refusal)
            if known.refused is Refused.ANOTHER_CONNECTION and runs > 1:
                # The handler was refused after such a test too, so it probably needs this place for another thread.
                connections[known.alias].close()
        return None

    def postpone(self, claim: ClaimedJob, refusal: DatabaseRefusal, *, has_started: bool) -> AttemptResult:
        """Return the job's outcome. Its run time is the pause, so that the worker doesn't prefetch many such jobs."""
        self.log(claim, refusal)
        earlier, runs, waits = _read_header(claim)
        delay = min(_MIN_DELAY_SECONDS * _WAIT_FACTOR**waits, _MAX_DELAY_SECONDS)
        if has_started:
            delay = max(delay, min(_MIN_DELAY_SECONDS * _REPEAT_FACTOR**runs, _MAX_REPEAT_DELAY_SECONDS))
        delay *= random.uniform(0.5, 1)  # noqa: S311 - jitter, not a secret
        pause = _PAUSE_SECONDS if has_started or refusal.refused is Refused.ANOTHER_CONNECTION else _SHORT_PAUSE_SECONDS
        alias = None if refusal.is_suspicion and not earlier else refusal.alias
        header = {
            "attempt": _identify_attempt(claim), "alias": alias, "refused": refusal.refused,
            "runs": runs + has_started, "waits": waits + 1,
        }  # fmt: skip
        result = _postpone(claim, delay, OutcomeCause.NO_CONNECTION, WAITING_FOR_CONNECTION + refusal.problem)
        refusal = refusal._replace(has_started=has_started, header=json.dumps(header))
        return result._replace(run_microseconds=int(pause * 1_000_000), refusal=refusal)

    def log(self, claim: ClaimedJob, refusal: DatabaseRefusal) -> None:
        if (now := time.monotonic()) - self._logged_at < _LOG_INTERVAL_SECONDS:
            return
        self._logged_at = now
        if refusal.is_suspicion:
            message = "Jobs are waiting for a test login after a database error. If it hangs, set connect_timeout."
        elif refusal.refused is Refused.ANOTHER_CONNECTION:
            message = (
                "Jobs are waiting for database connections. Raise the limit, or give workers and web servers fewer "
                "threads."
            )
        else:
            message = (
                "Jobs are waiting because the database refuses a login or a write. If its password has changed, "
                "restart the worker with the new one."
            )
        with suppress(Exception):
            about = self._directory.identify(claim)
            telemetry.warning(self._event, f"{message} Error: {refusal.problem}", about=about, alias=refusal.alias)


def _identify_attempt(claim: ClaimedJob) -> list[int]:
    """The header stays on the job, but doesn't apply to its later attempts or its clones."""
    return [claim.id, claim.attempt, claim.snoozes]


def _read_header(claim: ClaimedJob) -> tuple[DatabaseRefusal | None, int, int]:
    """Return the attempt's latest refusal if it can be tested, and how often the attempt has run and waited."""
    if claim.headers and REFUSAL_HEADER in claim.headers:
        with suppress(LookupError, TypeError, ValueError):
            header = json.loads(claim.headers)[REFUSAL_HEADER]
            if header["attempt"] == _identify_attempt(claim):
                alias, refused = header["alias"], Refused(header["refused"])
                refusal = DatabaseRefusal(alias, refused, f"The database {alias!r} is still unavailable.")
                runs, waits = min(header["runs"], _MAX_COUNT), min(header["waits"], _MAX_COUNT)
                return refusal if alias in connections else None, runs, waits
    return None, 0, 0


def _postpone(claim: ClaimedJob, delay: float, cause: OutcomeCause, reason: str) -> AttemptResult:
    reason = sanitise_text(reason, REASON_LIMIT)
    return AttemptResult(
        claim.id, claim.lease_token, Outcome.SNOOZED, JobState.SCHEDULED, delay, reason=reason, cause=cause
    )


def pause_seconds(result: AttemptResult) -> float:
    """Return how long a slot waits before it delivers this outcome."""
    return result.run_microseconds / 1_000_000 if result.cause is OutcomeCause.NO_CONNECTION else 0.0
