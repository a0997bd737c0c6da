"""Remove the values of hidden arguments from text. The functions that format untrusted text call ``redact()``."""

import html
import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextvars import ContextVar
from typing import Any
from urllib.parse import quote, quote_plus

REDACTED = "[redacted]"

#: A shorter text matches almost any message, and the gaps would give it away.
MIN_SECRET_LENGTH = 3

#: ``redact()`` keeps only this many characters at each end of a text, which is more than any stored text has.
KEPT_PER_END = 100_000

#: It keeps less if there are so many secrets that it would search through more than this many characters in all.
_MAX_SEARCHED = 200_000_000
_MIN_KEPT_PER_END = 1_000

_NEVER_ESCAPED = re.compile(r"[\w @.:/+=-]*", re.ASCII)
_SECRET_OPTION = re.compile("pass|secret|token|key|jaas|credential|oauth|connection_string", re.IGNORECASE)


class Secrets:
    """The texts to redact. False if there are none. They are found on first use, because most jobs never need them."""

    __slots__ = ("_finders", "_forms", "_texts")

    def __init__(self, *finders: Callable[[], Iterable[str]]) -> None:
        self._finders = finders
        self._texts: frozenset[str] = frozenset()
        self._forms: set[str] | None = None

    def __bool__(self) -> bool:
        return bool(self.list_texts())

    def add(self, texts: Iterable[str]) -> None:
        found = set(filter(None, map(str.strip, texts)))
        self._texts |= found
        self._forms = None

    def add_later(self, finder: Callable[[], Iterable[str]]) -> None:
        self._finders += (finder,)

    def list_texts(self) -> frozenset[str]:
        if finders := self._finders:
            token = active_secrets.set(None)  # A finder can run code that logs.
            try:
                for finder in finders:
                    try:
                        self.add(finder())
                    except Exception:  # Assume the worst, so that no variables are reported.
                        self.add([REDACTED])
            finally:
                active_secrets.reset(token)
            self._finders = tuple(each for each in self._finders if each not in finders)
        return self._texts

    def redact_whole(self, text: str) -> str:
        return self._redact_part(text, 0, len(text)) if self else text

    def redact(self, text: str) -> str:
        """Redact a message. A huge one loses its middle, so that the work doesn't depend on its length."""
        if not (count := len(self.list_texts())):
            return text
        kept = max(min(KEPT_PER_END, _MAX_SEARCHED // (4 * count)), _MIN_KEPT_PER_END)
        # Without the margin, the result would be cut again each time that it is redacted.
        if len(text) <= 3 * kept:
            return self.redact_whole(text)
        first = self._redact_part(text, 0, kept)
        last = self._redact_part(text, len(text) - kept, len(text))
        return f"{first} … [{len(text):,} characters in all] … {last}"

    def _redact_part(self, text: str, position: int, stop: int) -> str:
        """Return ``text[position:stop]`` without the secrets, including those that it only has a part of."""
        if (forms := self._forms) is None:
            long = (each for each in self.list_texts() if len(each) >= MIN_SECRET_LENGTH)
            forms = self._forms = {REDACTED, *(form for each in long for form in _list_forms(each))}
        # Matches can overlap, so replacing them one by one would leave parts of a value.
        spans = sorted(span for form in forms for span in _find_spans(form, text, position, stop))
        pieces: list[str] = []
        for start, end in spans:
            if start >= position or not pieces:
                pieces += [text[position:start], REDACTED]
            position = max(position, end)
        return "".join(pieces) + text[position:stop]

    def redact_json(self, value: Any) -> Any:
        """Redact the strings in JSON, apart from its keys."""
        if isinstance(value, dict):
            return {key: self.redact_json(each) for key, each in value.items()}
        if isinstance(value, list):
            return list(map(self.redact_json, value))
        return self.redact_whole(value) if isinstance(value, str) else value


active_secrets: ContextVar[Secrets | None] = ContextVar("pgbroker_secrets", default=None)


def redact(text: str) -> str:
    """Remove the active secrets. Call this before you truncate or escape a text. A huge text may lose its middle."""
    secrets = active_secrets.get()
    return text if secrets is None else secrets.redact(text)


def find_secret_options(value: object, name: str = "") -> Iterator[str]:
    """Yield the values in a client library's options whose names suggest a credential."""
    if isinstance(value, Mapping):
        for key, each in value.items():
            yield from find_secret_options(each, str(key))
    elif isinstance(value, list | tuple):
        for each in value:
            yield from find_secret_options(each, name)
    elif isinstance(value, str | bytes) and _SECRET_OPTION.search(name):
        yield value if isinstance(value, str) else value.decode(errors="replace")


def _find_spans(form: str, text: str, first: int, stop: int) -> Iterator[tuple[int, int]]:
    """Yield spans that cover every occurrence of ``form`` that reaches into ``text[first:stop]``."""
    reach = len(form) - 1
    start = text.find(form, max(first - reach, 0), stop + reach)
    while start >= 0:
        yield start, (end := start + len(form))
        # A value such as 4242424242424242 can overlap itself.
        overlapping = text.rfind(form, start + 1, min(end, stop) + reach)
        start = overlapping if overlapping >= 0 else text.find(form, end, stop + reach)


def _list_forms(text: str) -> set[str]:
    data = text.encode(errors="backslashreplace")
    forms = {quote(data), quote(data, safe=""), quote_plus(data), html.escape(text), text.replace("'", "''")}
    # The traceback of an exception group indents each line.
    forms.update(line for line in map(str.strip, text.splitlines()) if len(line) >= MIN_SECRET_LENGTH)
    # Twice, as in the repr() of an exception whose message contains a repr().
    return forms.union(*map(_list_escapes, _list_escapes(text)))


def _list_escapes(text: str) -> set[str]:
    if _NEVER_ESCAPED.fullmatch(text):
        return {text}
    forms = {text, json.dumps(text)[1:-1], json.dumps(text, ensure_ascii=False)[1:-1]}
    for form in (repr(text)[1:-1], ascii(text)[1:-1], repr(text.encode(errors="backslashreplace"))[2:-1]):
        # Whether repr() escapes a quote depends on the surrounding text.
        forms |= {form, form.replace("'", r"\'")}
    return forms
