"""Read ``PGBROKER["RETENTION"]``, and decide which periods need row deletes instead of partition drops."""

import json
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from typing import Any, Self

from django_pgbroker.domain.activity import RANGES
from django_pgbroker.domain.errors import ConfigurationError, InvalidName, prefixing_errors, show_value
from django_pgbroker.domain.names import check_job_type_name, check_queue_name, check_tenant_name, suggest
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.validation import plain

MAX_DAYS = 3_650

#: The default period of stopped workers and statistics.
DEFAULT_SHORT_DAYS = 7

#: The function ``pgbroker.detach_partition`` gives tables these names.
DETACHED_NAME = "^detached_(archived_job_finished|execution)_"

_SETTING = "PGBROKER['RETENTION']"
_NULLABLE_PERIODS = ("result_days", "error_days", "audit_days")
#: The shortest value of the other periods. The dashboard's statistics must cover its longest range.
_MIN_DAYS = {
    "schedule_run_days": 1,
    "worker_days": 1,
    "minute_stat_days": 1,
    "dashboard_stat_days": max(each.step_seconds * each.points for each in RANGES.values()) // 86_400,
}
_PERIODS = (*_NULLABLE_PERIODS, *_MIN_DAYS)
_OUTCOMES = {state.label: state for state in JobState if state.is_finished}
_NOT_DEAD = frozenset(_OUTCOMES.values()) - {JobState.DEAD}
_NAME_CHECKS = {"queue": check_queue_name, "job_type": check_job_type_name, "tenant": check_tenant_name}


@dataclass(frozen=True)
class Rule:
    """A retention rule. ``names`` maps ``queue``, ``job_type`` and ``tenant`` to names. A missing key matches all."""

    days: int | None
    states: frozenset[JobState]
    names: Mapping[str, frozenset[str]]

    def covers_names(self, other: "Rule") -> bool:
        return all(key in other.names and other.names[key] <= names for key, names in self.names.items())


@dataclass(frozen=True)
class RetentionPolicy:
    """``RETENTION`` together with ``RETENTION_DAYS``, which is ``days``. A period of ``None`` never ends."""

    days: int | None = None
    rules: tuple[Rule, ...] = ()
    result_days: int | None = None
    error_days: int | None = None
    audit_days: int | None = None
    detach: bool = False
    before_drop: str | None = None
    #: ``None`` means ``days``.
    schedule_run_days: int | None = None
    worker_days: int = DEFAULT_SHORT_DAYS
    minute_stat_days: int = DEFAULT_SHORT_DAYS
    dashboard_stat_days: int = DEFAULT_SHORT_DAYS

    def with_days(self, days: int | None) -> Self:
        return replace(self, days=days)

    def with_aliases(self, names_of: Callable[[str], Collection[str]]) -> Self:
        """Return a policy whose rules match every name of the job types that they list."""

        def widen(rule: Rule) -> Rule:
            names = frozenset(each for name in rule.names.get("job_type", ()) for each in names_of(name))
            return replace(rule, names={**rule.names, "job_type": names}) if names else rule

        return replace(self, rules=tuple(map(widen, self.rules)))

    def without_history_of(self, job_types: Collection[str]) -> Self:
        """Return a policy that deletes all finished jobs of these types after the shortest possible period."""
        rule = Rule(1, frozenset(_OUTCOMES.values()), {"job_type": frozenset(job_types)})
        return replace(self, rules=(rule, *self.rules)) if job_types else self

    @property
    def occurrence_days(self) -> int | None:
        """The period of schedule runs."""
        return self.schedule_run_days or self.days

    @property
    def archive_option(self) -> str | None:
        """The option that saves a partition's rows elsewhere, if one is set. They must not be deleted before that."""
        return "detach" if self.detach else self.before_drop and "before_drop"

    @property
    def partition_days(self) -> int | None:
        """The age at which a partition is dropped: the longest period of any job that it can contain."""
        periods = [self.days, *(rule.days for rule in self.rules if rule.states & _NOT_DEAD)]
        return None if None in periods else max(filter(None, periods))

    @property
    def default_partition_days(self) -> int | None:
        """The age at which rows are deleted from a partition that can't be dropped: a default or a held one."""
        return None if self.archive_option else self.partition_days

    @property
    def row_rules(self) -> list[Rule]:
        """The rules in order, ending with the default. A period that partition drops enforce is ``None``."""
        found = []
        for rule in (*self.rules, Rule(self.days, _NOT_DEAD, {})):
            if JobState.DEAD in rule.states:
                found.append(replace(rule, states=frozenset({JobState.DEAD})))
            if states := rule.states & _NOT_DEAD:
                found.append(Rule(None if rule.days == self.partition_days else rule.days, states, rule.names))
        return found

    def list_row_periods(self, *, dead: bool) -> set[int]:
        """Return the ages at which dead letters, or the other finished jobs, are deleted or cleared row by row."""
        periods = [rule.days for rule in self.row_rules if (JobState.DEAD in rule.states) == dead]
        return set(filter(None, periods if dead else [*periods, self.result_days, self.error_days]))

    @property
    def has_row_periods(self) -> bool:
        return bool(self.list_row_periods(dead=False) or self.list_row_periods(dead=True))

    def as_json(self) -> str:
        """Return the row periods for the SQL fragment ``retention_actions``. Equal policies give equal text."""
        rules = [{"days": rule.days, "states": rule.states, **rule.names} for rule in self.row_rules]
        policy = {"rules": rules, "result_days": self.result_days, "error_days": self.error_days}
        return json.dumps(policy, default=sorted, sort_keys=True)

    def list_names(self, key: str) -> list[str]:
        return sorted({name for rule in self.rules for name in rule.names.get(key, ())})

    def check(self) -> None:
        """Raise ``ConfigurationError`` if an option contradicts ``RETENTION_DAYS``."""
        longest = self.partition_days
        if longest is None and self.days is not None:
            raise ConfigurationError(
                f"A rule in {_SETTING} has 'days': None, so no partition could ever be dropped. Give it a number of "
                "days, limit it to the outcome 'dead', or set 'RETENTION_DAYS' to None."
            )
        if self.detach and self.before_drop:
            raise ConfigurationError(
                f"{_SETTING}['before_drop'] would never be called, because 'detach' keeps partitions instead of "
                "dropping them. Remove one of them."
            )
        option = self.archive_option
        if option and longest is None:
            raise ConfigurationError(f"{_SETTING}[{option!r}] has no effect. Set 'RETENTION_DAYS' to a number of days.")
        if option and longest != self.days:
            raise ConfigurationError(
                f"{_SETTING}[{option!r}] cannot be combined with a rule that is longer than 'RETENTION_DAYS', because "
                f"all other jobs would be deleted before their partition is saved. Raise it to {longest}."
            )
        for key in ("result_days", "error_days"):
            if longest is not None and (getattr(self, key) or 0) > longest:
                raise ConfigurationError(
                    f"{_SETTING}[{key!r}] ({getattr(self, key)}) is longer than jobs are kept ({longest}). Results and "
                    "errors are deleted with their job, so lower it or raise 'RETENTION_DAYS'."
                )


def read_retention(value: Any) -> RetentionPolicy | None:
    """Validate the setting, or raise ``ConfigurationError``."""
    if value is None:
        return None
    _check_keys(_SETTING, value, ("rules", *_PERIODS, "detach", "before_drop"))
    given, detach = value.get("rules", ()), value.get("detach", False)
    if not isinstance(given, list | tuple):
        raise _invalid(f"{_SETTING}['rules']", "a list of dicts, such as [{'queue': 'mail', 'days': 7}]", given)
    if not isinstance(detach, bool):
        raise _invalid(f"{_SETTING}['detach']", "True or False", detach)
    hook = value.get("before_drop")
    if hook is not None and not (isinstance(hook, str) and "." in hook):
        raise _invalid(f"{_SETTING}['before_drop']", "the dotted path of a function", hook)
    rules: list[Rule] = []
    for number, each in enumerate(given):
        where = f"{_SETTING}['rules'][{number}]"
        rule = _read_rule(where, each)
        if rule.states <= {state for earlier in rules if earlier.covers_names(rule) for state in earlier.states}:
            raise ConfigurationError(
                f"{where} never applies, because earlier rules match all of its jobs. The first match wins, so move "
                "it up or remove it."
            )
        rules.append(rule)
    periods: dict[str, Any] = {key: _read_period(key, value[key]) for key in _PERIODS if key in value}
    return RetentionPolicy(rules=tuple(rules), detach=detach, before_drop=hook, **periods)


def _read_period(key: str, value: Any) -> int | None:
    where = f"{_SETTING}[{key!r}]"
    if key in _NULLABLE_PERIODS:
        return _read_days(where, value)
    days = plain(value)
    if type(days) is int and _MIN_DAYS[key] <= days <= MAX_DAYS:
        return days
    raise _invalid(where, f"an integer between {_MIN_DAYS[key]} and {MAX_DAYS:,} (omit the key for the default)", value)


def _read_rule(where: str, value: Any) -> Rule:
    _check_keys(where, value, ("days", "outcome", *_NAME_CHECKS))
    if "days" not in value or len(value) == 1:
        raise _invalid(where, "a dict with 'days' and at least one of 'outcome', 'queue', 'job_type', 'tenant'", value)
    names = {
        key: _read_names(f"{where}[{key!r}]", value[key], check) for key, check in _NAME_CHECKS.items() if key in value
    }
    states = _read_names(f"{where}['outcome']", value["outcome"], _read_outcome) if "outcome" in value else _NOT_DEAD
    return Rule(_read_days(f"{where}['days']", value["days"]), states, names)


def _read_names[T](where: str, value: Any, read: Callable[[object], T]) -> frozenset[T]:
    names = value if isinstance(value, list | tuple) else [value]
    if not names or "*" in names:
        raise _invalid(where, "a name or a list of names (leave the key out to match all)", value)
    with prefixing_errors(where):
        return frozenset(map(read, names))


def _read_outcome(name: object) -> JobState:
    if not isinstance(name, str) or name not in _OUTCOMES:
        raise InvalidName(f"Unknown outcome {show_value(name)}. Choices are: {', '.join(map(repr, _OUTCOMES))}.")
    return _OUTCOMES[name]


def _read_days(where: str, value: Any) -> int | None:
    days = plain(value)
    if days is None or (type(days) is int and 1 <= days <= MAX_DAYS):
        return days
    raise _invalid(where, f"an integer between 1 and {MAX_DAYS:,}, or None", value)


def _check_keys(where: str, value: Any, known: Collection[str]) -> None:
    if not isinstance(value, Mapping):
        raise _invalid(where, f"a dict with some of the keys {', '.join(map(repr, known))}", value)
    for key in value:
        if key not in known:
            raise ConfigurationError(f"Unknown key {show_value(key)} in {where}. {suggest(str(key), known)}")


def _invalid(where: str, expected: str, value: object) -> ConfigurationError:
    return ConfigurationError(f"{where} must be {expected}, got {show_value(value)}.")
