"""What stays of an error's message when all values are taken out that differ between two calls of one fault."""

import re
from collections.abc import Callable
from functools import lru_cache
from urllib.parse import urlsplit

#: Only the start of a message is read, which bounds the cost of a huge one.
_READ_CHARACTERS = 4_000

#: The length of a normalized message. The start is enough to distinguish errors.
_KEPT_CHARACTERS = 300

_DAY = r"(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)[a-z]*,?\s+"
_MONTH = r"(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)[a-z]*\.?"
_CLOCK = r"\d{1,2}:\d{2}(?::\d{2}(?:[.,]\d+)?)?(?:\s?(?:Z|UTC|GMT|[+-]\d{2}:?\d{2}))?"

#: Messages that Python words differently from one version to the next.
_VERSIONS = (
    (r"\(expected (at least )?(\d+), got \d+\)", r"(expected \1\2)"),
    (r"cannot use .{1,200}? as a (?:dict key|set element) \((unhashable type: .{1,200}?)\)", r"\1"),
    (r"(?:max|min)\(\) arg is an empty sequence", "iterable argument is empty"),
    (r"(?:max|min)\(\) iterable argument is empty", "iterable argument is empty"),
    (
        r"(?:float |integer |complex )?(?:floor )?(?:division|modulo|divmod\(\))(?: or modulo)?(?: by zero|\(\))",
        "by zero",
    ),
    (r"\(most likely due to a circular import\) \(.*\)", "(most likely due to a circular import)"),
)


def _shape_url(found: re.Match[str]) -> str:
    """Reduce a URL to its scheme, its host and the path segments that look like words."""
    try:
        parts = urlsplit(found[0])
        host = parts.hostname or ""
    except ValueError:
        return "<url>"
    path = "/".join(part if part.isalpha() and len(part) <= 20 else "#" for part in parts.path.split("/") if part)
    return f"{parts.scheme}://{host}/{path}" if path else f"{parts.scheme}://{host}"


#: The order matters: a pattern whose matches can contain other values comes first.
_SHAPES: tuple[tuple[str, str | Callable[[re.Match[str]], str]], ...] = (
    *_VERSIONS,
    (r"[\s.;,(]*\bDid you (?:mean|forget)\b[^\n]*", ""),
    (r"""(?s)(?<!\w)[bruf]{0,2}(?:'(?:[^'\\]|\\.)*+'|"(?:[^"\\]|\\.)*+")(?!\w)""", "<text>"),
    (r"`[^`]*+`|“[^”]*+”|«[^»]*+»", "<text>"),
    (r"\b[a-zA-Z][a-zA-Z0-9+.-]{1,20}://[^\s<>)\]}]++", _shape_url),
    (r"[\w.+%-]{1,64}@[\w-]{1,63}(?:\.[\w-]{1,63})+", "<email>"),
    (r"(?<![\w/\\.>#])(?:[A-Za-z]:)?(?:[\\/][\w.@+~=-]{1,255})*[\\/](?=[\w.@+~=-])", "<path>/"),
    (r"\bdatetime\.(?:datetime|date|time|timedelta)\([^()]*(?:\([^()]*\)[^()]*)*\)", "<time>"),
    (rf"\d{{4}}-\d{{2}}-\d{{2}}(?:[T ]{_CLOCK})?", "<time>"),
    (rf"(?:{_DAY})?\d{{1,2}}[ -]{_MONTH}[ -]\d{{4}}(?:[ :]{_CLOCK})?", "<time>"),
    (rf"(?:{_DAY})?{_MONTH}\s+\d{{1,2}}(?:,?\s+{_CLOCK})?,?\s+\d{{4}}\b", "<time>"),
    (rf"\b{_CLOCK}(?![\w:])", "<time>"),
    (r"\b(?=\d*[a-fA-F-])[0-9a-fA-F]{8}-?(?:[0-9a-fA-F]{4}-?){3}[0-9a-fA-F]{12}\b", "#"),
    (
        r"(?<![\w:.])(?=[0-9a-fA-F:]*:[0-9a-fA-F:]*:)[0-9a-fA-F:]{2,39}(?:\.\d{1,3}){0,3}(?:%\w+)?(?![\w:])",
        "<ip>",
    ),
    (r"\b\d{1,3}(?:\.\d{1,3}){3}(?:/\d{1,2}|:\d{1,5})?\b", "<ip>"),
    (r"\btmp[a-z0-9_]{6,}", "#"),
    (r"\b0[xX][0-9a-fA-F]+\b", "#"),
    (r"(?<![\w)])[-+]?\d[\d_]*(?:,\d{3})*(?:\.\d+)?(?:[eE][-+]?\d+)?(?!\w)", "#"),
    (r"(?<![\w)])[-+]?(?:(?=[a-fA-F]*\d)[0-9a-fA-F]{6,}|[0-9a-fA-F]{32,})\b", "#"),
    (r"\b(?=[a-fA-F]*\d)[0-9a-fA-F]{6,}\b|\b[0-9a-fA-F]{32,}\b", "#"),
    (r"(?<![\w)])[-+]\d+|\d+", "#"),
    (r"(#|<text>|<time>)(?:,\s*\1)+", r"\1"),
)

_STEPS = tuple((re.compile(pattern), shape) for pattern, shape in _SHAPES)


def shape_message(message: str) -> str:
    """Return the first line of a message with its values replaced by placeholders, in bounded time.

    The placeholders are ``<text>``, ``<time>``, ``<email>``, ``<ip>``, ``<path>`` and ``#``.
    """
    return _shape(message[:_READ_CHARACTERS])


@lru_cache(maxsize=1024)
def _shape(text: str) -> str:
    """Normalize a message. Cached, because frequent errors often have identical messages."""
    for pattern, shape in _STEPS:
        text = pattern.sub(shape, text)
    first = next((line for line in text.splitlines() if line.strip()), "")
    return " ".join(first.split())[:_KEPT_CHARACTERS]
