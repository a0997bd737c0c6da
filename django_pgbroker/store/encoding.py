"""Adapt the text that a job reports to a database whose encoding is not UTF8."""

import codecs
from collections.abc import Sequence
from functools import cache
from typing import Any

import psycopg

from django_pgbroker.domain.records import AttemptResult

_CODECS = {"KOI8R": "koi8-r", "KOI8U": "koi8-u"}


def storable_text(connection: psycopg.Connection[Any], text: str) -> str:
    """Escape the characters that the database cannot store, as Python does. Only use this for display text."""
    codec = _codec_of(connection)
    return text if codec is None else _escape(text, codec)


def storable_results(connection: psycopg.Connection[Any], results: Sequence[AttemptResult]) -> Sequence[AttemptResult]:
    """Escape errors and reasons. A return value that can't be stored is dropped instead, with a reason."""
    codec = _codec_of(connection)
    return results if codec is None else [_adapt(result, codec) for result in results]


def _adapt(result: AttemptResult, codec: str) -> AttemptResult:
    if result.result and _escape(result.result, codec) != result.result:
        reason = "result not stored: it contains characters that the database's encoding does not support"
        result = result._replace(result=None, reason=reason)
    if error := result.error:
        texts: dict[str, Any] = {
            name: _escape(text, codec) for name, text in error._asdict().items() if isinstance(text, str)
        }
        result = result._replace(error=error._replace(**texts))
    return result._replace(reason=result.reason and _escape(result.reason, codec))


def _escape(text: str, codec: str) -> str:
    return text.translate(_find_extra_escapes(codec)).encode(codec, "backslashreplace").decode(codec)


@cache
def _find_extra_escapes(codec: str) -> dict[int, str]:
    """Return escapes for the characters that Python's codec has, but PostgreSQL's encoding lacks."""
    known = (each for each in map(chr, range(0x10000)) if each.encode(codec, "ignore"))
    lacking: set[str] = set()
    if codec == "euc_jp":
        lacking = {*"\xa2\xa3\xac\u2016\u2212\u301c"}
    elif codec == "euc_kr":  # Python composes the missing syllables with U+3164, and can't decode that alone.
        lacking = {each for each in known if each.encode(codec).startswith("\u3164".encode(codec))}
    elif codec == "euc_jis_2004":  # Python adds the characters of JIS X 0212, which Shift JIS doesn't have.
        lacking = {each for each in known if not each.encode("shift_jis_2004", "ignore")}
        lacking = lacking - {*"\uff3c\uff5e"} | {*"\u2015\u2985\u2986\uffe3\uffe5"}
    return {ord(each): each.encode("ascii", "backslashreplace").decode() for each in lacking}


def _codec_of(connection: psycopg.Connection[Any]) -> str | None:
    return _find_codec(connection.info.parameter_status("server_encoding") or "UTF8")


@cache
def _find_codec(encoding: str) -> str | None:
    """Return Python's name for a server encoding, or ``None`` if it stores any text. SQL_ASCII stores raw bytes."""
    if encoding in ("UTF8", "SQL_ASCII"):
        return None
    try:
        return codecs.lookup(_CODECS.get(encoding, encoding.replace("WIN", "cp"))).name
    except LookupError:
        return "ascii"
