"""Read and match job arguments for export and erasure, also in messages, encrypted values and payload files."""

import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache, lru_cache
from itertools import compress
from typing import Any

from django.db import Error

from django_pgbroker.domain.action_report import MAX_NAMED
from django_pgbroker.domain.celery_arguments import UNNAMED, Call
from django_pgbroker.domain.errors import InvalidPayload, PgbrokerError
from django_pgbroker.domain.payload import ENCRYPTED_KEY, FILE_KEY
from django_pgbroker.domain.personal_data.audit import as_dict
from django_pgbroker.domain.personal_data.messages import (
    BEAT_KEY,
    MESSAGE_KEYS,
    find_calls,
    find_payload,
    may_be_message,
)
from django_pgbroker.models import Tenant
from django_pgbroker.operations.personal_data.request import Request
from django_pgbroker.runtime.celery_tasks import find_beat_call, find_parameters
from django_pgbroker.runtime.encryption import decrypt_arguments, redact_arguments
from django_pgbroker.runtime.payloads import read_payload

_UNNAMED = (
    "A Celery task has the value as a positional argument whose name is unknown. If it is this person's, select it "
    "with --match args=VALUE, or by its task_id or message_id."
)
_UNREADABLE = "If it is this person's, select it by its task_id or message_id."


class Problems:
    """The objects that an export or erasure could not handle. All are counted and the first ones are described."""

    def __init__(self) -> None:
        self.count = 0
        self.described: dict[str, str] = {}

    def add(self, name: str, reason: str) -> None:
        if name not in self.described:
            self.count += 1
            if len(self.described) < MAX_NAMED:
                self.described[name] = reason

    def include(self, other: "Problems", prefix: str = "") -> None:
        self.count += other.count
        self.described |= {prefix + name: reason for name, reason in other.described.items()}

    @contextmanager
    def catching(self, name: str) -> Iterator[None]:
        """Record an error from an encryption key or from the storage, which can raise any exception."""
        try:
            yield
        except Error:
            raise
        except Exception as error:
            reason = (
                str(error) if isinstance(error, PgbrokerError) else f"PAYLOAD_STORAGE raised {type(error).__name__}."
            )
            self.add(name, reason)

    def as_json(self) -> dict[str, Any]:
        described = [{"object": name, "why": reason} for name, reason in self.described.items()]
        return {"problem_count": self.count, "problems": described}


class ArgumentReader:
    """Reads and matches stored arguments. ``name`` identifies the row in the list of problems."""

    def __init__(self, request: Request) -> None:
        self.problems = Problems()
        #: The names of the matching messages that also have a call for another person.
        self.shared: set[str] = set()
        self._match = request.match
        tenants = Tenant.objects.using(request.gateway.alias)
        self._tenant_name = lru_cache(4096)(lambda tenant_id: tenants.get(pk=tenant_id).name)
        self._parameters = cache(_find_parameters)
        self._beat_call = cache(find_beat_call)

    def is_match(self, name: str, stored: Any, tenant_id: int) -> bool:
        """Return whether the arguments match. Only read a file or decrypt if that could reveal a match."""
        if self._match is None or self._match.is_in(stored):
            return True
        encrypted = as_dict(as_dict(stored).get(ENCRYPTED_KEY))
        is_message = may_be_message({*as_dict(stored), *encrypted})
        with self.problems.catching(name):
            if FILE_KEY in as_dict(stored) and (is_message or self._match.names.isdisjoint(stored)):
                stored = _load(stored)
            if (is_message and encrypted) or not self._match.names.isdisjoint(encrypted):
                stored = decrypt_arguments(stored, self._tenant_name(tenant_id))
        return self.has_value(stored, name)

    def has_value(self, arguments: Any, name: str | None = None) -> bool:
        """Match complete arguments, and the message that they carry. With ``name``, an unclear result is a problem."""
        match, problem = self._match, None
        if match is None or self._is_selected_whole(arguments):
            return True
        try:
            for named in map(self._name_arguments, self._find_calls(arguments)):
                if match.is_in(named):
                    if name and self.has_other_person(arguments):
                        self.shared.add(name)
                    return True
                if match.may_be_in(named.get(UNNAMED, [])):
                    problem = _UNNAMED
        except InvalidPayload as error:
            problem = f"{error.hint} {_UNREADABLE}"
        if name and problem:
            self.problems.add(name, problem)
        return False

    def has_other_person(self, arguments: Any) -> bool:
        """Return whether a call in a message has the key with another value. A message's ID selects all of it."""
        match = self._match
        if match is None or not match.names.isdisjoint(MESSAGE_KEYS):
            return False
        return any(match.has_other_value(call["arguments"]) for call in self._describe_calls(arguments))

    def _is_selected_whole(self, arguments: Any) -> bool:
        return self._match is None or self._match.is_in(arguments) or self._match.is_in(find_payload(arguments))

    def _describe_calls(self, arguments: Any) -> list[dict[str, Any]]:
        """Return the readable calls in a Celery message, without those that only connect others."""
        calls = []
        with suppress(InvalidPayload):
            for call in find_calls(arguments):
                if not call.task.startswith("celery."):
                    calls.append({"task": call.task, "arguments": self._name_arguments(call)})
        return calls

    def _find_calls(self, arguments: Any) -> Iterator[Call]:
        if as_dict(arguments).keys() == {BEAT_KEY} and (call := self._beat_call(str(arguments[BEAT_KEY]))):
            yield call
        yield from find_calls(arguments, with_reprs=True)

    def _name_arguments(self, call: Call) -> dict[str, Any]:
        return call.name_arguments(self._parameters(call.task) if call.args else ())

    def read(self, name: str, stored: Any, tenant_id: int, job_type: str | None, *, reveal: bool) -> dict[str, Any]:
        """Return the ``arguments``, as far as they are readable, and the matching ``calls`` of a Celery message.

        If the message also has other calls, only its ID is left of the arguments.
        """
        plain = stored
        with self.problems.catching(name):
            plain = stored = _load(stored)
            encrypted = as_dict(as_dict(stored).get(ENCRYPTED_KEY))
            if reveal or (encrypted and may_be_message({*stored, *encrypted}) and not self._is_selected_whole(stored)):
                plain = decrypt_arguments(stored, self._tenant_name(tenant_id))
        shown = plain if reveal and ENCRYPTED_KEY not in as_dict(plain) else redact_arguments(stored, job_type)
        calls = self._describe_calls(shown)
        if self._match and not self._is_selected_whole(plain):
            # The value may be a hidden argument, so the calls are matched before redaction.
            matches = [self._match.is_in(call["arguments"]) for call in self._describe_calls(plain)]
            if not all(matches):
                calls = list(compress(calls, matches)) if len(calls) == len(matches) else []
                shown = {key: shown[key] for key in MESSAGE_KEYS if key in shown}
        return {"arguments": shown} | ({"calls": calls} if calls else {})


def _find_parameters(task: str) -> tuple[str, ...]:
    """A task module can raise anything on import. The arguments are then unnamed, which is reported if it matters."""
    try:
        return find_parameters(task, only_certain=True)
    except Exception:
        return ()


def _load(stored: Any) -> Any:
    return json.loads(read_payload(json.dumps(stored))) if FILE_KEY in as_dict(stored) else stored
