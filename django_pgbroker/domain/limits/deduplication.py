"""``Unique``, ``Debounce`` and the keys that identify duplicate jobs."""

import json
from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass
from hashlib import blake2b
from typing import Literal, NamedTuple, get_args
from uuid import UUID

from django_pgbroker.domain.arguments import HandlerSignature
from django_pgbroker.domain.errors import ConfigurationError, InvalidOption, show_value
from django_pgbroker.domain.limits.key_template import KeyTemplate
from django_pgbroker.domain.limits.rules import blaming
from django_pgbroker.domain.options import Duration, read_duration
from django_pgbroker.domain.plain import plain
from django_pgbroker.domain.typed.encoding import for_key

type OnConflict = Literal["ignore", "replace", "raise"]

_CANONICAL = json.JSONEncoder(sort_keys=True, separators=(",", ":"), default=for_key)


@dataclass(frozen=True)
class Unique:
    """Allow only one unfinished job for each key in a tenant.

    Args:
        key: A template such as `"{account_id}"`. Defaults to all arguments.
        period: Also keep the key for this long after the job was enqueued, even if the job has finished. Pass a
            timedelta or seconds.
        on_conflict: What a duplicate does. `"ignore"` returns the existing job. `"replace"` also gives it the new
            arguments if it has not started. `"raise"` raises `DuplicateJob`.

    Examples:
        ```python
        @job("shop.sync", unique=Unique(key="{account_id}", period=60))
        def sync(account_id: int, reason: str): ...
        ```
    """

    key: str | None = None
    _: KW_ONLY
    period: Duration = 0
    on_conflict: OnConflict = "ignore"

    def __post_init__(self) -> None:
        with blaming("Unique"):
            read_duration("period", self.period)
            if self.on_conflict not in get_args(OnConflict.__value__):
                raise InvalidOption(
                    f"on_conflict must be 'ignore', 'replace' or 'raise', got {show_value(self.on_conflict)}."
                )
            if self.on_conflict == "replace" and self.key is None:
                raise InvalidOption(
                    "on_conflict='replace' has no effect without a key, because duplicates then have the same "
                    'arguments. Add a key such as key="{account_id}".'
                )


@dataclass(frozen=True)
class Debounce:
    """Merge a burst of enqueues into one job, which runs with the newest arguments.

    Args:
        wait: How long after the latest enqueue the job starts, as a timedelta or seconds.
        max_wait: The longest that repeats can delay the job, counted from the first enqueue. Unlimited by default.
        key: A template such as `"{doc_id}"`. Defaults to all arguments.

    Examples:
        ```python
        @job("shop.index", debounce=Debounce(5, max_wait=60, key="{doc_id}"))
        def index(doc_id: int, revision: int): ...
        ```
    """

    wait: Duration
    _: KW_ONLY
    max_wait: Duration | None = None
    key: str | None = None

    def __post_init__(self) -> None:
        with blaming("Debounce"):
            wait = read_duration("wait", self.wait)
            if self.max_wait is not None and read_duration("max_wait", self.max_wait) < wait:
                raise InvalidOption(f"max_wait ({self.max_wait!r}) must be at least as long as wait ({self.wait!r}).")


class KeyRule(NamedTuple):
    """How a key is held. Durations are in seconds, and only a debounce has a ``wait``."""

    on_conflict: OnConflict
    period: float = 0
    wait: float | None = None
    max_wait: float | None = None


class JobKey(NamedTuple):
    """A key that a new job takes.

    Args:
        id: a hash of the tenant and the key, so keys can have any length and any characters.
        request: for an idempotency key, a hash of everything that must be the same in a duplicate.
    """

    id: str
    rule: KeyRule
    request: str | None = None

    def on_conflict(self, action: OnConflict) -> "JobKey":
        """Return this key with a different action for a duplicate."""
        return self._replace(rule=self.rule._replace(on_conflict=action))


class Deduplication(NamedTuple):
    """The ``unique`` or ``debounce`` option of a job type."""

    job_type: str
    signature: HandlerSignature
    template: KeyTemplate | None
    rule: KeyRule

    def key_of(self, tenant: str, arguments: Mapping[str, object]) -> JobKey:
        """Return the key of a job with these arguments."""
        if self.template is None:
            text = write_canonical(arguments, self.signature)
        else:
            text = self.template.render(arguments, self.signature)
        return JobKey(_hash(tenant, self.job_type, text), self.rule)


def read_deduplication(
    job_type: str, signature: HandlerSignature, unique: object, debounce: object, sequence: KeyTemplate | None
) -> Deduplication | None:
    """Return what ``@job`` declares. Raises ``ConfigurationError`` if an option is invalid."""
    if not isinstance(unique, bool | Unique | None):
        raise ConfigurationError(f"unique must be True, False or a Unique, got {show_value(unique)}.")
    if not isinstance(debounce, Debounce | None):
        raise ConfigurationError(f"debounce must be a Debounce, such as Debounce(5), got {show_value(debounce)}.")
    if unique and debounce:
        raise ConfigurationError("unique and debounce cannot be used together. Remove one of them.")
    if debounce:
        max_wait = None if debounce.max_wait is None else read_duration("max_wait", debounce.max_wait)
        key, rule = debounce.key, KeyRule("replace", 0, read_duration("wait", debounce.wait), max_wait)
    elif unique:
        declared = Unique() if unique is True else unique
        key, rule = declared.key, KeyRule(declared.on_conflict, read_duration("period", declared.period))
    else:
        return None
    if key is None:
        return Deduplication(job_type, signature, None, rule)
    template = KeyTemplate.parse("key", key)
    template.check("key", signature)
    if rule.on_conflict == "replace" and sequence is not None and not {*sequence.names} <= {*template.names}:
        raise ConfigurationError(
            f"Replacing a job's arguments could change its sequence_key={sequence.text!r}. Add the arguments of the "
            f"sequence key to key={key!r}."
        )
    return Deduplication(job_type, signature, template, rule)


def make_idempotency_key(given: object, tenant: str, seconds: float, request: tuple[str, ...]) -> JobKey:
    """Return the key for ``idempotency_key=given``. Raises ``InvalidOption`` if the value is invalid."""
    if not isinstance(given, str | int | UUID) or isinstance(given, bool) or given == "":
        raise InvalidOption(
            f"idempotency_key must be a non-empty string, an integer or a UUID, got {show_value(given)}."
        )
    return JobKey(_hash(tenant, "", str(plain(given))), KeyRule("ignore", seconds), _hash(*request))


def write_canonical(arguments: Mapping[str, object], signature: HandlerSignature) -> str:
    """Return the same text for equivalent calls. Defaults are left out, so a new parameter changes no key."""
    given = dict(arguments)
    for name, is_required, _, default in signature.parameters:
        if not is_required and name in given and type(given[name]) is type(default) and given[name] == default:
            del given[name]
    return _CANONICAL.encode(given)


def _hash(*parts: str) -> str:
    return blake2b("\0".join(parts).encode(errors="surrogatepass"), digest_size=16).hexdigest()
