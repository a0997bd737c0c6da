"""Find and hide the credentials in a stored Celery task: in its call, its later steps and its headers.

A value that the caller hides with ``argsrepr`` or ``kwargsrepr`` counts as a credential.
"""

import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date, time
from decimal import Decimal
from functools import reduce
from operator import getitem
from typing import Any
from uuid import UUID

from django_pgbroker.domain.celery_arguments import (
    EMPTY_REPRS,
    UNNAMED,
    Body,
    Call,
    decode_body,
    list_calls,
    load_json,
    read_reprs,
)
from django_pgbroker.domain.celery_calls import write_default_repr
from django_pgbroker.domain.celery_reprs import REPR_LENGTH, find_masked, find_own_reprs
from django_pgbroker.domain.credentials import (
    Path,
    find_credentials,
    hide_credentials,
    hide_in_repr,
    is_credential,
    is_credential_name,
)
from django_pgbroker.domain.errors import InvalidPayload
from django_pgbroker.domain.redaction import REDACTED, Secrets
from django_pgbroker.domain.sensitive import list_texts

#: Returns the names of a task's positional parameters.
type FindParameters = Callable[[str], Sequence[str]]

#: What Celery can put before a step's own arguments: nothing, a result, or a request, an exception and a traceback.
_OFFSETS = (0, 1, 3)

#: The start of a signature in a repr.
_SIGNATURE = re.compile(r"\{'task': '([^']*)'")


def find_in_call(call: Call, find_parameters: FindParameters) -> Iterator[tuple[Path, Any]]:
    found: dict[Path, Any] = {(name,): call.args[i] for i, name in _find_positions(call, find_parameters).items()}
    found.update(find_credentials({UNNAMED: call.args} | dict(call.kwargs)))
    for (key, *rest), value in find_masked(call):
        if isinstance(key, int):
            names = () if call.offset is None else find_parameters(call.task)[call.offset + key :]
            found[(names[0], *rest) if names else (UNNAMED, key, *rest)] = value
        else:
            found[key, *rest] = value
    yield from found.items()


def _find_positions(call: Call, find_parameters: FindParameters) -> dict[int, str]:
    """Return the name of each positional argument that is a credential, or can be one."""
    names = find_parameters(call.task) if call.args else ()
    return {
        position: name
        for offset in (_OFFSETS if call.offset is None else (call.offset,))
        for position, (name, value) in enumerate(zip(names[offset:], call.args, strict=False))
        if is_credential(name, value)
    }


class TaskCredentials:
    """The credentials of one message. Any part of it can be missing or malformed."""

    def __init__(self, stored: Mapping[str, Any], find_parameters: FindParameters) -> None:
        self._stored, self._find_parameters = stored, find_parameters
        self._envelope: dict[str, Any] = {}
        with suppress(TypeError, ValueError, RecursionError):
            self._envelope = dict(load_json(stored.get("envelope", "")))
        self._headers = headers if isinstance(headers := self._envelope.get("headers"), dict) else {}
        self._task = str(self._headers.get("task"))

    def _decode(self) -> Body | None:
        with suppress(InvalidPayload):
            return decode_body(self._envelope, self._stored.get("body"))
        return None

    def _find_own_reprs(self, body: Body) -> dict[str, Any]:
        return find_own_reprs(self._envelope, body.args, body.kwargs)

    def has_own_reprs(self) -> bool:
        """Return whether the call or a later step has a repr of its caller's. An undecoded body may have one."""
        if (body := self._decode()) is None:
            return True
        calls = list_calls(self._task, body, self._find_own_reprs(body))
        return any(call.argsrepr is not None or call.kwargsrepr is not None for call in calls)

    def find(self) -> Iterator[tuple[Path, Any]]:
        """The path of a later step's credential starts with the name of its task."""
        body = self._decode()
        own, *later = list_calls(self._task, body, self._find_own_reprs(body)) if body else [read_reprs(self._headers)]
        yield from find_in_call(own, self._find_parameters)
        for call in later:
            yield from (((call.task, *path), value) for path, value in find_in_call(call, self._find_parameters))
        yield from find_credentials({"headers": self._headers})

    def hide(self) -> Mapping[str, Any]:
        """Return the stored form for display. A body with credentials is only kept if it is plain JSON."""
        body, headers = self._decode(), hide_credentials(self._headers)
        secrets = Secrets()
        secrets.add(text for _, value in self.find() for text in list_texts(value))
        changed: dict[str, Any] = {}
        if body is None:
            headers = headers | hide_reprs(self._task, headers, self._find_parameters)
            is_encoded = self._envelope.get("is_base64")  # A pickle can have credentials that its reprs don't show.
            if (is_encoded or headers != self._headers) and "body" in self._stored:
                changed["body"] = REDACTED
        elif (hidden := self._hide_body(secrets)) != list(body):
            changed["body"] = REDACTED if self._envelope.get("is_base64") else write_json(hidden)
            own = self._find_own_reprs(body)
            for name, old, new in zip(EMPTY_REPRS, body, hidden, strict=False):
                if isinstance(text := headers.get(name), str) and old != new:
                    headers = headers | {name: _hide_text(text, secrets) if name in own else write_default_repr(new)}
        if headers != self._headers:
            changed["envelope"] = write_json(replace_headers(self._envelope, headers))
        return {**self._stored, **changed} if changed else self._stored

    def _hide_body(self, secrets: Secrets) -> list[Any]:
        body = self._decode()
        assert body is not None
        calls = list(list_calls(self._task, body, self._find_own_reprs(body)))
        for call in calls:
            for path, _ in list(find_masked(call)):
                values: Any = call.args if isinstance(path[0], int) else call.kwargs
                reduce(getitem, path[:-1], values)[path[-1]] = REDACTED
        for call in calls:
            for position in _find_positions(call, self._find_parameters):
                call.args[position] = REDACTED  # type: ignore[index]
            if call.task == "celery.map" and isinstance(items := call.kwargs.get("it"), list):
                # The call of each item has a list of its own.
                items[:] = [REDACTED if secrets.redact_whole(str(each)) != str(each) else each for each in items]
        return list(hide_credentials(list(body)))


def replace_headers(envelope: Mapping[str, Any], headers: Mapping[str, Any]) -> dict[str, Any]:
    """Also replace the copies of the caller's reprs, which Celery puts among the properties."""
    replaced = {**envelope, "headers": headers}
    if isinstance(properties := envelope.get("properties"), dict):
        copied = (name for name in EMPTY_REPRS if properties.get(name) is not None)
        replaced["properties"] = properties | {name: headers.get(name, EMPTY_REPRS[name]) for name in copied}
    return replaced


def hide_reprs(task: str, headers: Mapping[str, Any], find_parameters: FindParameters) -> dict[str, str]:
    """Return ``argsrepr`` and ``kwargsrepr`` without credentials, when the values are not at hand."""
    reprs = {
        name: _cut_signatures(hide_in_repr(text), find_parameters)
        for name in EMPTY_REPRS
        if isinstance(text := headers.get(name), str)
    }
    if reprs.get("argsrepr", "()") not in ("()", "[]") and any(map(is_credential_name, find_parameters(task))):
        call = read_reprs({"task": task, "argsrepr": reprs["argsrepr"]})
        if not call.args:
            reprs["argsrepr"] = f"('{REDACTED}', ...)"
        elif positions := _find_positions(call, find_parameters):
            args = [REDACTED if i in positions else each for i, each in enumerate(hide_credentials(call.args))]
            reprs["argsrepr"] = write_default_repr(args).replace(repr(...), "...")
    return reprs


def _cut_signatures(text: str, find_parameters: FindParameters) -> str:
    """End a repr at the first signature that can have a credential by position or a repr, as in ``map()``."""
    can_have_repr = "argsrepr': " in text or len(text) >= REPR_LENGTH
    for found in _SIGNATURE.finditer(text):
        if can_have_repr or any(map(is_credential_name, find_parameters(found[1]))):
            return f"{text[: found.end()]}, ...{'}' if text.startswith('{') else ')'}"
    return text


def _hide_text(text: str, secrets: Secrets) -> str:
    """A caller's own repr stays as it is, unless it has a credential. Its end may have been cut."""
    return secrets.redact(hide_in_repr(text) if text.rstrip("'])}").endswith("...") else text)


def write_json(value: object) -> str:
    return json.dumps(value, default=_mark, skipkeys=True)


def _mark(value: object) -> object:
    """Write a value as kombu's JSON serializer does."""
    match value:
        case date() | time() | Decimal():
            return {"__type__": type(value).__name__.lower(), "__value__": str(value)}
        case UUID():
            return {"__type__": "uuid", "__value__": {"hex": value.hex}}
        case bytes():
            return {"__type__": "bytes", "__value__": value.decode(errors="replace")}
    return str(value)
