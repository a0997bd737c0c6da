"""Run the handler of a claimed job. Whatever the handler returns or raises becomes an outcome."""

import os
from asyncio import CancelledError
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from contextvars import Token, copy_context
from functools import partial
from inspect import isawaitable
from time import perf_counter
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any, cast

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.attempt_results import (
    decide_after_error,
    decide_after_return,
    decide_after_stop,
    record_error,
)
from django_pgbroker.domain.directives import Directive, TransactionEnded
from django_pgbroker.domain.errors import EncryptionKeyUnavailable
from django_pgbroker.domain.failures.classification import ErrorRules
from django_pgbroker.domain.failures.exception_groups import choose_error
from django_pgbroker.domain.failures.no_retry import asks_for_retry, can_repeat, forbid_retry, refuse_repeat
from django_pgbroker.domain.failures.timeout_limit import limit_timeouts
from django_pgbroker.domain.failures.tracebacks import walk_leaves
from django_pgbroker.domain.missing_values import MissingValue
from django_pgbroker.domain.names import is_delivery
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.redaction import Secrets, active_secrets
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.stops import JobStopped, Stop, StopKind
from django_pgbroker.registry import JobType, choose_retry_policy, choose_timeout_limit, registry
from django_pgbroker.runtime.db.session_limits import find_exceeded, limit_sessions
from django_pgbroker.runtime.hidden_arguments import find_secrets, watch_text
from django_pgbroker.runtime.redaction import redact_log_records, redacting
from django_pgbroker.runtime.running_job import enter_job
from django_pgbroker.runtime.tracing import find_job_tracer
from django_pgbroker.tenancy import Scoped, scope_of_chunk
from django_pgbroker.worker.handlers import log_capture
from django_pgbroker.worker.handlers.arguments import load_watched
from django_pgbroker.worker.handlers.atomic import AtomicLink, run_atomic
from django_pgbroker.worker.handlers.changed_code import ArgumentLoader, NotStarted, may_have_old_limit_keys
from django_pgbroker.worker.handlers.chunk import ChunkJob, ChunkResults
from django_pgbroker.worker.handlers.context import JobContext, running_job
from django_pgbroker.worker.handlers.event_loop import call_async
from django_pgbroker.worker.handlers.events import asend_started, log_outcome, send_started
from django_pgbroker.worker.handlers.hygiene import (
    OpenTransaction,
    clean_up_after_asyncio_run,
    clean_up_connections,
    drop_dead_connections,
    end_call,
    end_fork,
)
from django_pgbroker.worker.handlers.interruption import Region
from django_pgbroker.worker.handlers.link import Directory, HandlerHeartbeats, JobLink
from django_pgbroker.worker.handlers.middleware import load_chain
from django_pgbroker.worker.handlers.postponing import KeyMissing, KeyWaits
from django_pgbroker.worker.handlers.steps import StepStore


class PayloadMissing(Exception):
    """The job's payload row was deleted."""


class NothingRan(Exception):
    """The handler returned an awaitable or a lazy iterator without running it."""


#: Objects that do nothing until they are iterated.
_LAZY = (GeneratorType, AsyncGeneratorType, map, filter)

#: With more different errors than this, an executor forgets which of them it has logged a traceback for.
_MAX_SEEN_ERRORS = 10_000


class _ContextOnDemand:
    """Create a job's context on first use. Most jobs never use it."""

    __slots__ = ("_claim", "_context", "_job_type", "_make")

    def __init__(self, make: Callable[[JobType, ClaimedJob], JobContext], job_type: JobType, claim: ClaimedJob) -> None:
        self._make = make
        self._job_type = job_type
        self._claim = claim
        self._context: JobContext | None = None

    def __call__(self) -> JobContext:
        if self._context is None:
            self._context = self._make(self._job_type, self._claim)
        return self._context


class Executor:
    """Run claimed jobs in the calling thread. ``is_muted`` says whether an error fingerprint is muted."""

    def __init__(
        self,
        directory: Directory,
        result_limit_bytes: int,
        link: JobLink,
        heartbeats: HandlerHeartbeats,
        *,
        is_muted: Callable[[int], bool] = lambda fingerprint: False,
        add_log_line: log_capture.AddLine | None = None,
    ) -> None:
        self._directory = directory
        self._result_limit = result_limit_bytes
        self._link = link
        self._heartbeats = heartbeats
        self._is_muted = is_muted
        self._add_log_line = None if get_settings().job_logs == "off" else add_log_line
        self._chain = load_chain()
        self._tracer = find_job_tracer()
        self._key_waits = KeyWaits()
        self._arguments = ArgumentLoader(directory, _load_arguments)
        #: The fencing tokens of the jobs whose arguments have just failed to load, so that no handler has started.
        self._unstarted: set[int] = set()
        self._seen_errors: dict[int, object] = {}

    def execute(self, claim: ClaimedJob, region: Region) -> AttemptResult:
        """Run one job and return its outcome. Never raises. ``JobStopped`` can be raised in it through ``region``."""
        started = perf_counter()
        job_type = self._directory.job_types[claim.job_type_id]
        if job_type.chunk:
            [result] = self.execute_chunk([claim], region)
            return result
        run = self._run_traced if self._tracer else self._run
        token = self._begin(job_type, claim)
        try:
            return run(job_type, claim, region, started)
        finally:
            self._end(job_type, claim, token)

    def _begin(self, job_type: JobType, claim: ClaimedJob) -> Token[Secrets | None]:
        """Not a context manager, which would cost every job more."""
        if job_type.heartbeat_timeout_seconds is not None:
            self._heartbeats.begin(claim, job_type.heartbeat_timeout_seconds)
        redact_log_records()
        return active_secrets.set(find_secrets(claim.arguments, job_type.sensitive))

    def _end(self, job_type: JobType, claim: ClaimedJob, token: Token[Secrets | None]) -> None:
        active_secrets.reset(token)
        if job_type.heartbeat_timeout_seconds is not None:
            self._heartbeats.end(claim.lease_token)

    def execute_chunk(self, claims: Sequence[ClaimedJob], region: Region) -> list[AttemptResult]:
        """Call a chunked handler once and return an outcome per job, in any order. Never raises.

        The claims must be one group of ``split_by_tenant()``.
        """
        job_type = self._directory.job_types[claims[0].job_type_id]
        redact_log_records()
        scope = scope_of_chunk({claim.tenant_name for claim in claims})
        with Scoped(scope), redacting(find_secrets(None)):
            for claim in claims:
                watch_text(claim.arguments, job_type.sensitive)
            if self._tracer is None:
                return self._execute_chunk(claims, region)
            with self._tracer.process(claims, self._directory.identify, is_chunk=True) as results:
                results.extend(self._execute_chunk(claims, region))
            return results

    def _execute_chunk(self, claims: Sequence[ClaimedJob], region: Region) -> list[AttemptResult]:
        started = perf_counter()
        job_type = self._directory.job_types[claims[0].job_type_id]
        jobs, results = [], []
        for claim in claims:
            try:
                jobs.append(self._prepare_chunked(job_type, claim))
            except BaseException as error:
                results.append(self._result_of_error(job_type, claim, error, microseconds_since(started)))
        raised = self._run_chunk(job_type, jobs, region) if jobs else None
        ran = microseconds_since(started)
        builder = ChunkResults(
            from_value=lambda claim, value: self._result_of_value(job_type, claim, started, value),
            from_error=lambda claim, error: self._result_of_error(job_type, claim, error, ran),
            find_stop=self._link.find_stop,
            max_interruptions=job_type.max_interruptions,
        )
        results += [
            forbid_retry(result, job_type) if result.outcome is Outcome.INTERRUPTED else result
            for result in builder.build(jobs, raised)
        ]
        return results

    def _prepare_chunked(self, job_type: JobType, claim: ClaimedJob) -> ChunkJob:
        assert job_type.arguments is not None, "checked where it was declared"
        make_context = partial(self._context_of, job_type, claim)
        return ChunkJob(claim, job_type.arguments(**self._load(job_type, claim)), make_context)

    def _load(self, job_type: JobType, claim: ClaimedJob) -> dict[str, Any]:
        """Return the handler's arguments, or raise ``NotStarted`` if the job must not start."""
        self._refuse_repeat(job_type, claim)
        try:
            return self._arguments.load(job_type, claim)
        except Exception:
            self._unstarted.add(claim.lease_token)
            raise

    def _refuse_repeat(self, job_type: JobType, claim: ClaimedJob) -> None:
        if refusal := refuse_repeat(claim, job_type):
            self._log(claim, refusal)
            raise NotStarted(refusal)

    def _run_chunk(self, job_type: JobType, jobs: Sequence[ChunkJob], region: Region) -> BaseException | None:
        """Call the handler. Return its exception, or ``OpenTransaction`` if it left one open."""
        try:
            drop_dead_connections()
            try:
                region.enter()
                copy_context().run(self._call_chunked, job_type, jobs)
            finally:
                region.leave()
            if aliases := clean_up_connections(closes_all=any(self._is_forced(job.claim) for job in jobs)):
                return OpenTransaction(_describe_open(aliases))
        except BaseException as error:
            return error
        return None

    def _call_chunked(self, job_type: JobType, jobs: Sequence[ChunkJob]) -> None:
        clean_up_after_asyncio_run()
        for job in jobs:
            send_started(job_type, partial(getattr, job, "ctx"))
        with _limit_sessions(job_type):
            process_id = os.getpid()
            try:
                # Pass a copy, because the handler may change the list.
                take_value(job_type.handler([*jobs]))
            finally:
                end_call(process_id)

    def _run_traced(self, job_type: JobType, claim: ClaimedJob, region: Region, started: float) -> AttemptResult:
        assert self._tracer is not None
        with self._tracer.process([claim], self._directory.identify) as results:
            results.append(self._run(job_type, claim, region, started))
        return results[0]

    def _run(self, job_type: JobType, claim: ClaimedJob, region: Region, started: float) -> AttemptResult:
        try:
            drop_dead_connections()
            if job_type.is_atomic:
                return self._run_atomic(job_type, claim, region, started)
            try:
                region.enter()
                value = copy_context().run(self._call, job_type, claim)
            finally:
                region.leave()
            if aliases := clean_up_connections(closes_all=self._is_forced(claim)):
                raise OpenTransaction(_describe_open(aliases))
            return self._result_of_value(job_type, claim, started, value)
        except BaseException as error:
            return self._result_of_error(job_type, claim, error, microseconds_since(started))

    def _run_atomic(self, job_type: JobType, claim: ClaimedJob, region: Region, started: float) -> AttemptResult:
        call = partial(self._call, job_type, claim)
        make_result = partial(self._result_of_value, job_type, claim, started)
        try:
            region.enter()
            copy_context().run(self._prepare_transaction, job_type, claim)
            # Outside the transaction, whose commit would keep the limits for the next job.
            with _limit_sessions(job_type):
                result = copy_context().run(run_atomic, claim, self._directory, call, make_result)
        finally:
            region.leave()
        if aliases := clean_up_connections(closes_all=self._is_forced(claim)):
            message = (
                f"The job completed but left a transaction open on {', '.join(aliases)}. The transaction was "
                "rolled back."
            )
            telemetry.error(
                "job.raised_after_commit", message, about=self._directory.identify(claim), token=claim.lease_token
            )
        return result

    def _prepare_transaction(self, job_type: JobType, claim: ClaimedJob) -> None:
        enter_job(claim)
        if may_have_old_limit_keys(job_type, claim):  # The job's transaction would roll back any new limit keys.
            self._arguments.load(job_type, claim)

    def _result_of_value(self, job_type: JobType, claim: ClaimedJob, started: float, value: Any) -> AttemptResult:
        if not job_type.store_result:
            value = None
        result = decide_after_return(claim, value, microseconds_since(started), self._result_limit, registry.classes)
        if result.reason:
            telemetry.warning(
                "result.not_stored", f"Job completed, {result.reason}", about=self._directory.identify(claim)
            )
        return result

    def _call(self, job_type: JobType, claim: ClaimedJob) -> Any:
        """Call the handler. Run this in a copied context, so that context variables don't leak into the next job."""
        enter_job(claim)
        arguments = self._load(job_type, claim)
        get_context = self._prepare(job_type, claim, arguments)
        clean_up_after_asyncio_run()
        send_started(job_type, get_context)
        with nullcontext() if job_type.is_atomic else _limit_sessions(job_type):
            process_id = os.getpid()
            try:
                if self._chain:
                    return take_value(self._chain.run(job_type, get_context(), arguments))
                if job_type.is_async:
                    return take_value(call_async(job_type.handler, arguments))
                return take_value(job_type.handler(**arguments))
            finally:
                end_call(process_id)

    def _prepare(self, job_type: JobType, claim: ClaimedJob, arguments: dict[str, Any]) -> Callable[[], JobContext]:
        """Make the job the current job, add ``ctx`` to its arguments, and return a getter for its context."""
        get_context = _ContextOnDemand(self._context_of, job_type, claim)
        if job_type.takes_context:
            arguments["ctx"] = get_context()
        running_job.set(get_context)
        log_capture.log_target.set(self._log_target_of(claim))
        return get_context

    def _log_target_of(self, claim: ClaimedJob) -> log_capture.LogTarget | None:
        return None if self._add_log_line is None else log_capture.LogTarget(self._add_log_line, claim)

    def _context_of(self, job_type: JobType, claim: ClaimedJob) -> JobContext:
        queue = self._directory.queues[claim.queue_id]
        link = cast("JobLink", AtomicLink(self._link)) if job_type.is_atomic else self._link
        return JobContext(
            claim, job_type.name, queue, claim.tenant_name, link=link, make_step_store=self._make_step_store,
            database=self._directory.database, worker_id=self._directory.worker_id,
            log_target=self._log_target_of(claim),
        )  # fmt: skip

    def _make_step_store(self, claim: ClaimedJob) -> StepStore:
        alias, is_atomic = self._directory.database, self._directory.job_types[claim.job_type_id].is_atomic
        return StepStore(claim.id, claim.lease_token, self._link, alias, self._result_limit, is_atomic=is_atomic)

    def _result_of_error(
        self, job_type: JobType, claim: ClaimedJob, error: BaseException, run_microseconds: int
    ) -> AttemptResult:
        may_repeat = claim.lease_token in self._unstarted or can_repeat(job_type)
        self._unstarted.discard(claim.lease_token)
        try:
            clean_up_connections(error, closes_all=self._is_forced(claim))
            if type(error) is NotStarted:
                return error.result
            if type(error) is KeyMissing:
                return self._key_waits.postpone(self._directory.identify(claim), claim, str(error))
            may_repeat = may_repeat or asks_for_retry(error, job_type.error_rules)
            result = self._classify_error(job_type, claim, error, run_microseconds)
            if isinstance(error, BaseExceptionGroup):  # Log the error that was recorded.
                error = choose_error(error, _list_rules(job_type), choose_retry_policy(job_type, claim.headers))
        except BaseException as broken:
            error = broken
            result = AttemptResult(
                claim.id,
                claim.lease_token,
                Outcome.FAILED,
                JobState.DEAD if claim.attempt >= claim.max_attempts else JobState.SCHEDULED,
                delay_seconds=60.0,
                run_microseconds=run_microseconds,
                reason=f"could not process the error: {type(broken).__name__}",
            )
            with suppress(BaseException):  # The traceback includes the handler's exception.
                result = result._replace(error=record_error(broken))
        # A timeout or an interruption is not a request to retry, whichever exception it caused.
        if not may_repeat or result.outcome in (Outcome.TIMED_OUT, Outcome.INTERRUPTED):
            result = forbid_retry(result, job_type)
            result = limit_timeouts(result, claim, choose_timeout_limit(job_type, claim.max_attempts))
        self._log(claim, result, error)
        return result

    def _log(self, claim: ClaimedJob, result: AttemptResult, error: BaseException | None = None) -> None:
        is_muted = self._has_muted_error(result)
        if self._tracer:
            self._tracer.note_error(claim, error, is_muted=is_muted)
        is_new = error is not None and result.error is not None and self._note_error(result.error.fingerprint)
        log_outcome(self._directory.identify(claim), claim, result, error, is_muted=is_muted, is_new=is_new)

    def _note_error(self, fingerprint: int) -> bool:
        """Return whether the error is new to this executor. Of several threads, only one gets ``True``."""
        if len(self._seen_errors) >= _MAX_SEEN_ERRORS:
            self._seen_errors.clear()
        mark = object()
        return self._seen_errors.setdefault(fingerprint, mark) is mark

    def _has_muted_error(self, result: AttemptResult) -> bool:
        return result.error is not None and self._is_muted(result.error.fingerprint)

    def _classify_error(self, job_type: JobType, claim: ClaimedJob, error: BaseException, ran: int) -> AttemptResult:
        policy = choose_retry_policy(job_type, claim.headers)
        rules = _list_rules(job_type)
        chosen = choose_error(error, rules, policy)
        if isinstance(chosen, JobStopped):
            max_interruptions = job_type.max_interruptions
            return decide_after_stop(
                claim, chosen.stop, ran, policy, job_type=job_type.name, max_interruptions=max_interruptions
            )
        stop = self._link.find_stop(claim.lease_token)
        if stop is not None and stop.is_forced and not isinstance(error, TransactionEnded):
            return decide_after_stop(
                claim, stop, ran, policy, error=error, max_interruptions=job_type.max_interruptions
            )
        if limit := find_exceeded(job_type.session_limits, chosen):
            exceeded = Stop(StopKind.TIMED_OUT, f"{limit} of {job_type.session_limits[limit]:g}s exceeded")
            return decide_after_stop(claim, exceeded, ran, policy, error=error)
        return decide_after_error(
            claim,
            error,
            ran,
            policy,
            rules=rules,
            max_snoozes=get_settings().max_snoozes if job_type.max_snoozes is None else job_type.max_snoozes,
        )

    def result_of_abandoned(self, claim: ClaimedJob, stop: Stop, run_microseconds: int) -> AttemptResult:
        """Return the outcome of a handler that did not stop when it was asked to."""
        job_type = self._directory.job_types[claim.job_type_id]
        abandoned = stop._replace(reason=f"{stop.reason}; handler did not stop and was abandoned")
        policy = choose_retry_policy(job_type, claim.headers)
        result = decide_after_stop(claim, abandoned, run_microseconds, policy, job_type=job_type.name)
        result = forbid_retry(result, job_type)
        result = limit_timeouts(result, claim, choose_timeout_limit(job_type, claim.max_attempts))
        self._log(claim, result)
        if self._tracer:
            self._tracer.end_unfinished(claim, self._directory.identify, result, is_muted=self._has_muted_error(result))
        return result

    def _is_forced(self, claim: ClaimedJob) -> bool:
        """Return whether the worker interrupted the handler, which leaves its connections in an unknown state."""
        stop = self._link.find_stop(claim.lease_token)
        return stop is not None and stop.is_forced


def _list_rules(job_type: JobType) -> tuple[ErrorRules, ...]:
    """The project's rules must not turn an outage into undelivered messages."""
    return (job_type.error_rules, *(() if is_delivery(job_type.name) else [get_settings().error_rules]))


def _limit_sessions(job_type: JobType) -> AbstractContextManager[None]:
    return limit_sessions(job_type.session_limits) if job_type.session_limits else nullcontext()


def _load_arguments(job_type: JobType, claim: ClaimedJob) -> dict[str, Any]:
    if claim.arguments is None:
        raise PayloadMissing(f"Job {claim.id} has no row in pgbroker.job_payload.")
    try:
        return load_watched(job_type, claim.arguments, claim.version, claim.tenant_name)
    except EncryptionKeyUnavailable as error:
        raise KeyMissing(str(error)) from None


def _describe_open(aliases: Sequence[str]) -> str:
    return (
        f"The handler left a transaction open on {', '.join(aliases)}, so it was rolled back. Use "
        "transaction.atomic(), or commit before returning."
    )


def take_value(value: Any) -> Any:
    """Return a handler's result. A returned directive is raised, and a lazy value raises ``NothingRan``."""
    if value is None or type(value) is MissingValue:
        return value
    if isinstance(value, Directive):
        raise value
    # A JobHandle is awaitable, but its job runs whether or not it is awaited.
    if (isawaitable(value) and not hasattr(value, "dependency_kind")) or isinstance(value, _LAZY):
        if isinstance(value, CoroutineType):
            value.close()
        raise NothingRan(
            f"The handler returned a {type(value).__name__} object without running it. Declare the handler "
            "with `async def`, or consume the object before returning."
        )
    return value


def microseconds_since(started: float) -> int:
    return int((perf_counter() - started) * 1_000_000)


class AsyncExecutor(Executor):
    """An executor that can also await handlers. ``pools.sync_threads`` manages their connections."""

    async def execute_async(self, claim: ClaimedJob) -> AttemptResult:
        """Run one job in the current task and return its outcome. Never raises."""
        started = perf_counter()
        job_type = self._directory.job_types[claim.job_type_id]
        run = self._run_async_traced if self._tracer else self._run_async
        token = self._begin(job_type, claim)
        try:
            return await run(job_type, claim, started)
        finally:
            self._end(job_type, claim, token)

    async def _run_async_traced(self, job_type: JobType, claim: ClaimedJob, started: float) -> AttemptResult:
        assert self._tracer is not None
        with self._tracer.process([claim], self._directory.identify) as results:
            results.append(await self._run_async(job_type, claim, started))
        return results[0]

    async def _run_async(self, job_type: JobType, claim: ClaimedJob, started: float) -> AttemptResult:
        try:
            enter_job(claim)
            arguments = await self._aload(job_type, claim)
            get_context = self._prepare(job_type, claim, arguments)
            await asend_started(job_type, get_context)
            process_id = os.getpid()
            try:
                if self._chain:
                    value = await self._chain.arun(job_type, get_context(), arguments)
                else:
                    value = await job_type.handler(**arguments)
            finally:
                end_fork(process_id)
            return self._result_of_value(job_type, claim, started, take_value(value))
        except BaseException as error:
            return self._result_of_error(
                job_type, claim, self._translate_cancellation(claim, error), microseconds_since(started)
            )

    async def _aload(self, job_type: JobType, claim: ClaimedJob) -> dict[str, Any]:
        self._refuse_repeat(job_type, claim)
        try:
            return await self._arguments.aload(job_type, claim)
        except Exception:
            self._unstarted.add(claim.lease_token)
            raise

    def _translate_cancellation(self, claim: ClaimedJob, error: BaseException) -> BaseException:
        """Treat a cancelled task as a stopped job if a stop was requested, and otherwise as a failure."""
        if _is_task_cancellation(error) and (stop := self._link.find_stop(claim.lease_token)):
            return JobStopped(stop).with_traceback(error.__traceback__)
        return error


def _is_task_cancellation(error: BaseException) -> bool:
    """Return whether the error, or every error in the group, is a task cancellation or a stop."""
    if isinstance(error, BaseExceptionGroup):
        return all(isinstance(each, CancelledError | JobStopped) for each in walk_leaves(error))
    return isinstance(error, CancelledError)
