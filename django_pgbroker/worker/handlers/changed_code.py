"""Load the arguments of a job that older or newer code may have enqueued."""

import json
import random
import time
from collections.abc import Callable
from contextlib import suppress
from hashlib import blake2b
from typing import Any

from asgiref.sync import sync_to_async

from django_pgbroker import telemetry
from django_pgbroker.domain.attempt_results import REASON_LIMIT, release
from django_pgbroker.domain.errors import InvalidPayload
from django_pgbroker.domain.forwarding import forwarding_target
from django_pgbroker.domain.internal_headers import UPCAST_HEADER
from django_pgbroker.domain.payload import ENCRYPTED_KEY, FILE_KEY, sanitise_text
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import WAITING_FOR_DEPLOY, JobState, Outcome, OutcomeCause
from django_pgbroker.domain.typed.serialization import encode
from django_pgbroker.registry import JobType
from django_pgbroker.store.gateway import CallerGateway, autocommit
from django_pgbroker.store.job_queries import find_job_age
from django_pgbroker.store.payloads import set_upcast_header
from django_pgbroker.tenancy import Scoped, scope_of_job
from django_pgbroker.worker.handlers.link import Directory

#: A job that is older than this fails instead of waiting for a deploy to finish.
MAX_WAIT_SECONDS = 3_600

_MAX_DELAY_SECONDS = 60
_LOG_INTERVAL_SECONDS = 60


class NotStarted(Exception):
    """The job goes back to its queue with this outcome, and uses no attempt."""

    def __init__(self, result: AttemptResult) -> None:
        self.result = result


class ArgumentLoader:
    """Check the arguments that ``decode`` returns against the code of this worker."""

    def __init__(self, directory: Directory, decode: Callable[[JobType, ClaimedJob], dict[str, Any]]) -> None:
        self._directory = directory
        self._decode = decode
        self._logged_at: dict[str, float] = {}

    def load(self, job_type: JobType, claim: ClaimedJob) -> dict[str, Any]:
        """Return the handler's arguments. Raises ``NotStarted`` if the job has to be claimed again."""
        try:
            arguments = self._decode(job_type, claim)
        except InvalidPayload as error:
            if error._is_class_mismatch:
                self._wait_for_deploy(job_type, claim, str(error))
            raise
        if (mismatch := job_type.signature.find_mismatch(arguments)) and not forwarding_target(job_type.name):
            self._wait_for_deploy(job_type, claim, mismatch)
        if may_have_old_limit_keys(job_type, claim):
            self._update_limit_keys(job_type, claim, arguments)
        return arguments

    async def aload(self, job_type: JobType, claim: ClaimedJob) -> dict[str, Any]:
        """Like ``load()``. Storages, upcasters and key functions can block or use the ORM, so they run in a thread."""
        text = claim.arguments or ""
        if not (
            FILE_KEY in text or ENCRYPTED_KEY in text or (job_type.upcasters and claim.version != job_type.version)
        ):
            with suppress(InvalidPayload):
                if job_type.signature.find_mismatch(arguments := self._decode(job_type, claim)) is None:
                    return arguments
        return await sync_to_async(self.load)(job_type, claim)

    def _wait_for_deploy(self, job_type: JobType, claim: ClaimedJob, problem: str) -> None:
        """Postpone a job that doesn't fit this code but has its version, because other code may have enqueued it."""
        if claim.version != job_type.version:
            return
        gateway = CallerGateway(self._directory.database)
        with Scoped(scope_of_job(claim.tenant_name)), autocommit(gateway.connection):
            age = find_job_age(gateway, claim.id)
        if age >= MAX_WAIT_SECONDS:
            return
        reason = WAITING_FOR_DEPLOY + sanitise_text(problem, REASON_LIMIT - len(WAITING_FOR_DEPLOY))
        if time.monotonic() - self._logged_at.get(job_type.name, float("-inf")) >= _LOG_INTERVAL_SECONDS:
            self._logged_at[job_type.name] = time.monotonic()
            message = f"{job_type.name} is {reason} If no deploy is in progress, run `manage.py pgbroker_check`."
            telemetry.warning("job.arguments_mismatch", message, about=self._directory.identify(claim))
        delay = min(max(age, 2), _MAX_DELAY_SECONDS) * random.uniform(0.5, 1)  # noqa: S311
        postponed = AttemptResult(claim.id, claim.lease_token, Outcome.SNOOZED, JobState.SCHEDULED, delay)
        raise NotStarted(postponed._replace(reason=reason, cause=OutcomeCause.ARGUMENT_MISMATCH))

    def _update_limit_keys(self, job_type: JobType, claim: ClaimedJob, arguments: dict[str, Any]) -> None:
        """Release the job to be claimed again if an upcaster changed an argument that its limit keys use.

        A claim computes limit keys from the stored arguments, so the upcast values are saved in a header first.
        """
        names = {name for each in job_type.limits for name in (*each.key_arguments, each.cost_argument) if name}
        defaults = {name: value for each in job_type.limits for name, value in (each.defaults or {}).items()}
        upcast = {name: arguments.get(name, defaults.get(name)) for name in names}
        wanted = json.loads(encode(upcast, "arguments"))
        saved = json.loads(claim.headers or "{}").get(UPCAST_HEADER, {})
        used = defaults | json.loads(claim.arguments or "{}") | saved.get(str(claim.version), {})
        # The hash ensures that a job is released only once, even if its upcaster returns different values each time.
        source = blake2b(repr((claim.arguments, job_type.version, sorted(names))).encode(), digest_size=8).hexdigest()
        if saved.get("source") == source or all(used.get(name) == wanted[name] for name in names):
            return
        gateway = CallerGateway(self._directory.database)
        with Scoped(scope_of_job(claim.tenant_name)), autocommit(gateway.connection):
            set_upcast_header(gateway, claim, json.dumps({UPCAST_HEADER: {claim.version: wanted, "source": source}}))
        raise NotStarted(release(claim)._replace(cause=OutcomeCause.ARGUMENT_MISMATCH))


def may_have_old_limit_keys(job_type: JobType, claim: ClaimedJob) -> bool:
    """Return whether ``ArgumentLoader.load()`` may write to the database."""
    return claim.version != job_type.version and bool(job_type.upcasters and job_type.limits)
