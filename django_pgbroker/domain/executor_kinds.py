"""Choose whether a handler runs in a thread, on an event loop or in a child process."""

from enum import StrEnum

from django_pgbroker.domain.errors import InvalidOption, show_value


class ExecutorKind(StrEnum):
    """A way to run handlers. A worker has a pool for each kind that its job types need."""

    THREAD = "thread"
    ASYNC = "async"
    PROCESS = "process"


def read_executor(value: object) -> ExecutorKind | None:
    """Validate an ``executor`` option. ``None`` means that it is not set."""
    try:
        return None if value is None else ExecutorKind(value)  # type: ignore[arg-type]
    except ValueError:
        names = ", ".join(repr(kind.value) for kind in ExecutorKind)
        raise InvalidOption(f"executor must be one of {names}, got {show_value(value)}.") from None


def choose_executor(
    type_executor: ExecutorKind | None, queue_executor: ExecutorKind | None, *, is_async: bool
) -> ExecutorKind:
    """Return the executor for a job type in a queue. The job type's option overrides the queue's.

    A queue's ``async`` executor applies only to coroutine functions.
    """
    if type_executor is not None:
        return type_executor
    if queue_executor is not None and queue_executor is not ExecutorKind.ASYNC:
        return queue_executor
    return ExecutorKind.ASYNC if is_async else ExecutorKind.THREAD
