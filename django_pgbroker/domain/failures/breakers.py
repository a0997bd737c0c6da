"""Circuit breakers: their states, their declaration in ``@job`` and the settings, and the errors that they ignore."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, fields
from enum import IntEnum
from typing import Any, NamedTuple

from django_pgbroker.domain.directives import Discard
from django_pgbroker.domain.errors import (
    ConfigurationError,
    DuplicateJob,
    IdempotencyKeyReused,
    InvalidOption,
    InvalidPayload,
    MessageRejected,
    prefixing_errors,
    show_value,
)
from django_pgbroker.domain.failures.classification import name_class
from django_pgbroker.domain.names import OUTBOX_QUEUE, is_delivery, suggest
from django_pgbroker.domain.validation import Duration, make_fields_plain, read_duration, read_integer

MAX_FAILURES = 100_000
MAX_PROBES = 100
MAX_SECONDS = 86_400

_RESOURCE = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,99}")

_REJECTIONS = frozenset(map(name_class, (Discard, DuplicateJob, IdempotencyKeyReused, InvalidPayload, MessageRejected)))


@dataclass(frozen=True)
class CircuitBreaker:
    """Stop starting jobs while too many of them fail, for example during an outage of a remote service.

    The breaker opens when at least `failures` attempts fail within `window` and they make up at least `share` of all
    attempts. That many consecutive failures always open it. While it is open, the jobs it guards do not start. After
    `open_for`, it lets `probes` probe jobs run. It closes if they all complete, and opens again if one fails.

    Attributes:
        failures: The number of failures that opens the breaker, from 1 to 100,000.
        open_for: How long the breaker stays open before probing, as a timedelta or seconds, from 1 second to 1 day.
        window: The period in which attempts are counted, as a timedelta or seconds, from 1 second to 1 day.
        share: The fraction of attempts that must fail, greater than 0 and at most 1.
        probes: The number of probe jobs, from 1 to 100.
        resource: A name such as `"stripe"`. Job types with the same resource share one breaker. With `None`, the
            breaker guards only its own job type or queue.
        pause_on_retry_after: Whether one error with a `Retry-After` opens the breaker for that long, up to an hour.

    Raises:
        ConfigurationError: A value is invalid.

    Examples:
        ```python
        stripe = CircuitBreaker(failures=5, open_for=60, resource="stripe")

        @job("shop.charge", breaker=stripe)
        def charge(order_id: int): ...
        ```
    """

    failures: int = 5
    open_for: Duration = 60
    window: Duration = 60
    share: float = 0.5
    probes: int = 1
    resource: str | None = None
    pause_on_retry_after: bool = False

    def __post_init__(self) -> None:
        make_fields_plain(self)
        with prefixing_errors("CircuitBreaker"):
            read_integer("failures", self.failures, 1, MAX_FAILURES)
            read_integer("probes", self.probes, 1, MAX_PROBES)
            _read_period("open_for", self.open_for)
            _read_period("window", self.window)
            _check_resource(self.resource)
            if not isinstance(self.pause_on_retry_after, bool):
                raise InvalidOption(
                    f"pause_on_retry_after must be True or False, got {show_value(self.pause_on_retry_after)}."
                )
            is_number = isinstance(self.share, int | float) and not isinstance(self.share, bool)
            if not is_number or not 0 < self.share <= 1:
                raise InvalidOption(f"share must be greater than 0 and at most 1, got {show_value(self.share)}.")

    @property
    def open_seconds(self) -> float:
        """The value of `open_for` in seconds."""
        return read_duration("open_for", self.open_for)

    @property
    def window_seconds(self) -> float:
        """The value of `window` in seconds."""
        return read_duration("window", self.window)

    def name_for(self, job_type: str) -> str:
        """Return the breaker's name for a job type, either `resource:<resource>` or `type:<job type>`."""
        return f"type:{job_type}" if self.resource is None else f"resource:{self.resource}"


class DeclaredBreaker(NamedTuple):
    """A breaker that is declared in code, and the names of the job types or queue that it guards."""

    name: str
    rules: CircuitBreaker
    job_types: tuple[str, ...] = ()
    queue: str | None = None

    @property
    def former_names(self) -> list[str]:
        """The breaker's names under the aliases of its job type."""
        return sorted({self.rules.name_for(each) for each in self.job_types} - {self.name})


class StoredBreaker(NamedTuple):
    """A breaker in the database and the IDs that it guards. The fields are the columns of ``declare_breakers``."""

    id: int
    name: str
    window_seconds: float
    queue_id: int | None
    job_type_ids: tuple[int, ...]


def read_breaker(owner: str, value: Any) -> CircuitBreaker | None:
    """Validate a ``breaker`` option, which is a ``CircuitBreaker``, a dict of its arguments or ``None``.

    ``owner`` names the job type or queue in the ``ConfigurationError``.
    """
    if value is None or isinstance(value, CircuitBreaker):
        return value
    if not isinstance(value, Mapping):
        raise ConfigurationError(
            f"{owner}: breaker must be a CircuitBreaker, such as CircuitBreaker(failures=5, open_for=60), or a dict "
            f"of its arguments, got {show_value(value)}."
        )
    known = [each.name for each in fields(CircuitBreaker)]
    for key in value:
        if key not in known:
            raise ConfigurationError(
                f"{owner}: Unknown circuit breaker option {key!r}. {suggest(str(key), known)}".rstrip()
            )
    with prefixing_errors(owner):
        return CircuitBreaker(**value)


def collect_breakers(
    guarded: Iterable[tuple[tuple[str, ...], CircuitBreaker]], queues: Mapping[str, CircuitBreaker]
) -> list[DeclaredBreaker]:
    """Return all declared breakers, sorted by name. Job types with the same resource share a breaker.

    Args:
        guarded: For each job type, its name followed by its aliases, and its breaker.
        queues: The breakers by queue name.
    """
    by_name: dict[str, DeclaredBreaker] = {}
    for names, rules in guarded:
        name = rules.name_for(names[0])
        former = by_name.get(name, DeclaredBreaker(name, rules))
        by_name[name] = former._replace(job_types=tuple(sorted({*former.job_types, *names})))
    for queue, rules in queues.items():
        by_name[f"queue:{queue}"] = DeclaredBreaker(f"queue:{queue}", rules, queue=queue)
    return [by_name[name] for name in sorted(by_name)]


def _check_resource(value: Any) -> None:
    if value is None or (isinstance(value, str) and _RESOURCE.fullmatch(value)):
        return
    raise InvalidOption(
        "resource must be a name such as 'stripe', with 1 to 100 characters from A-Z a-z 0-9 _ . -, got "
        f"{show_value(value)}."
    )


def _read_period(name: str, value: Any) -> float:
    seconds = read_duration(name, value)
    if not 1 <= seconds <= MAX_SECONDS:
        raise InvalidOption(f"{name} must be between 1 and {MAX_SECONDS:,} seconds (one day), got {show_value(value)}.")
    return seconds


class BreakerState(IntEnum):
    """The value of ``breaker.state``. A closed breaker lets all jobs run, an open one none, a half-open one probes."""

    CLOSED = 0
    OPEN = 1
    HALF_OPEN = 2

    @property
    def label(self) -> str:
        return self.name.lower().replace("_", "-")

    def __str__(self) -> str:
        return self.label


def list_ignored_errors(breaker: str) -> frozenset[str]:
    """Return the names of the exception classes that never open the breaker with this name.

    The rejection of one outbox message or forwarded job doesn't suggest that its destination is down.
    """
    guards_deliveries = is_delivery(breaker.removeprefix("type:")) or breaker == f"queue:{OUTBOX_QUEUE}"
    return _REJECTIONS if guards_deliveries else frozenset()
