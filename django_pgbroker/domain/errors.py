"""Exceptions and warnings, except database errors. Each exception has a stable ``code`` that callers can rely on."""

import os
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.text import abridge, bounded_repr

#: No message is this long unless it quotes a huge value.
_MAX_MESSAGE_LENGTH = 3_000
_ABRIDGED_MESSAGE = 400

_OWN_FILES = (f"{Path(__file__).parents[1]}{os.sep}",)


def shorten_message(message: str) -> str:
    """Return an error message, abridged if it quotes a huge value."""
    return message if len(message) <= _MAX_MESSAGE_LENGTH else abridge(message, _ABRIDGED_MESSAGE)


def show_value(value: object, limit: int = 100) -> str:
    """Format a value for an error message, in at most ``limit`` characters, even if its ``repr()`` raises."""
    try:
        shown = bounded_repr(value)
    except Exception:
        shown = f"a {type(value).__name__}"
    return shown if len(shown) <= limit else shown[: limit - 1] + "…"


class PgbrokerError(Exception):
    """Base class of the exceptions that django_pgbroker raises.

    Attributes:
        code: A stable identifier for the kind of error, such as `"job_not_found"`. Match on this or on the class rather
            than on the message.
        index: The position of the invalid item, from 0, if `enqueue_many()` raised the exception. Otherwise `None`.
    """

    code = "pgbroker_error"
    index: int | None = None

    def __str__(self) -> str:
        message = shorten_message(self._describe())
        return message if self.index is None else f"Item at index {self.index}: {message}"

    def _describe(self) -> str:
        return super().__str__()


class ConfigurationError(PgbrokerError):
    """The `PGBROKER` setting or a declaration in code, such as `@job`, is invalid."""

    code = "configuration_error"


class DuplicateJobType(ConfigurationError):
    """Two handlers are registered with the same name or alias."""

    code = "duplicate_job_type"


class UnknownJobType(PgbrokerError):
    """No job type with this name exists."""

    code = "unknown_job_type"


class UnknownQueue(PgbrokerError):
    """The queue is not declared in the `QUEUES` setting, or does not exist in the database."""

    code = "unknown_queue"


class UnknownDestination(PgbrokerError):
    """The destination is not declared in the `OUTBOX` setting."""

    code = "unknown_destination"


class DeliveryFailed(PgbrokerError):
    """A destination did not confirm an outbox message. Workers record this error and retry the message."""

    code = "delivery_failed"

    def __init__(self, message: str, headers: dict[str, str] | None = None) -> None:
        super().__init__(message)
        #: The response headers. The worker reads ``Retry-After`` from them.
        self.headers = headers


class MessageRejected(DeliveryFailed):
    """A destination refused one outbox message. It is retried, and doesn't count toward the circuit breaker."""

    code = "message_rejected"


class InvalidName(PgbrokerError):
    """A queue, job type or tenant name is empty, too long or contains invalid characters."""

    code = "invalid_name"


class InvalidArguments(PgbrokerError):
    """The job's arguments do not match the handler's signature.

    Attributes:
        job_type: The name of the job type.
        argument: The name of the invalid argument, or `""` if the error is not about a single argument.
        reason: A description of the problem.
    """

    code = "invalid_arguments"

    def __init__(self, job_type: str, argument: str, reason: str) -> None:
        super().__init__(job_type, argument, reason)
        self.job_type = job_type
        self.argument = argument
        self.reason = reason

    def _describe(self) -> str:
        which = f"argument {show_value(self.argument)}" if self.argument else "arguments"
        return f"Invalid {which} for job type {self.job_type!r}. {self.reason}"


class ArgumentTypeWarning(RuntimeWarning):
    """An argument does not have its annotated type, such as a string for a `Decimal`. It is passed on unchanged."""


class InvalidPayload(PgbrokerError):
    """A value cannot be stored without changing it, or a stored value cannot be restored.

    Attributes:
        path: The location of the value, such as `arguments.items[3].price`.
        hint: A description of the problem and how to fix it.
    """

    code = "invalid_payload"
    #: Whether a stored value doesn't fit the classes of this process. Another release of the code may accept it.
    _is_class_mismatch = False

    def __init__(self, path: str, hint: str) -> None:
        super().__init__(path, hint)
        self.path = path
        self.hint = hint

    def _describe(self) -> str:
        return f"{self.path}: {self.hint}"


class PayloadTooLarge(InvalidPayload):
    """A value exceeds its size limit when encoded as JSON."""

    code = "payload_too_large"


class EncryptionKeyUnavailable(PgbrokerError):
    """A sensitive argument cannot be encrypted or decrypted, because its key or the cryptography package is missing."""

    code = "encryption_key_unavailable"


class InvalidOption(PgbrokerError):
    """An option is unknown, has an invalid value or conflicts with another option."""

    code = "invalid_option"


class _KeyHeld(PgbrokerError):
    code = "key_held"

    def __init__(self, message: str, job_id: int | None = None) -> None:
        super().__init__(message)
        self.job_id = job_id


class DuplicateJob(_KeyHeld):
    """Another job holds the unique key, and `on_conflict` is `"raise"`. Nothing was stored.

    Attributes:
        job_id (int | None): The ID of the other job, or `None` if it is an earlier item of the same call.
    """

    code = "duplicate_job"


class IdempotencyKeyReused(_KeyHeld):
    """The idempotency key was used with a different job type, arguments or run group. Nothing was stored.

    Attributes:
        job_id (int | None): The ID of the other job, or `None` if it is an earlier item of the same call.
    """

    code = "idempotency_key_reused"


class QueueFull(PgbrokerError):
    """The new jobs would exceed the queue's `max_pending`. Nothing was stored.

    Attributes:
        queue: The name of the queue.
        limit: Its `max_pending`.
        requested: The number of new jobs.
    """

    code = "queue_full"

    def __init__(self, queue: str, limit: int, requested: int) -> None:
        super().__init__(queue, limit, requested)
        self.queue = queue
        self.limit = limit
        self.requested = requested

    def _describe(self) -> str:
        advice = "Enqueue fewer jobs at once" if self.requested > self.limit else "Try again later"
        return (
            f"Queue {self.queue!r} has no room for {counted(self.requested, 'more job')}, because its max_pending is "
            f"{self.limit:,}. {advice}, or raise the limit in PGBROKER['QUEUES']."
        )


class QuotaExceeded(PgbrokerError):
    """The new jobs would exceed a quota of their tenant. Nothing was stored.

    Attributes:
        tenant: The name of the tenant.
        quota: `"max_pending"`, `"max_bytes"` or `"enqueue_rate"`.
        limit: The value of the quota.
        requested: The number of new jobs, or their size for `"max_bytes"`.
        retry_after: The seconds until `"enqueue_rate"` has room for the jobs. `None` for other quotas, or if
            `requested` is more than `limit`.
    """

    code = "quota_exceeded"

    def __init__(self, tenant: str, quota: str, limit: int, requested: int, retry_after: float | None = None) -> None:
        super().__init__(tenant, quota, limit, requested, retry_after)
        self.tenant = tenant
        self.quota = quota
        self.limit = limit
        self.requested = requested
        self.retry_after = retry_after

    def _describe(self) -> str:
        amount = counted(self.requested, "more byte" if self.quota == "max_bytes" else "more job")
        advice = "Enqueue less at once" if self.requested > self.limit else "Try again later"
        if self.retry_after is not None:
            advice = f"Try again in {self.retry_after:.1f} seconds"
        return (
            f"Tenant {self.tenant!r} has no room for {amount}, because its {self.quota} is {self.limit:,}. {advice}, "
            "or raise the quota in PGBROKER['TENANTS']."
        )


class InvalidSchedule(PgbrokerError):
    """A schedule definition is invalid.

    Attributes:
        field: The invalid option or cron field, such as `"end"` or `"day of month"`.
        reason: A description of the problem and how to fix it.
    """

    code = "invalid_schedule"

    def __init__(self, field: str, reason: str) -> None:
        super().__init__(field, reason)
        self.field = field
        self.reason = reason

    def _describe(self) -> str:
        return f"{self.field}: {self.reason}"


class JobNotFound(PgbrokerError):
    """The job does not exist. It was never committed or has been deleted by retention."""

    code = "job_not_found"


class ErrorGroupNotFound(PgbrokerError):
    """No error group has this fingerprint."""

    code = "error_group_not_found"


class JobFinished(PgbrokerError):
    """The action is not possible because the job has already finished."""

    code = "job_finished"


class ActionRefused(PgbrokerError):
    """The action is not possible in the current state of the job, run group or schedule."""

    code = "verb_refused"


class NotPermitted(PgbrokerError):
    """The user does not have permission for this action, queue or tenant."""

    code = "not_permitted"


class WrongTenant(NotPermitted):
    """With `TENANCY` on, code tried to act for a tenant that is not active."""

    code = "wrong_tenant"


class WorkerNotFound(PgbrokerError):
    """The worker does not exist or has stopped."""

    code = "worker_not_found"


class UnknownBreaker(PgbrokerError):
    """No circuit breaker with this name exists."""

    code = "unknown_breaker"


class UnknownLimit(PgbrokerError):
    """No limit has this name."""

    code = "unknown_limit"


class QueueNotServed(InvalidOption):
    """The worker does not serve this queue."""

    code = "queue_not_served"


class JobNotFinished(PgbrokerError):
    """The job has no result yet because it is still waiting or running."""

    code = "job_not_finished"


class WaitTimeout(JobNotFinished, TimeoutError):
    """The job did not finish within the timeout of `JobHandle.wait()`. The job itself is not affected."""

    code = "wait_timeout"


class CannotWait(PgbrokerError):
    """`JobHandle.wait()` was called in a transaction that could never see the job finish."""

    code = "cannot_wait"


class ResultNotStored(PgbrokerError):
    """The job completed, but its result was not stored or has been deleted by retention."""

    code = "result_not_stored"


class TooManyResults(PgbrokerError):
    """There are more than 10,000 results, too many to load at once."""

    code = "too_many_results"


class JobFailed(PgbrokerError):
    """The job has no result because it is dead, cancelled or expired.

    Attributes:
        job_id: The job's ID.
        state: `"dead"`, `"cancelled"` or `"expired"`.
        error_class: The dotted name of the last exception, if there was one.
        message: The message of the last exception, or the reason the job finished.
    """

    code = "job_failed"

    def __init__(self, job_id: int, state: str, error_class: str | None = None, message: str | None = None) -> None:
        super().__init__(job_id, state, error_class, message)
        self.job_id = job_id
        self.state = state
        self.error_class = error_class
        self.message = message

    def _describe(self) -> str:
        cause = ": ".join(part for part in (self.error_class, self.message) if part)
        return f"Job {self.job_id} is {self.state}" + (f" ({cause})." if cause else ".")


class DependencyRefused(PgbrokerError):
    """Base class of errors about dependencies and run groups. Nothing was stored."""

    code = "dependency_refused"


class MissingDependency(DependencyRefused):
    """A job or run group in `depends_on` does not exist."""

    code = "missing_dependency"


class AmbiguousDependency(DependencyRefused):
    """A name in `depends_on` matches more than one job or run group. The message lists the references to use."""

    code = "ambiguous_dependency"


class ForeignDependency(DependencyRefused):
    """A dependency or run group belongs to a different tenant or database."""

    code = "foreign_dependency"


class SelfDependency(DependencyRefused):
    """A job depends on its own run group, or on a run group that contains it."""

    code = "self_dependency"


class CyclicDependency(DependencyRefused):
    """A job depends on something that already depends on the job's run group."""

    code = "cyclic_dependency"


class NameTaken(DependencyRefused):
    """A run group name, a job name within a run group or a job key is already in use."""

    code = "name_taken"


class GroupSealed(DependencyRefused):
    """The run group is sealed and does not accept new members."""

    code = "group_sealed"


class GroupNotFound(DependencyRefused):
    """The run group does not exist."""

    code = "group_not_found"


class ScheduleNotFound(PgbrokerError):
    """The schedule does not exist."""

    code = "schedule_not_found"


class ScheduleExists(PgbrokerError):
    """The tenant already has a schedule with this name."""

    code = "schedule_exists"


def warn_caller(message: str, category: type[Warning] = RuntimeWarning) -> None:
    """Issue a warning that points to the calling line in the project.

    Python shows a warning once for each text and calling line, so ``message`` should not contain an ID.
    """
    warnings.warn(message, category, skip_file_prefixes=_OWN_FILES)


@contextmanager
def prefixing_errors(owner: str) -> Iterator[None]:
    """Report an invalid value in the block as a ``ConfigurationError`` that starts with ``owner``."""
    try:
        yield
    except (ConfigurationError, InvalidName, InvalidOption) as error:
        raise ConfigurationError(f"{owner}: {error}") from None
