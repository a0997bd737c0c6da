"""Find the error that decides a job's outcome when its handler raises an exception group."""

from collections.abc import Iterator, Sequence

from django_pgbroker.domain.directives import Cancel, Directive, Discard, Retry, Snooze, as_delay_seconds
from django_pgbroker.domain.failures.backoff import RetryPolicy
from django_pgbroker.domain.failures.classification import (
    ErrorName,
    ErrorRules,
    explain_no_retry,
    is_named,
    list_classes,
)
from django_pgbroker.domain.failures.retry_after import find_retry_after
from django_pgbroker.domain.failures.retry_by_error import walk_error_policies
from django_pgbroker.domain.stops import JobStopped

_STOPPED, _SNOOZED, _RETRIED, _CANCELLED, _DEAD = range(5)


def choose_error(error: BaseException, rules: Sequence[ErrorRules], policy: RetryPolicy) -> BaseException:
    """Return the error of a group, at any depth, that has the most final outcome. Return other errors unchanged.

    A dead letter outranks a cancellation, then come a retry, a snooze and a stop. Among equals, the longest requested
    delay wins, and then the first error, which is the one that ``asyncio.gather()`` raises.
    """
    if not isinstance(error, BaseExceptionGroup):
        return error
    members = list_errors(error, rules, [name for name, _ in walk_error_policies(policy)])
    return max(members, key=lambda each: _rank(each, rules), default=error)


def list_errors(
    error: BaseException, rules: Sequence[ErrorRules], more_names: Sequence[ErrorName] = ()
) -> Iterator[BaseException]:
    """Yield each error of a group once, in order. A group is one error if a rule lists its kind of group."""
    names = [*more_names, *(name for each in rules for name in (*each.retry_on, *each.no_retry_on))]
    pending, seen = [error], set()
    while pending:
        if id(each := pending.pop()) in seen:
            continue
        seen.add(id(each))
        if isinstance(each, BaseExceptionGroup) and not _is_listed(each, names):
            pending += reversed(each.exceptions)
        else:
            yield each


def _is_listed(group: BaseException, names: Sequence[ErrorName]) -> bool:
    kinds = [kind for kind in list_classes(group) if issubclass(kind, BaseExceptionGroup)]
    return any(is_named(kind, name) for kind in kinds for name in names)


def _rank(error: BaseException, rules: Sequence[ErrorRules]) -> tuple[int, float]:
    match error:
        case JobStopped():
            return _STOPPED, 0.0
        case Snooze():
            return _SNOOZED, as_delay_seconds(error.seconds)
        case Cancel():
            return _CANCELLED, 0.0
        case Discard():
            return _DEAD, 0.0
        case Retry() if error.after is not None:
            return _RETRIED, as_delay_seconds(error.after)
    if not isinstance(error, Directive) and explain_no_retry(error, rules):
        return _DEAD, 0.0
    return _RETRIED, find_retry_after(error) or 0.0
