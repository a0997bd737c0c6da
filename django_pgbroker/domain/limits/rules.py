"""``Concurrency`` and ``RateLimit``, as declared in ``@job`` and the settings."""

from dataclasses import KW_ONLY, dataclass
from enum import IntEnum

from django_pgbroker.domain.errors import InvalidName, InvalidOption, prefixing_errors, show_value
from django_pgbroker.domain.limits.key_template import KeyTemplate
from django_pgbroker.domain.names import check_job_type_name
from django_pgbroker.domain.states import LabelledEnum
from django_pgbroker.domain.validation import Duration, make_fields_plain, read_duration, read_integer

#: A key's row lists its running jobs, and each claim for the key checks all of them.
MAX_RUNNING = 10_000
MAX_RATE = 1_000_000_000
MAX_WEIGHT = 10_000
DEFAULT_WEIGHT = 10

_MIN_PERIOD_SECONDS = 0.01
_MAX_PERIOD_SECONDS = 366 * 86_400


class LimitKind(LabelledEnum):
    """The meaning of a stored limit's ``maximum``."""

    CONCURRENCY = 1
    RATE = 2
    WEIGHT = 3


class LimitScope(IntEnum):
    """Which jobs a stored limit applies to."""

    JOB_TYPES = 1
    QUEUE = 2
    TENANT = 3


@dataclass(frozen=True)
class Concurrency:
    """A limit on the number of jobs that run at the same time, across all workers.

    Args:
        limit: The maximum number of running jobs, from 1 to 10,000.
        key: A template such as `"{account_id}"`. The limit applies to each key separately.
        name: Job types that use the same name share the limit.
        per_tenant: Whether the limit applies to each tenant separately.
        pause_on_retry_after: Whether an error with a `Retry-After` pauses all jobs with the same key for that long, up
            to an hour.

    Examples:
        ```python
        @job("shop.export", concurrency=[Concurrency(2, key="{account_id}"), Concurrency(20)])
        def export(account_id: int): ...
        ```
    """

    limit: int
    key: str | None = None
    _: KW_ONLY
    name: str | None = None
    per_tenant: bool = False
    pause_on_retry_after: bool = False

    def __post_init__(self) -> None:
        make_fields_plain(self)
        with prefixing_errors("Concurrency"):
            read_integer("limit", self.limit, 1, MAX_RUNNING)
            _check_sharing(self)


@dataclass(frozen=True)
class RateLimit:
    """A limit on how often jobs start, across all workers. Every attempt counts, including retries.

    Args:
        limit: The number of starts in each period. They are spread evenly over the period.
        per: The period, as a timedelta or seconds.
        key: A template such as `"{account_id}"`. The limit applies to each key separately.
        name: Job types that use the same name share the limit.
        burst: How many jobs can start at once after an idle time.
        cost: How many starts one job counts as. Pass an integer, or a template such as `"{recipients}"` that names an
            argument with a numeric value. By default a job counts as one, and so does a whole chunk with `chunk_wait`.
        per_tenant: Whether the limit applies to each tenant separately.
        pause_on_retry_after: Whether an error with a `Retry-After` pauses all jobs with the same key for that long, up
            to an hour.

    Examples:
        ```python
        @job("shop.charge", rate_limit=RateLimit(100, per=60, name="stripe"))
        def charge(order_id: int): ...
        ```
    """

    limit: int
    per: Duration = 1
    _: KW_ONLY
    key: str | None = None
    name: str | None = None
    burst: int = 1
    cost: int | str | None = None
    per_tenant: bool = False
    pause_on_retry_after: bool = False

    def __post_init__(self) -> None:
        make_fields_plain(self)
        with prefixing_errors("RateLimit"):
            read_integer("limit", self.limit, 1, MAX_RATE)
            read_integer("burst", self.burst, 1, MAX_RATE)
            if not _MIN_PERIOD_SECONDS <= self.per_seconds <= _MAX_PERIOD_SECONDS:
                raise InvalidOption(f"per must be between 0.01 seconds and 366 days, got {show_value(self.per)}.")
            if not isinstance(self.cost, str):
                read_count("cost", self.cost, MAX_RATE)
            elif KeyTemplate.parse("cost", self.cost).pattern != "%s":
                raise InvalidOption(f'cost must be an integer or one argument, such as "{{count}}", got {self.cost!r}.')
            _check_sharing(self)

    @property
    def per_seconds(self) -> float:
        """The period in seconds."""
        return read_duration("per", self.per)


def _check_sharing(rule: Concurrency | RateLimit) -> None:
    if rule.key is not None:
        KeyTemplate.parse("key", rule.key)
    for option in ("per_tenant", "pause_on_retry_after"):
        if not isinstance(value := getattr(rule, option), bool):
            raise InvalidOption(f"{option} must be True or False, got {show_value(value)}.")
    if rule.name is None:
        return
    try:
        is_valid = ":" not in check_job_type_name(rule.name)
    except InvalidName:
        is_valid = False
    if not is_valid:
        raise InvalidOption(f"name must have 1 to 200 characters from A-Z a-z 0-9 _ . -, got {show_value(rule.name)}.")


def read_plain_rate(option: str, value: object) -> RateLimit | None:
    """Return the rate limit of a queue or a tenant, which has no arguments to build a key or a cost from."""
    if value is None:
        return None
    if not isinstance(value, RateLimit) or value not in (
        RateLimit(value.limit, value.per, burst=value.burst, cost=cost) for cost in (None, 1)
    ):
        raise InvalidOption(
            f"{option} must be a RateLimit with only limit, per and burst, such as RateLimit(100, per=60), got "
            f"{show_value(value)}."
        )
    return value


def read_count(option: str, value: object, maximum: int) -> int | None:
    """Return a positive integer, or ``None`` for no limit."""
    return None if value is None else read_integer(option, value, 1, maximum)
