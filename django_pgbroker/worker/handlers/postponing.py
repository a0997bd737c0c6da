"""Postpone a job, without counting an attempt, if its encryption key is missing or the database refuses it."""

import math
import random
import time
from contextlib import suppress

from django.db import connections

from django_pgbroker import telemetry
from django_pgbroker.domain.attempt_results import REASON_LIMIT
from django_pgbroker.domain.directives import Snooze
from django_pgbroker.domain.failures.tracebacks import walk_leaves
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.payload import sanitise_text
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.sensitive import WAITING_FOR_KEY
from django_pgbroker.domain.states import WAITING_FOR_CONNECTION, JobState, Outcome, OutcomeCause
from django_pgbroker.runtime.connections import is_out_of_connections
from django_pgbroker.runtime.refusals import find_refusal, find_refused_alias

#: How long the job keeps its slot. Otherwise the slots without a connection would take most jobs, and fail them fast.
_PAUSE_SECONDS = 1.0

#: The delay grows with the length of the shortage, within this range.
_MIN_DELAY_SECONDS = 1.0
_MAX_DELAY_SECONDS = 60.0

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
    """Postpone the jobs that the database has refused, and log the cause at most once a minute."""

    def __init__(self) -> None:
        self._first_at = self._last_at = self._logged_at = -math.inf
        self._refused_alias: str | None = None

    def note(self, error: BaseException) -> None:
        """Remember a refused login that failed a job which can't be repeated."""
        if (refusal := find_refusal(error)) is not None and (alias := find_refused_alias(refusal)):
            self._refused_alias = alias

    def require_login(self) -> None:
        """Raise while that login is still refused, so that the next such job doesn't start only to fail."""
        if alias := self._refused_alias:
            connections[alias].ensure_connection()
            self._refused_alias = None

    def postpone(self, about: JobIdentity, claim: ClaimedJob, error: BaseException) -> AttemptResult | None:
        """Return the job's outcome, or ``None`` if the error has another cause."""
        refusals = [find_refusal(each) for each in walk_leaves(error)]
        if (refusal := refusals[0]) is None or any(each is None for each in refusals):
            return None
        now, problem = time.monotonic(), str(refusal).strip()
        if now - self._last_at > 2 * _MAX_DELAY_SECONDS:
            self._first_at = now
        self._last_at = now
        if now - self._logged_at >= _LOG_INTERVAL_SECONDS:
            self._logged_at = now
            with suppress(Exception):
                message = (
                    "Jobs are waiting for database connections. Raise the limit, or give workers and web servers fewer "
                    "threads."
                    if is_out_of_connections(refusal)
                    else "Jobs are waiting because the database refuses a login or a write. If its password has "
                    "changed, restart the worker with the new one."
                )
                message += f" Error: {problem}"
                telemetry.warning("job.connection_unavailable", message, about=about)
        delay = min(max((now - self._first_at) / 4, _MIN_DELAY_SECONDS), _MAX_DELAY_SECONDS)
        delay *= random.uniform(0.5, 1)  # noqa: S311 - jitter, not a secret
        return _postpone(claim, delay, OutcomeCause.NO_CONNECTION, WAITING_FOR_CONNECTION + problem)


def _postpone(claim: ClaimedJob, delay: float, cause: OutcomeCause, reason: str) -> AttemptResult:
    reason = sanitise_text(reason, REASON_LIMIT)
    return AttemptResult(
        claim.id, claim.lease_token, Outcome.SNOOZED, JobState.SCHEDULED, delay, reason=reason, cause=cause
    )


def pause_seconds(result: AttemptResult) -> float:
    """Return how long a slot waits before it delivers this outcome."""
    return _PAUSE_SECONDS if result.cause is OutcomeCause.NO_CONNECTION else 0.0
