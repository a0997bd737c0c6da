"""The retries of a job when neither it nor the settings choose any."""

import json

from django_pgbroker.domain.failures.backoff import Delays
from django_pgbroker.domain.internal_headers import TIMEOUTS_HEADER

DEFAULT_ATTEMPTS = 10

#: Jitter only lengthens these, so the last attempt comes at least an hour after the first. The seventh comes just after
#: ``FAILING_FOR``, and raises the alert.
DEFAULT_POLICY = Delays((1, 2, 8, 20, 60, 150, 480, 1080, 1800))

#: How many of the default attempts may end in a timeout or a crash. Each of them takes a slot or a process away.
DEFAULT_TIMEOUTS_AND_CRASHES = 3


def cap_default_policy(seconds: float) -> Delays:
    """Return the default policy with its delays shortened to at most ``seconds``, before jitter."""
    return Delays([min(each, seconds) for each in DEFAULT_POLICY.seconds])


def count_timeouts(headers: str | None) -> int:
    """Return how often a job has timed out, from its JSON headers."""
    if headers is None or TIMEOUTS_HEADER not in headers:
        return 0
    try:
        count = json.loads(headers)[TIMEOUTS_HEADER]
    except (KeyError, TypeError, ValueError, RecursionError):
        return 0
    return count if type(count) is int else 0
