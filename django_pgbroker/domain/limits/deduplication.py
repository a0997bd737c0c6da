"""``Unique``, ``Debounce`` and the keys that identify duplicate jobs, including the keys that 0.2.0 stored."""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass
from enum import Enum
from hashlib import blake2b
from typing import Any, Literal, NamedTuple, get_args
from uuid import UUID

from django_pgbroker.domain.arguments import HandlerSignature
from django_pgbroker.domain.errors import ConfigurationError, InvalidOption, prefixing_errors, show_value
from django_pgbroker.domain.limits.key_template import KeyTemplate
from django_pgbroker.domain.typed.handler_types import HandlerTypes
from django_pgbroker.domain.typed.identity import Distinguish, identify, write_flat_identity, write_identity
from django_pgbroker.domain.typed.serialization import without_types
from django_pgbroker.domain.typed.supported_types import dump_record, is_pydantic, is_record
from django_pgbroker.domain.validation import Duration, plain, read_duration


def list_key_texts(
    current: str, template: KeyTemplate | None, arguments: Mapping[str, object], signature: HandlerSignature
) -> list[str]:
    """Return the current text of a key, followed by the text that 0.2.0 hashed if that differs.

    Different arguments can have the same 0.2.0 text, so a job that is found by it must be compared with the new job.
    """
    if template is None and _is_canonical(arguments, signature):
        return [current]
    with suppress(TypeError):  # That release refused the dict keys that JSON can't write or sort.
        return list(dict.fromkeys((current, _write_legacy_key(template, arguments, signature))))
    return [current]


def _is_canonical(arguments: Mapping[str, object], signature: HandlerSignature) -> bool:
    """Return whether the arguments are integers and strings without defaults, which a key contains unchanged."""
    return _UNCHANGED_TYPES.issuperset(map(type, arguments.values())) and signature.optional_names.isdisjoint(arguments)


def _write_legacy_key(
    template: KeyTemplate | None, arguments: Mapping[str, object], signature: HandlerSignature
) -> str:
    """Return the 0.2.0 text of a key with this template, or of the key that consists of all arguments."""
    if template is not None:
        return template.pattern % tuple(map(_write_legacy_part, template.list_values(arguments, signature)))
    given = dict(arguments)
    for name, is_required, _, default in signature.parameters:
        if not is_required and name in given and type(given[name]) is type(default) and given[name] == default:
            del given[name]
    return _LEGACY_JSON.encode(given)


def _write_legacy_part(value: Any) -> str:
    value = _simplify_legacy(value)
    if value is None or isinstance(value, str):
        return value or ""
    return json.dumps(value, ensure_ascii=False, sort_keys=True, default=_simplify_legacy)


def _simplify_legacy(value: Any) -> Any:
    if isinstance(value, Enum):
        return _simplify_legacy(value.value)
    if isinstance(value, Mapping):
        return dict(value)
    if is_record(type(value)):
        return dump_record(value)
    if is_pydantic(type(value)):
        return without_types(value)
    return value if isinstance(value, float | list | tuple) else identify(value)


_KEPT = "kept"
_UNCHANGED_TYPES = frozenset({int, str})
_LEGACY_JSON = json.JSONEncoder(sort_keys=True, separators=(",", ":"), default=_simplify_legacy)


type OnConflict = Literal["ignore", "replace", "raise"]
#: ``"skip"`` is like ``"ignore"``, but never changes the existing job.
type ConflictAction = OnConflict | Literal["skip"]


@dataclass(frozen=True)
class Unique:
    """Allow only one unfinished job for each key in a tenant.

    Args:
        key: A template such as `"{account_id}"`. Defaults to all arguments.
        period: Also keep the key for this long after the job was enqueued, even if the job has finished. Pass a
            timedelta or seconds.
        on_conflict: What a duplicate does. `"ignore"` returns the existing job. `"replace"` gives it the new
            arguments and options, or enqueues a job after it if it has started. `"raise"` raises `DuplicateJob`.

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
        with prefixing_errors("Unique"):
            read_duration("period", self.period)
            if self.on_conflict not in get_args(OnConflict.__value__):
                raise InvalidOption(
                    f"on_conflict must be 'ignore', 'replace' or 'raise', got {show_value(self.on_conflict)}."
                )


@dataclass(frozen=True)
class Debounce:
    """Merge a burst of enqueues into one job, which runs with the newest arguments and options.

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
        with prefixing_errors("Debounce"):
            wait = read_duration("wait", self.wait)
            if self.max_wait is not None and read_duration("max_wait", self.max_wait) < wait:
                raise InvalidOption(f"max_wait ({self.max_wait!r}) must be at least as long as wait ({self.wait!r}).")


class KeyRule(NamedTuple):
    """How a key is held. Durations are in seconds, and only a debounce has a ``wait``."""

    on_conflict: ConflictAction
    period: float = 0
    wait: float | None = None
    max_wait: float | None = None


class JobKey(NamedTuple):
    """A deduplication key for a new job.

    Args:
        id: A hash of the tenant and the key, so keys can have any length and any characters.
        request: For an idempotency key, a hash of everything that must be the same in a duplicate.
        former: Other IDs that the key's holder may have, such as those from older code. For an idempotency key, other
            values of ``request``.
    """

    id: str
    rule: KeyRule
    request: str | None = None
    former: tuple[str, ...] = ()

    def on_conflict(self, action: ConflictAction) -> "JobKey":
        """Return this key with a different action for a duplicate."""
        return self._replace(rule=self.rule._replace(on_conflict=action))

    def find_kept(self, period: float = 0) -> "JobKey":
        """Return the key that a job keeps for the rest of its ``period`` when its next job takes this one.

        With it, a later call still finds the job if the next one has been cancelled or has expired.
        """
        return JobKey(_hash(self.id, _KEPT), KeyRule("skip", period))


class Deduplication(NamedTuple):
    """The ``unique`` or ``debounce`` option of a job type."""

    #: The job type's name, followed by its aliases.
    names: tuple[str, ...]
    signature: HandlerSignature
    types: HandlerTypes
    template: KeyTemplate | None
    rule: KeyRule

    def key_of(self, tenant: str, arguments: Mapping[str, object]) -> JobKey:
        """Return the key of a job with these arguments."""
        texts = self._list_texts(arguments)
        ids = [_hash(tenant, name, each) for name in self.names for each in texts]
        if self.rule.wait is None:
            ids += [_hash(each, _KEPT) for each in ids]
        return JobKey(ids[0], self.rule, None, tuple(ids[1:]))

    def _list_texts(self, arguments: Mapping[str, object]) -> list[str]:
        if self.template is not None:
            text = self.template.render_distinct(arguments, self.signature, self.types.argument_hints)
        elif _is_canonical(arguments, self.signature):
            return [write_flat_identity(arguments)]
        else:
            text = write_canonical(arguments, self.signature, self.types, Distinguish.ALL_TYPES)
        return list_key_texts(text, self.template, arguments, self.signature)


def read_deduplication(
    names: tuple[str, ...],
    signature: HandlerSignature,
    types: HandlerTypes,
    *,
    unique: object,
    debounce: object,
    sequence: KeyTemplate | None,
) -> Deduplication | None:
    """Validate the ``unique`` and ``debounce`` options of ``@job``, or raise ``ConfigurationError``."""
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
        return Deduplication(names, signature, types, None, rule)
    template = KeyTemplate.parse("key", key)
    template.check("key", signature)
    if rule.on_conflict == "replace" and sequence is not None and not {*sequence.names} <= {*template.names}:
        raise ConfigurationError(
            f"Replacing a job's arguments could change its sequence_key={sequence.text!r}. Add the arguments of the "
            f"sequence key to key={key!r}."
        )
    return Deduplication(names, signature, types, template, rule)


def make_idempotency_key(given: object, tenant: str, seconds: float, request: tuple[str, ...]) -> JobKey:
    """Return the key for ``idempotency_key=given``. Raises ``InvalidOption`` if the value is invalid."""
    if not isinstance(given, str | int | UUID) or isinstance(given, bool) or given == "":
        raise InvalidOption(
            f"idempotency_key must be a non-empty string, an integer or a UUID, got {show_value(given)}."
        )
    return JobKey(_hash(tenant, "", str(plain(given))), KeyRule("ignore", seconds), hash_request(request))


def hash_request(request: tuple[str, ...]) -> str:
    """Return the ``request`` of an idempotency key."""
    return _hash(*request)


def write_canonical(
    arguments: Mapping[str, object], signature: HandlerSignature, types: HandlerTypes, distinguish: Distinguish
) -> str:
    """Return the same text for equivalent calls. Defaults are left out, so a new parameter changes no key."""
    hints = types.argument_hints
    given = {
        name: identify(value, hints.get(name, hints.get("**", Any)), distinguish) for name, value in arguments.items()
    }
    for name, is_required, _, default in signature.parameters:
        if not is_required and name in given:
            with suppress(TypeError, ValueError):  # The default cannot be stored.
                pair = given[name], identify(default, hints[name], distinguish)
                # True == 1, so compare the text too.
                if pair[0] == pair[1] and write_identity(pair[0]) == write_identity(pair[1]):
                    del given[name]
    return write_identity(given)


def _hash(*parts: str) -> str:
    return blake2b("\0".join(parts).encode(errors="surrogatepass"), digest_size=16).hexdigest()
