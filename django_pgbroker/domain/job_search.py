"""Parse a job search, from the admin's search box or ``pgbroker_jobs list --search``."""

import json
import re
from contextlib import suppress
from typing import NamedTuple
from uuid import UUID

from django_pgbroker.domain.credentials import is_credential_name
from django_pgbroker.domain.validation import remove_result_key

_TERM = re.compile(
    r"""
    (?:
        (?P<field> (?i: id|tag|type|error|correlation ) ) : \s*
        | (?P<key> [^\s="':]+ ) \s* = (?!=) (?: \s+ (?! [^\s=]+ = ) )?
    )?
    (?: (?P<quote> ["'] ) (?P<quoted> (?: \\. | [^\\] )*? ) (?P=quote) (?!\S) | (?P<bare> \S+ ) )
    """,
    re.VERBOSE,
)
MAX_TERMS = 12
MAX_SEARCH_LENGTH = 1_000
#: Without an ID or a tag, a search covers the jobs that finished in this many days, unless the user sets a period.
SEARCH_DAYS = 7

NUMBER = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?")
CONSTANTS = {"true": "true", "false": "false", "null": "null", "none": "null"}


class Term(NamedTuple):
    """One word or quoted phrase, such as ``timeout``, ``tag:urgent`` or ``order_id=42``."""

    source: str
    value: str
    #: The prefix, or ``argument`` for ``key=value``. Empty if the term can match any field.
    field: str = ""
    key: str = ""

    @property
    def job_id(self) -> int | None:
        match = re.fullmatch(r"(?i:id:\s*)?#?([0-9]{1,18})", remove_result_key(self.source))
        return int(match[1]) if match else None

    @property
    def tag(self) -> str | None:
        """The tag that this term could be."""
        return {"": self.value, "tag": self.value, "argument": self.source}.get(self.field)

    @property
    def json_path(self) -> str:
        """A SQL/JSON path predicate for arguments that have this value under the key, or else contain it anywhere."""
        if not self.key:
            return f"exists($.** ? ({self._test}))"
        return " || ".join(f"exists({_write_path(path)} ? ({self._test}))" for path in argument_paths(self.key))

    @property
    def value_path(self) -> str:
        """The predicate for a single value, whatever its key."""
        return f"exists($ ? ({self._test}))"

    @property
    def _test(self) -> str:
        tests = _value_tests(self.value if self.job_id is None else self.value.removeprefix("#"))
        if not self.key and self.value:
            tests.append(f'@ like_regex {_quote(self.value)} flag "iq"')
        return " || ".join(tests)


def parse_search(text: str) -> list[Term]:
    """Split a search into terms. Any text is valid."""
    terms = []
    # Phone keyboards insert curly quotes. Leave them in a tag, which other pages link to as it is.
    for match in _TERM.finditer(text if text.startswith("tag:") else re.sub("[“”]", '"', text)):
        value = match["bare"] or re.sub(r"""\\(["'\\])""", r"\1", match["quoted"])
        field = "argument" if match["key"] else (match["field"] or "").lower()
        terms.append(Term(match[0], value, field, match["key"] or ""))
    return list(dict.fromkeys(terms))


def argument_paths(key: str) -> list[tuple[str, ...]]:
    """Return the places in stored arguments that a key such as ``customer.id`` can mean."""
    first, *rest = key.split(".")
    # backend/arguments.py stores some arguments of Django tasks under these keys.
    alias = {"args": "*args", "ctx": "(ctx)"}.get(first, f"**{first}")
    return list(dict.fromkeys([(first, *rest), (alias, *rest), (key,)]))


def _write_path(path: tuple[str, ...]) -> str:
    """Under a credential's name, only the values that aren't hidden can match."""
    is_public = ' ? (@.type() == "boolean" || @.type() == "null")'
    return "$" + "".join(f".{_quote(key)}{is_public if is_credential_name(key) else ''}" for key in path)


def _value_tests(value: str) -> list[str]:
    tests = [f"@ == {_quote(value)}"]
    if NUMBER.fullmatch(value):
        # A Decimal is stored as a string and keeps its trailing zeros.
        whole, _, fraction = value.partition(".")
        tests += [f"@ == {value}", f'@ like_regex "^{whole}[.]{fraction.rstrip("0")}0*$"']
    if constant := CONSTANTS.get(value.lower()):
        tests.append(f"@ == {constant}")
    with suppress(ValueError):
        tests.append(f'@ == "{UUID(value)}"')
    return tests


def _quote(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)
