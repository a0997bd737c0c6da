"""Assert which jobs are waiting to run."""

import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from heapq import merge
from typing import Any

from asgiref.sync import sync_to_async
from django.db.models import Q, TextField
from django.db.models.functions import Cast

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.arguments import check_positions
from django_pgbroker.domain.errors import InvalidArguments
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.forwarding import forwarding_target, unwrap
from django_pgbroker.domain.internal_headers import FORWARD_HEADER
from django_pgbroker.domain.names import FORWARD_PREFIX, suggest
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.text import abridge, bounded_repr, make_printable
from django_pgbroker.domain.typed.serialization import without_order
from django_pgbroker.lazy import lazy_function
from django_pgbroker.models import Job
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.encryption import decrypt_arguments
from django_pgbroker.runtime.payloads import load_arguments
from django_pgbroker.tenancy import ALL_TENANTS, unless_active
from django_pgbroker.testing.job_types import JobReference, find_job_type, find_task_declaration

# unittest and pytest leave this module out of a failure's traceback.
__unittest = __tracebackhide__ = True

_MAX_SHOWN = 10

_load_inline_jobs: Callable[..., list["EnqueuedJob"]] = lazy_function("django_pgbroker.testing.inline.load_jobs")


@dataclass(frozen=True)
class EnqueuedJob:
    """An unfinished job, as returned by `assert_enqueued()`.

    Attributes:
        id: The job's ID.
        job_type: The name of the job type.
        arguments: The arguments that were passed, by name.
        queue: The queue's name.
        tenant: The tenant's name.
        priority: The job's priority.
        state: The job's state.
        run_at: The earliest time that the job can start.
    """

    id: int
    job_type: str
    arguments: dict[str, Any]
    queue: str
    tenant: str
    priority: int
    state: JobState
    run_at: datetime


def assert_enqueued(job: JobReference, /, *args: Any, **kwargs: Any) -> list[EnqueuedJob]:
    """Assert that an unfinished job has these arguments, and return all matching jobs, oldest first.

    Args:
        job: A job, a Django task or the name of a job type.
        *args: Positional arguments, as for `enqueue()`.
        **kwargs: Keyword arguments. Arguments that you leave out are not compared.

    Examples:
        ```python
        [receipt] = assert_enqueued(send_receipt, order_id=7)
        assert receipt.queue == "mail"
        ```
    """
    job_type = find_job_type(job)
    expected = _bind(job_type, args, kwargs)
    candidates = _load_jobs(job_type)
    if matches := _filter(job_type, candidates, expected):
        return matches
    others = candidates or _load_jobs(None)
    found = f"Found instead:{_format_jobs(others)}" if others else "There are no unfinished jobs."
    raise AssertionError(f"{_format_call(job_type.name, expected)} is not enqueued. {found}")


def assert_not_enqueued(job: JobReference | None = None, /, *args: Any, **kwargs: Any) -> None:
    """Assert that no unfinished job matches, as in `assert_enqueued()`. Without `job`, assert that there is none."""
    if job is not None:
        job_type = find_job_type(job)
        matches = _filter(job_type, _load_jobs(job_type), _bind(job_type, args, kwargs))
    elif args or kwargs:
        raise TypeError("To compare arguments, pass the job as the first positional argument.")
    else:
        matches = _load_jobs(None)
    if matches:
        raise AssertionError(f"Found {counted(len(matches), 'unexpected job')}:{_format_jobs(matches)}")


aassert_enqueued = sync_to_async(assert_enqueued)
"""Asynchronous version of `assert_enqueued()`."""

aassert_not_enqueued = sync_to_async(assert_not_enqueued)
"""Asynchronous version of `assert_not_enqueued()`."""


def _bind(job_type: JobType, args: Sequence[Any], kwargs: Mapping[str, Any]) -> dict[str, Any]:
    """Name the arguments. Unlike ``JobType.bind``, this allows missing ones and values of any type."""
    signature = job_type.signature
    positional: Sequence[str] = signature.positional
    if declaration := find_task_declaration(job_type):
        with suppress(TypeError):  # Raised for an incomplete call.
            return dict(declaration.parameters.pack(args, kwargs)[0])
        positional = signature.names
    if len(args) > len(positional):
        maximum = counted(len(positional), "positional argument")
        raise InvalidArguments(job_type.name, "", f"Expected at most {maximum}, got {len(args)}.")
    if args and signature.is_wrapped:
        check_positions(job_type.name, signature, len(args), kwargs)
    for name in kwargs:
        if name not in signature.names and not signature.accepts_kwargs:
            hint = suggest(name, signature.names) or "To check an option, use the jobs that assert_enqueued() returns."
            raise InvalidArguments(job_type.name, name, f"The handler has no such parameter. {hint}")
    return dict(**dict(zip(positional, args, strict=False)), **kwargs)


def _filter(job_type: JobType, jobs: Sequence[EnqueuedJob], expected: Mapping[str, Any]) -> list[EnqueuedJob]:
    defaults = {each.name: each.default for each in job_type.signature.parameters if not each.is_required}
    return [job for job in jobs if _in_utc(expected).items() <= _in_utc(defaults | job.arguments).items()]


def _in_utc(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Convert datetimes to UTC. Otherwise ``==`` is wrong in the hour that repeats when the clocks go back."""
    times = {name: each for name, each in arguments.items() if isinstance(each, datetime) and each.utcoffset()}
    return {**arguments, **{name: each.astimezone(UTC) for name, each in times.items()}}


def _load_jobs(job_type: JobType | None) -> list[EnqueuedJob]:
    if get_settings().inline:
        return _load_inline_jobs(job_type)
    names = None if job_type is None else (job_type.name, *job_type.aliases)
    jobs = Job.objects.filter(payload__isnull=False).order_by("id")
    if names is not None:
        jobs = jobs.filter(Q(job_type__name__in=names) | Q(job_type__name__startswith=FORWARD_PREFIX))
    jobs = jobs.select_related("job_type", "queue", "tenant", "payload")
    jobs = jobs.annotate(text=Cast("payload__arguments", TextField()))
    with unless_active(ALL_TENANTS):
        rows = list(
            merge(*(list(jobs.using(alias)) for alias in get_settings().databases), key=lambda job: job.created_at)
        )
    return [described for job in rows if (described := _describe(job, names))]


def _describe(job: Any, names: Sequence[str] | None) -> EnqueuedJob | None:
    """Describe a job, unless its type is not in ``names``. For a forwarding job, describe the job it will create."""
    name, queue, version, run_at = job.job_type.name, job.queue.name, job.payload.version, job.available_at
    state, tenant = JobState(job.state), job.tenant.name
    if target := forwarding_target(name):
        spec = unwrap(job.payload.headers[FORWARD_HEADER], job.text, tenant, target, lambda: job.created_at).spec
        name, queue, version, run_at = spec.job_type, spec.queue, spec.version, spec.available.at or run_at
        state = JobState.SCHEDULED if run_at > job.created_at else state
    if names is not None and name not in names:
        return None
    arguments = _load_arguments(name, job.text, version, tenant)
    return EnqueuedJob(job.id, name, arguments, queue, tenant, job.priority, state, run_at)


def _load_arguments(name: str, text: str, version: int, tenant: str) -> dict[str, Any]:
    job_type = registry.find(name)
    return (
        load_arguments(job_type, text, version, tenant)
        if job_type
        else dict(decrypt_arguments(without_order(json.loads(text)), tenant))
    )


def _format_call(name: str, arguments: Mapping[str, Any]) -> str:
    shown = ", ".join(f"{key}={abridge(bounded_repr(arguments[key]), 200)}" for key in sorted(arguments))
    return make_printable(f"{name}({shown})")


def _format_jobs(jobs: Sequence[EnqueuedJob]) -> str:
    lines = [f"{_format_call(job.job_type, job.arguments)} [job {job.id}, {job.state}]" for job in jobs[:_MAX_SHOWN]]
    if len(jobs) > _MAX_SHOWN:
        lines.append(f"and {len(jobs) - _MAX_SHOWN:,} more")
    return "".join(f"\n  {line}" for line in lines)
