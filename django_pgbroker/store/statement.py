"""Load the named SQL statements from the ``.sql`` files in this package, and expand their placeholders on first use.

A file has any number of blocks. ``-- name: claim_jobs`` starts a statement, and ``-- fragment: claim_order`` starts a
piece of SQL that statements share. Names are unique across all files. A statement's header leaves out the fields that
would be empty.

- ``{{ job.pending }}`` becomes the stored number of an enum member. ``ENUMS`` lists the prefixes.
- ``{{ name }}`` becomes the text of that fragment, which may contain placeholders itself.
- ``{{ name(a, b) }}`` also replaces ``$1`` and ``$2`` in the fragment with the SQL expressions ``a`` and ``b``.
"""

import re
from dataclasses import dataclass
from enum import IntEnum
from functools import cached_property
from itertools import batched
from pathlib import Path

from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.limits.rules import DEFAULT_WEIGHT, LimitKind, LimitScope
from django_pgbroker.domain.schedules.occurrence_states import Cause, OccurrenceState
from django_pgbroker.domain.states import JobState, Outcome, OutcomeCause, ParkedReason
from django_pgbroker.domain.workflows.dependencies import TargetKind
from django_pgbroker.domain.workflows.dependency_states import (
    AtDeadline,
    Callback,
    CompletionPolicy,
    GroupState,
    OnFailure,
)

ENUMS: dict[str, type[IntEnum]] = {
    "job": JobState,
    "outcome": Outcome,
    "outcome_cause": OutcomeCause,
    "parked": ParkedReason,
    "group": GroupState,
    "policy": CompletionPolicy,
    "at_deadline": AtDeadline,
    "on_failure": OnFailure,
    "callback": Callback,
    "target": TargetKind,
    "breaker": BreakerState,
    "occurrence": OccurrenceState,
    "cause": Cause,
    "limit": LimitKind,
    "scope": LimitScope,
}

#: Keeps Pgpool-II from sending a read to a standby, which lags behind and lacks the session's settings.
ON_PRIMARY = "/*NO LOAD BALANCE*/ "

_FOLDER = Path(__file__).parent
_NUMBERS = {f"{prefix}.{member.name.lower()}": str(member.value) for prefix, enum in ENUMS.items() for member in enum}
_NUMBERS["default_weight"] = str(DEFAULT_WEIGHT)
# Matches only a placeholder with no other inside it, so arguments are expanded before their fragment.
_PLACEHOLDER = re.compile(r"\{\{\s*(?P<name>[\w.]+)(?:\((?P<arguments>(?:(?!\{\{).)*?)\))?\s*\}\}", re.DOTALL)
_ARGUMENT = re.compile(r"\$(\d+)")
_PARAMETER = re.compile(r"%\((\w+)\)s")
_BLOCK = re.compile(r"^-- (name|fragment): (\w+)\n", re.MULTILINE)
_FIELDS = ("purpose", "params", "returns", "moves", "locks", "index")
_FIELD = re.compile(rf"^-- (?P<name>{'|'.join(_FIELDS)}):\s*(?P<text>.*)$")
_CONTINUED = re.compile(r"^--\s{2,}(?P<text>\S.*)$")


@dataclass(frozen=True)
class Statement:
    """A statement's name, the SQL that PostgreSQL receives, and the fields of its header comment."""

    name: str
    text: str
    header: dict[str, str]

    @cached_property
    def numbered(self) -> tuple[bytes, list[str]]:
        """The text with ``$1``-style parameters, and their names. psycopg would convert a long text on every call."""
        names = list(dict.fromkeys(_PARAMETER.findall(self.text)))
        text = self.text % {name: f"${number}" for number, name in enumerate(names, 1)}
        return (ON_PRIMARY + text).encode(), names

    @cached_property
    def positional(self) -> tuple[str, list[str]]:
        """The text with ``%s`` for each use of a parameter, and their names."""
        return _PARAMETER.sub("%s", self.text), _PARAMETER.findall(self.text)

    @property
    def moves(self) -> list[tuple[str, str]]:
        """The state transitions in the header, as pairs of names. The first is empty for a new job."""
        pairs = []
        for move in filter(None, (part.strip() for part in self.header["moves"].split(","))):
            origins, _, targets = move.partition("->")
            pairs += [
                (origin.strip(), target.strip()) for origin in origins.split("|") for target in targets.split("|")
            ]
        return pairs


def statement(name: str) -> Statement:
    """Return the statement with this name, or raise ``KeyError``."""
    return _STATEMENTS.get(name) or _STATEMENTS.setdefault(name, _read(name))


def statement_names() -> list[str]:
    """Return the names of all statements, sorted."""
    return sorted(_SOURCES)


def expand(text: str) -> str:
    """Return SQL with its placeholders replaced.

    Raises:
        ValueError: a placeholder is unknown or malformed, has the wrong number of arguments, or includes itself.
    """
    return _expand(text, ())


def _expand(text: str, including: tuple[str, ...]) -> str:
    while found := _PLACEHOLDER.search(text):
        name, before = found["name"], text[: found.start()]
        if name in including:
            raise ValueError(f"Fragment {name!r} includes itself.")
        if name in _FRAGMENTS:
            body = _expand(_without_comments(_FRAGMENTS[name]), (*including, name))
        elif name in _NUMBERS:
            body = _NUMBERS[name]
        else:
            raise ValueError(f"Unknown SQL fragment or state {name!r}{_location(including)}.")
        line = before.rpartition("\n")[2]
        body = body.replace("\n", "\n" + line.removesuffix(line.lstrip()))
        text = before + _substitute(name, body, _split_arguments(found["arguments"] or "")) + text[found.end() :]
    if "{{" in text:
        raise ValueError(f"Malformed placeholder {text[text.rindex('{{') :][:40]!r}{_location(including)}.")
    return text


def _location(including: tuple[str, ...]) -> str:
    return f" in fragment {including[-1]!r}" if including else ""


def _substitute(name: str, body: str, arguments: list[str]) -> str:
    expected = max(map(int, _ARGUMENT.findall(body)), default=0)
    if len(arguments) != expected:
        raise ValueError(f"{name!r} takes {expected} arguments, not {len(arguments)}.")
    return _ARGUMENT.sub(lambda found: arguments[int(found[1]) - 1], body)


def _split_arguments(text: str) -> list[str]:
    """Split at the commas outside parentheses, brackets and string literals."""
    arguments, depth = [""], 0
    for part in re.findall(r"'[^']*'|.", text, re.DOTALL):
        depth += (part in {"(", "["}) - (part in {")", "]"})
        if part == "," and depth == 0:
            arguments.append("")
        else:
            arguments[-1] += part
    return [argument.strip() for argument in arguments] if text.strip() else []


def _without_comments(source: str) -> str:
    return "\n".join(line for line in source.splitlines() if not line.lstrip().startswith("--")).strip().rstrip(";")


def _read(name: str) -> Statement:
    source = _SOURCES[name]
    try:
        return Statement(name, expand(_without_comments(source)), _read_header(source.splitlines()))
    except ValueError as error:
        raise ValueError(f"Statement {name!r}: {error}") from None


def _read_header(lines: list[str]) -> dict[str, str]:
    header = dict.fromkeys(_FIELDS, "")
    current = None
    for line in lines:
        if not line.startswith("--"):
            break
        if field := _FIELD.match(line):
            current = field["name"]
            header[current] = field["text"]
        elif current and (more := _CONTINUED.match(line)):
            header[current] += " " + more["text"]
    return header


def _read_files() -> tuple[dict[str, str], dict[str, str]]:
    """Return the source of each statement and of each fragment."""
    blocks: dict[str, dict[str, str]] = {"name": {}, "fragment": {}}
    for path in _FOLDER.rglob("*.sql"):
        _, *parts = _BLOCK.split(path.read_text(encoding="utf-8"))
        for kind, name, source in batched(parts, 3):
            if name in blocks[kind]:
                raise ValueError(f"{path.name}: {name!r} is already defined.")
            blocks[kind][name] = source
    return blocks["name"], blocks["fragment"]


# Read at import, so that a process keeps its own release's SQL when the files on disk are replaced.
_SOURCES, _FRAGMENTS = _read_files()
_STATEMENTS: dict[str, Statement] = {}
