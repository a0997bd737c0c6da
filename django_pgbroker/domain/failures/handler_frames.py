"""Leave the worker's own frames out of the traceback of a job's error."""

from collections.abc import Iterator
from contextlib import contextmanager
from types import TracebackType

from django_pgbroker.domain.failures.fingerprint import HANDLER_CALLERS, IGNORED_PACKAGES

#: Frames of these packages can come between the worker and a handler.
_WRAPPERS = IGNORED_PACKAGES | {"celery", "sentry_sdk"}


@contextmanager
def starting_at_handler(error: BaseException) -> Iterator[None]:
    """Shorten the error's traceback inside the block. Fingerprints and error trackers need the whole one."""
    whole = error.__traceback__
    BaseException.with_traceback(error, _find_handler(whole))
    try:
        yield
    finally:
        BaseException.with_traceback(error, whole)


def _find_handler(traceback: TracebackType | None) -> TracebackType | None:
    """Return the traceback from the last frame of the project that the worker called, or all of it without one."""
    start = step = traceback
    is_called = False
    while step is not None:
        module = str(step.tb_frame.f_globals.get("__name__", "?"))
        if module.startswith(HANDLER_CALLERS) or (step is traceback and module.startswith("django_pgbroker.")):
            is_called = True
        elif is_called and module.partition(".")[0] not in _WRAPPERS:
            start, is_called = step, False
        step = step.tb_next
    return start
