"""Postpone a job, without counting an attempt, if its encryption key is missing."""

import random
import time
from contextlib import suppress

from django_pgbroker import telemetry
from django_pgbroker.domain.attempt_results import REASON_LIMIT
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.payload import sanitise_text
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.sensitive import WAITING_FOR_KEY
from django_pgbroker.domain.states import JobState, Outcome, OutcomeCause

_KEY_DELAY_SECONDS = (30, 60)
_LOG_INTERVAL_SECONDS = 60.0


class KeyMissing(Exception):
    """The job's own arguments cannot be decrypted. An ``EncryptionKeyUnavailable`` from its handler is a failure."""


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
        reason, cause = sanitise_text(WAITING_FOR_KEY + problem, REASON_LIMIT), OutcomeCause.MISSING_KEY
        return AttemptResult(
            claim.id, claim.lease_token, Outcome.SNOOZED, JobState.SCHEDULED, delay, reason=reason, cause=cause
        )
