"""Apply an edit to a stored Celery task: put its hidden values back, and write reprs that fit the new arguments."""

import json
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from operator import ne
from typing import Any

from django_pgbroker.domain.celery_arguments import EMPTY_REPRS, OWN_REPRS, REPRS_OK, decode_body, load_json
from django_pgbroker.domain.celery_calls import write_default_repr
from django_pgbroker.domain.celery_credentials import FindParameters, TaskCredentials, replace_headers
from django_pgbroker.domain.celery_reprs import REPR_LENGTH, find_own_reprs, is_default_repr, write_mark
from django_pgbroker.domain.credentials import Path, is_redacted, write_path
from django_pgbroker.domain.errors import InvalidPayload
from django_pgbroker.domain.redaction import REDACTED

_MISSING = object()
_UNREADABLE = (InvalidPayload, LookupError, TypeError, ValueError, AttributeError, RecursionError)


def edit_task(
    given: Mapping[str, Any], former: Mapping[str, Any], shown: Mapping[str, Any], find_parameters: FindParameters
) -> dict[str, str]:
    """Return the ``body`` and ``envelope`` to store, or nothing if they are unchanged or weren't plain JSON.

    Args:
        given: The edited form of ``shown``.
        former: The stored arguments.
        shown: The stored arguments without their hidden values.
    """
    is_same_envelope = given.get("envelope") in (shown.get("envelope"), REDACTED)
    try:
        old_envelope = json.loads(former["envelope"])
        old_body = decode_body(old_envelope, former["body"])
        bodies = [json.loads(each["body"]) for each in (shown, former)]
        old_reprs = [EMPTY_REPRS | json.loads(each["envelope"])["headers"] for each in (former, shown)]
    except _UNREADABLE:
        return {}
    with _refusing("envelope", "a JSON object with headers"):
        envelope = old_envelope if is_same_envelope else json.loads(given["envelope"])
        headers = dict(envelope["headers"])
    with _refusing("body", "JSON of the form [args, kwargs, options]"):
        bodies.insert(0, json.loads(given["body"]))
        decode_body(envelope, given["body"])
    if is_same_envelope and given["body"] == former["body"]:
        return {}
    kept: list[Path] = []
    body, public = _merge(bodies[0], bodies[1], bodies[2], (), kept)
    own = set(find_own_reprs(old_envelope, old_body.args, old_body.kwargs))
    for name, values, new, old in zip(EMPTY_REPRS, load_json(json.dumps(public)), body, bodies[2], strict=False):
        if (text := (EMPTY_REPRS | headers)[name]) not in (each[name] for each in old_reprs):
            own = own - {name} if is_default_repr(text, values) else own | {name}  # The edit has its own repr.
        elif new != old:
            headers[name] = _write_repr(values, is_own=name in own)
    text = given["body"] if shown["body"] == former["body"] else json.dumps(body)
    envelope = {
        key: each for key, each in replace_headers(envelope, headers).items() if key not in (OWN_REPRS, REPRS_OK)
    }
    edited = {"body": text, "envelope": json.dumps(envelope | write_mark(own, text), separators=(",", ":"))}
    _check_hidden(json.loads(TaskCredentials(edited, find_parameters).hide()["body"]), kept)
    return edited


@contextmanager
def _refusing(name: str, expected: str) -> Iterator[None]:
    """Stored as it is, a typo would replace the hidden values with their placeholders."""
    try:
        yield
    except _UNREADABLE as error:
        place = f" Look at character {error.pos + 1}." if isinstance(error, json.JSONDecodeError) else ""
        raise InvalidPayload(f"arguments.{name}", f"This must be {expected}.{place}") from None


def _merge(given: Any, shown: Any, former: Any, path: Path, kept: list[Path]) -> tuple[Any, Any]:
    """Return a value to store, and its form for a repr. A new value in the place of a hidden one is hidden too."""
    if shown is not _MISSING and json.dumps(given) == json.dumps(shown):
        kept += (hidden := list(_find_placeholders(shown, former, path)))
        return former, shown if hidden else former
    if is_redacted(given):
        raise InvalidPayload(_locate(path), "There is no stored value to keep. Enter the value.")
    if not isinstance(given, dict | list):
        return given, REDACTED if is_redacted(shown) else given
    places = _match_members(given, shown, is_positional=path in ((), (0,))) if type(shown) is type(former) else {}
    merged = {
        key: _merge(each, shown[places[key]], former[places[key]], (*path, key), kept)
        if key in places
        else _merge(each, _MISSING, _MISSING, (*path, key), kept)
        for key, each in _list_members(given).items()
    }
    stored, public = (
        {key: pair[i] for key, pair in merged.items()} if isinstance(given, dict) else [x[i] for x in merged.values()]
        for i in (0, 1)
    )
    return stored, REDACTED if is_redacted(shown) else public


def _match_members(given: Any, shown: Any, *, is_positional: bool) -> dict[Any, Any]:
    """Return the former key of each member. An item of a list may have moved, unless it is an argument."""
    if type(given) is not type(shown):
        return {}
    if isinstance(given, dict) or is_positional or (len(given) == len(shown) and sum(map(ne, given, shown)) <= 1):
        return {key: key for key in _list_members(given).keys() & _list_members(shown).keys()}
    texts = [json.dumps(each) for each in shown]
    counts = Counter(texts)
    places = {text: i for i, text in enumerate(texts) if counts[text] == 1}
    return {i: places[text] for i, text in enumerate(map(json.dumps, given)) if text in places}


def _find_placeholders(shown: Any, former: Any, path: Path) -> Iterator[Path]:
    if is_redacted(shown) and not is_redacted(former):
        yield path
    members = _list_members(former)
    for key, each in _list_members(shown).items():
        yield from _find_placeholders(each, members.get(key), (*path, key))


def _check_hidden(shown: Any, kept: list[Path]) -> None:
    """An edit of another value, such as the options of a later step, could reveal a value that it has kept."""
    for path in kept:
        value = shown
        for key in path:
            value = value if is_redacted(value) else value[key]
        if not is_redacted(value):
            raise InvalidPayload(_locate(path), "This edit would show a hidden value. Enter the value.")


def _write_repr(values: Any, *, is_own: bool) -> str:
    """A caller's repr would hide what it cuts."""
    if is_own:
        return repr(tuple(values) if isinstance(values, list) else values)
    text = write_default_repr(values)
    return text if len(text) <= REPR_LENGTH else f"{text[:REPR_LENGTH]}..."


def _list_members(value: object) -> dict[Any, Any]:
    return value if isinstance(value, dict) else dict(enumerate(value)) if isinstance(value, list) else {}


def _locate(path: Path) -> str:
    return write_path(("arguments", "body", *path))
