"""Run the jobs that a test has enqueued."""

from collections import Counter
from collections.abc import Callable, Sequence

from asgiref.sync import sync_to_async
from django.core.exceptions import SynchronousOnlyOperation

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.attempt_results import release
from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.forwarding import forwarding_target
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.validation import MAX_ID, read_integer
from django_pgbroker.lazy import lazy_function
from django_pgbroker.runtime.declarations import sync_limits
from django_pgbroker.runtime.names import declare_names, rolling_back_new_names
from django_pgbroker.tenancy import all_tenants
from django_pgbroker.testing.clock import adapt_to_moved_time, is_frozen
from django_pgbroker.testing.database import SharedGateway, require_test_databases
from django_pgbroker.testing.job_types import JobReference, find_job_type
from django_pgbroker.testing.maintenance import enqueue_due_schedules, promote_due_jobs, run_maintenance
from django_pgbroker.testing.project_clock import holding_clock
from django_pgbroker.testing.worker import InlineWorker, JobRun

_run_inline_jobs: Callable[..., list[JobRun]] = lazy_function("django_pgbroker.testing.inline.run_jobs")


def run_jobs(
    *only: JobReference,
    raise_errors: bool = True,
    deliver_twice: bool = False,
    schedules: bool = False,
    max_jobs: int = 1_000,
) -> list[JobRun]:
    """Run all due jobs, and the jobs that they enqueue or unblock, on the test's own connection.

    It never waits, and the broker's clock stands still at `timezone.now()` until it returns. A job that is delayed,
    retried with a backoff or over a rate limit is left for a later call.

    Args:
        *only: Run only these jobs, tasks or job type names. Defaults to all.
        raise_errors: Stop at the first failed attempt, record it and raise the handler's exception.
        deliver_twice: Run each job again after it first succeeds, as if its worker had stopped before recording the
            result. Atomic jobs run once, because their result commits with their writes. So do at-most-once jobs.
        schedules: First enqueue the jobs of schedules that are due. Requires `freeze_clock()`, or a test that sets
            the time with a library such as freezegun.
        max_jobs: Fail if jobs are still due after this many attempts.

    Returns:
        The attempts, in the order they ran.

    Raises:
        AssertionError: `max_jobs` was exceeded, or a schedule could not be enqueued.
        ConfigurationError: The database is not a test database.

    Examples:
        ```python
        handle = add.enqueue(1, 2)
        run_jobs()
        assert handle.result() == 3
        ```
    """
    max_jobs = read_integer("max_jobs", max_jobs, 1, MAX_ID)
    job_types = [find_job_type(each) for each in only]
    if get_settings().inline:
        return _run_inline_jobs(
            job_types, max_jobs, schedules=schedules, raise_errors=raise_errors, deliver_twice=deliver_twice
        )
    try:
        aliases = require_test_databases("run_jobs")
    except SynchronousOnlyOperation as error:
        raise SynchronousOnlyOperation(f"{error} In an async test, use 'await arun_jobs()'.") from error
    runs: list[JobRun] = []
    delivered: set[int] = set()
    # A second connection for new names could wait for the test's locks.
    with rolling_back_new_names(*aliases), all_tenants(), holding_clock(aliases) as is_moved:
        if schedules and not (is_moved or is_frozen()):
            raise InvalidOption(
                "schedules=True would depend on the time of day. Use it inside 'with freeze_clock(...)', or set the "
                "time with freezegun or time-machine."
            )
        workers = {}
        for gateway in map(SharedGateway, aliases):
            declare_names(gateway.alias)
            sync_limits(gateway.alias)
            run_maintenance(gateway)
            if is_moved:
                adapt_to_moved_time(gateway.alias, syncs_schedules=schedules)
            if schedules:
                enqueue_due_schedules(gateway.alias, raise_errors=raise_errors)
            promote_due_jobs(gateway)
            workers[InlineWorker(gateway, job_types)] = gateway
        while found := next(((worker, claims) for worker in workers if (claims := worker.claim())), None):
            worker, claims = found
            if len(runs) >= max_jobs:
                worker.acknowledge(claims, [release(claim) for claim in claims])
                raise AssertionError(_describe_loop(runs))
            results = worker.execute(claims)
            if deliver_twice and not worker.job_type_of(claims[0]).at_most_once:
                first_runs = [claim for claim in claims if claim.id not in delivered]
                results = [_drop_first_success(result, delivered) for result in results]
                worker.repeat([claim for claim in first_runs if claim.id in delivered])
            for run in worker.acknowledge(claims, results):
                if run.error is not None or not forwarding_target(run.job_type):
                    runs.append(run)
                if run.error is not None and (raise_errors or isinstance(run.error, KeyboardInterrupt)):
                    run_maintenance(workers[worker])
                    raise run.error
    return runs


arun_jobs = sync_to_async(run_jobs)
"""Asynchronous version of `run_jobs()`."""


def _drop_first_success(result: AttemptResult, delivered: set[int]) -> AttemptResult:
    if result.outcome is not Outcome.COMPLETED or result.is_recorded or result.job_id in delivered:
        return result
    delivered.add(result.job_id)
    return AttemptResult(
        result.job_id, result.lease_token, Outcome.INTERRUPTED, JobState.PENDING, reason="deliver_twice"
    )


def _describe_loop(runs: Sequence[JobRun]) -> str:
    counts = ", ".join(f"{name}: {count:,}" for name, count in Counter(run.job_type for run in runs).most_common(3))
    return (
        f"run_jobs() reached max_jobs and jobs are still due. Attempts by job type: {counts}. Check for a job that "
        "enqueues or snoozes itself without a delay, or pass a larger max_jobs."
    )
