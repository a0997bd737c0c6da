"""When a run group is completed, as a caller says it. Read by ``run_group``."""

from dataclasses import dataclass
from typing import Any

from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.options import MAX_ID, read_whole
from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy

#: The policies that have no threshold, by name.
_BARE = {
    "all": CompletionPolicy.ALL,
    "any": CompletionPolicy.ANY,
    "all_finished": CompletionPolicy.ALL_FINISHED,
}


@dataclass(frozen=True)
class Completion:
    """A completion policy. ``threshold`` is the number of members for ``AT_LEAST``, and the fraction for ``SHARE``."""

    policy: CompletionPolicy
    threshold: float | None = None


def at_least(count: int) -> Completion:
    """Return a `completion` policy that completes a run group when `count` of its members have completed.

    Raises:
        InvalidOption: `count` is not a positive integer.
    """
    return Completion(CompletionPolicy.AT_LEAST, float(read_whole("at_least", count, 1, MAX_ID)))


def share(part: float) -> Completion:
    """Return a `completion` policy that completes a run group when a fraction of its members have completed.

    Args:
        part: The fraction, greater than 0 and at most 1.

    Raises:
        InvalidOption: `part` is out of range.
    """
    is_number = isinstance(part, int | float) and not isinstance(part, bool)
    if not is_number or not 0 < part <= 1:
        raise InvalidOption(
            f"share must be a number greater than 0 and at most 1, such as 0.8, got {show_value(part)}."
        )
    return Completion(CompletionPolicy.SHARE, float(part))


def read_completion(given: Any) -> Completion:
    """Validate a run group's ``completion`` option, or raise ``InvalidOption``."""
    if isinstance(given, Completion):
        return given
    if isinstance(given, str) and given in _BARE:
        return Completion(_BARE[given])
    words = ", ".join(map(repr, _BARE))
    raise InvalidOption(f"completion must be {words}, at_least(count) or share(part), got {show_value(given)}.")
