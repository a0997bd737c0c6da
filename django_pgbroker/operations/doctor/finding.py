"""The input and the result of a doctor check."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, NamedTuple

from django_pgbroker.operations.problems.descriptions import SHOWN, Problem, advise, summarize
from django_pgbroker.store.gateway import Gateway


class Level(StrEnum):
    """The severity of a finding. ``INCOMPLETE`` means that the check could not run in full.

    A ``NOTICE`` is about the application's jobs and not about the installation. Neither affects the overall level.
    """

    OK = "ok"
    INCOMPLETE = "incomplete"
    NOTICE = "notice"
    WARNING = "warning"
    ALARM = "alarm"


#: From least to most severe.
SEVERITY = (Level.OK, Level.INCOMPLETE, Level.NOTICE, Level.WARNING, Level.ALARM)


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one check.

    Attributes:
        summary: One sentence with the key numbers.
        remedy: The suggested fix, or an empty string.
        figures: Details for scripts, as plain values, lists and dicts.
    """

    level: Level
    summary: str
    remedy: str = ""
    figures: Mapping[str, Any] = field(default_factory=dict)


class CheckContext(NamedTuple):
    """The alias to check, and the doctor's dedicated connection to it."""

    database: str
    gateway: Gateway


def level_for(value: float, warning_from: float, alarm_from: float) -> Level:
    """Return the level for a value, where higher is worse."""
    if value >= alarm_from:
        return Level.ALARM
    return Level.WARNING if value >= warning_from else Level.OK


def graded(level: Level, summary: str, remedy: str, figures: Mapping[str, Any]) -> Finding:
    """Return a finding that has the remedy unless its level is ``OK``."""
    return Finding(level, summary, "" if level is Level.OK else remedy, figures)


def report(level: Level, problems: Sequence[Problem], context: CheckContext, figures: Mapping[str, Any]) -> Finding:
    """Return a finding with the sentences and next steps of some problems."""
    return Finding(level, summarize(problems), advise(problems[:SHOWN], context.database), figures)
