"""Every error of the broker that is not a database's. Each class has a stable ``code`` that callers may rely on."""


def show_value(value: object, limit: int = 100) -> str:
    """A value as an error message shows it: never longer than ``limit``, whatever its ``repr`` does."""
    try:
        shown = repr(value)
    except Exception:
        shown = f"a {type(value).__name__}"
    return shown if len(shown) <= limit else shown[: limit - 1] + "…"


class PgbrokerError(Exception):
    """The root of all errors that this package raises on purpose."""

    code = "pgbroker_error"


class ConfigurationError(PgbrokerError):
    """``settings.PGBROKER`` or a declaration in code is wrong; the message says what to write instead."""

    code = "configuration_error"


class DuplicateJobType(ConfigurationError):
    """Two handlers claim one name or alias."""

    code = "duplicate_job_type"


class UnknownJobType(PgbrokerError):
    """No handler is registered under this name."""

    code = "unknown_job_type"


class UnknownQueue(PgbrokerError):
    """The queue is not among those that the settings declare, or has no row where one is needed."""

    code = "unknown_queue"


class InvalidName(PgbrokerError):
    """A name of a queue, job type or tenant has characters or a length that names may not have."""

    code = "invalid_name"


class InvalidArguments(PgbrokerError):
    """The arguments do not fit the handler.

    Args:
        job_type: the name of the job type.
        argument: the argument at fault; empty when the fault is no single argument's.
        reason: what is wrong and what to do.
    """

    code = "invalid_arguments"

    def __init__(self, job_type: str, argument: str, reason: str) -> None:
        super().__init__(job_type, argument, reason)
        self.job_type = job_type
        self.argument = argument
        self.reason = reason

    def __str__(self) -> str:
        which = f", argument {self.argument!r}" if self.argument else ""
        return f"job type {self.job_type!r}{which}: {self.reason}"


class InvalidPayload(PgbrokerError):
    """A value is no strict JSON, so it would not arrive as it was sent.

    Args:
        path: where the value is, as in ``arguments.items[3].price``.
        hint: what is wrong and what to send instead.
    """

    code = "invalid_payload"

    def __init__(self, path: str, hint: str) -> None:
        super().__init__(path, hint)
        self.path = path
        self.hint = hint

    def __str__(self) -> str:
        return f"{self.path}: {self.hint}"


class PayloadTooLarge(InvalidPayload):
    """The encoded value has more bytes than its limit."""

    code = "payload_too_large"


class InvalidOption(PgbrokerError):
    """An option of one job is impossible: a naive time, an absurd number, two options that contradict each other."""

    code = "invalid_option"


class InvalidSchedule(PgbrokerError):
    """A schedule cannot be: an expression that is no cron, a time zone that does not exist, an end before its start.

    Args:
        field: what is at fault: ``minute``, ``day of month``, ``zone``, ``end`` …
        reason: what is wrong and what to write instead.
    """

    code = "invalid_schedule"

    def __init__(self, field: str, reason: str) -> None:
        super().__init__(field, reason)
        self.field = field
        self.reason = reason

    def __str__(self) -> str:
        return f"{self.field}: {self.reason}"


class JobNotFound(PgbrokerError):
    """There is no such job: it was never committed, or its history has been pruned."""

    code = "job_not_found"


class ErrorGroupNotFound(PgbrokerError):
    """There is no such group of errors: none with this fingerprint was seen, or it is forgotten."""

    code = "error_group_not_found"


class JobFinished(PgbrokerError):
    """The job has ended already, and what was asked is only possible before."""

    code = "job_finished"


class VerbRefused(PgbrokerError):
    """The job is in a state in which this cannot be done to it; the message says which states can."""

    code = "verb_refused"


class NotPermitted(PgbrokerError):
    """The user may not do this, or not to this queue or tenant."""

    code = "not_permitted"


class WorkerNotFound(PgbrokerError):
    """There is no such worker, or it has stopped."""

    code = "worker_not_found"


class UnknownBreaker(PgbrokerError):
    """There is no circuit breaker of this name; the message names similar ones."""

    code = "unknown_breaker"


class QueueNotServed(InvalidOption):
    """The worker does not serve this queue; the message names those that it does."""

    code = "queue_not_served"


class JobNotFinished(PgbrokerError):
    """The result was asked for while the job still waits or runs."""

    code = "job_not_finished"


class ResultNotStored(PgbrokerError):
    """The job completed, but its result was not kept, or is no longer in the history."""

    code = "result_not_stored"


class TooManyResults(PgbrokerError):
    """More parents completed than a handler can be given the results of."""

    code = "too_many_results"


class JobFailed(PgbrokerError):
    """The job ended without a result.

    Args:
        job_id: the job.
        state: the word for its final state: ``dead``, ``cancelled`` or ``expired``.
        error_class: dotted name of the last exception, if one was raised.
        message: the last error's text, or the reason of the end.
    """

    code = "job_failed"

    def __init__(self, job_id: int, state: str, error_class: str | None = None, message: str | None = None) -> None:
        super().__init__(job_id, state, error_class, message)
        self.job_id = job_id
        self.state = state
        self.error_class = error_class
        self.message = message

    def __str__(self) -> str:
        cause = ": ".join(part for part in (self.error_class, self.message) if part)
        return f"job {self.job_id} is {self.state}" + (f" ({cause})" if cause else "")


class DependencyRefused(PgbrokerError):
    """A job cannot be tied to others as asked: the root of the errors below. Nothing has been stored."""

    code = "dependency_refused"


class MissingDependency(DependencyRefused):
    """What a job is to wait for does not exist: never committed, misspelt, or its history is pruned."""

    code = "missing_dependency"


class AmbiguousDependency(DependencyRefused):
    """A plain name means several things; the message lists them all as references to choose from."""

    code = "ambiguous_dependency"


class ForeignDependency(DependencyRefused):
    """A job is to wait for, or be a member of, what belongs to another tenant or another database."""

    code = "foreign_dependency"


class SelfDependency(DependencyRefused):
    """A member is to wait for its own run group, or for one that this group is a part of."""

    code = "self_dependency"


class CyclicDependency(DependencyRefused):
    """A job is to wait for something that waits for the job's own run group already."""

    code = "cyclic_dependency"


class NameTaken(DependencyRefused):
    """A name of a run group, a name within one, or a key is given to another already; names are given once."""

    code = "name_taken"


class GroupSealed(DependencyRefused):
    """A sealed run group takes no more members."""

    code = "group_sealed"


class GroupNotFound(DependencyRefused):
    """There is no such run group."""

    code = "group_not_found"


class ScheduleNotFound(PgbrokerError):
    """There is no such schedule."""

    code = "schedule_not_found"


class ScheduleExists(PgbrokerError):
    """The tenant has a schedule of this name already."""

    code = "schedule_exists"
