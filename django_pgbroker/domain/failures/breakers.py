"""Circuit breakers as the code declares them: their rules, and what they guard. For ``@job`` and the settings."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, fields
from typing import Any, NamedTuple

from django_pgbroker.domain.errors import ConfigurationError, InvalidOption, show_value
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.options import Duration, read_duration, read_whole

MOST_FAILURES = 100_000
MOST_PROBES = 100
LONGEST_SECONDS = 86_400

_RESOURCE = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,99}")


@dataclass(frozen=True)
class CircuitBreaker:
    """When calls of something that fails are no longer made, and when they are tried again.

    It opens when, within the window, at least ``failures`` calls failed and they are at least ``share`` of all; so many
    failures in a row are always enough. While it is open nothing that it guards begins. After ``open_for`` a few jobs
    are let through: when all of them complete it closes, when one fails it is open for as long again.

    Args:
        failures: how many calls must fail, 1 to 100,000.
        open_for: how long it stays open before the next trial, a timedelta or seconds from 1 to 86,400.
        window: over how long calls are counted, likewise.
        share: which part of the calls must fail, above 0 and at most 1.
        probes: how many jobs are let through on trial, 1 to 100.
        resource: what is called, as ``"stripe"``: job types that name the same one share one breaker. ``None`` keeps
            the breaker to the job type, or to the queue.

    Raises:
        ConfigurationError: an argument is impossible.
    """

    failures: int = 5
    open_for: Duration = 60
    window: Duration = 60
    share: float = 0.5
    probes: int = 1
    resource: str | None = None

    def __post_init__(self) -> None:
        try:
            read_whole("failures", self.failures, 1, MOST_FAILURES)
            read_whole("probes", self.probes, 1, MOST_PROBES)
            _read_span("open_for", self.open_for)
            _read_span("window", self.window)
            _check_resource(self.resource)
        except InvalidOption as error:
            raise ConfigurationError(f"CircuitBreaker: {error}") from None
        is_number = isinstance(self.share, int | float) and not isinstance(self.share, bool)
        if not is_number or not 0 < self.share <= 1:
            raise ConfigurationError(
                f"CircuitBreaker: share must be a number above 0 and at most 1, not {show_value(self.share)}"
            )

    @property
    def open_seconds(self) -> float:
        """``open_for`` in seconds."""
        return read_duration("open_for", self.open_for)

    @property
    def window_seconds(self) -> float:
        """``window`` in seconds."""
        return read_duration("window", self.window)

    def name_for(self, job_type: str) -> str:
        """What the breaker of this job type is called: after its resource, or else after the type."""
        return f"type:{job_type}" if self.resource is None else f"resource:{self.resource}"


class DeclaredBreaker(NamedTuple):
    """One breaker, by its name; what it guards is given by names too."""

    name: str
    rules: CircuitBreaker
    job_types: tuple[str, ...] = ()
    queue: str | None = None


class StoredBreaker(NamedTuple):
    """One that the database keeps, and the ids of what it guards. The columns of ``declare_breakers.sql``."""

    id: int
    name: str
    window_seconds: float
    queue_id: int | None
    job_type_ids: tuple[int, ...]


def read_breaker(owner: str, value: Any) -> CircuitBreaker | None:
    """The breaker of a job type or a queue; ``None`` is none.

    Args:
        owner: whose it is, for the message.
        value: a ``CircuitBreaker``, or a dict of its arguments.

    Raises:
        ConfigurationError: it is neither, or an argument is impossible.
    """
    if value is None or isinstance(value, CircuitBreaker):
        return value
    if not isinstance(value, Mapping):
        raise ConfigurationError(
            f"{owner}: breaker must be a CircuitBreaker, such as CircuitBreaker(failures=5, open_for=60), or a dict of "
            f"its arguments, not {show_value(value)}"
        )
    known = [each.name for each in fields(CircuitBreaker)]
    for key in value:
        if key not in known:
            raise ConfigurationError(f"{owner}: a breaker has no {key!r}. {suggest(str(key), known)}".rstrip())
    try:
        return CircuitBreaker(**value)
    except ConfigurationError as error:
        raise ConfigurationError(f"{owner}: {error}") from None


def collect_breakers(
    guarded: Iterable[tuple[tuple[str, ...], CircuitBreaker]], queues: Mapping[str, CircuitBreaker]
) -> list[DeclaredBreaker]:
    """All that are declared, sorted by name; the job types of one resource come together.

    Args:
        guarded: the names of a job type, the first of them its own, and its breaker.
        queues: name to breaker.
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
        f"resource must be a name, such as 'stripe', of 1 to 100 of the characters A-Z a-z 0-9 _ . -, "
        f"not {show_value(value)}"
    )


def _read_span(name: str, value: Any) -> float:
    seconds = read_duration(name, value)
    if not 1 <= seconds <= LONGEST_SECONDS:
        raise InvalidOption(f"{name} must be from 1 second to {LONGEST_SECONDS:,} (a day), not {show_value(value)}")
    return seconds
