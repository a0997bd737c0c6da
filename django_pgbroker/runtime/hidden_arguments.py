"""The hidden arguments of a job: those that are encrypted or declared as sensitive, and credentials at any depth.

Everything that shows, searches, logs or reveals arguments starts here.
"""

import json
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from django_pgbroker.domain.credentials import Path, find_credentials, hide_credentials, is_redacted, keep_credentials
from django_pgbroker.domain.errors import InvalidPayload
from django_pgbroker.domain.payload import ENCRYPTED_KEY
from django_pgbroker.domain.redaction import REDACTED, Secrets, active_secrets
from django_pgbroker.domain.sensitive import StoredArguments, keep_secrets, list_sensitive, list_texts, redact_stored
from django_pgbroker.domain.typed.serialization import split_types
from django_pgbroker.lazy import lazy_function

_read_task = lazy_function("django_pgbroker.domain.celery_credentials.TaskCredentials")
_edit_task = lazy_function("django_pgbroker.domain.celery_edits.edit_task")
_read_outbox_task = lazy_function("django_pgbroker.domain.celery_outbox.read_task")
_write_outbox_task = lazy_function("django_pgbroker.domain.celery_outbox.write_task")
_list_parameters = lazy_function("django_pgbroker.runtime.celery_tasks.find_parameters")


def find_parameters(task: str) -> tuple[str, ...]:
    """Return the names of a Celery task's positional parameters, unless a task module can't be imported."""
    with suppress(Exception):
        return tuple(_list_parameters(task))
    return ()


def _is_task(stored: Any) -> bool:
    """Decide by the stored form, because an audit entry has no job type, and this process may not know the task."""
    return isinstance(stored, Mapping) and "task_id" in stored and ("body" in stored or "envelope" in stored)


def find_task(stored: Any) -> Any:
    """Return the Celery task that a job runs or delivers, in its stored form, or ``None``."""
    if isinstance(stored, Mapping) and "message_id" in stored:
        return _read_outbox_task(stored.get("payload"))
    return stored if _is_task(stored) else None


def hide_arguments(stored: Any, declared: Collection[str] = ()) -> Any:
    """Return stored arguments with ``REDACTED`` for each hidden value. Accepts any JSON."""
    stored = redact_stored(stored, declared)
    if (task := find_task(stored)) and (shown := _read_task(task, find_parameters).hide()) is not task:
        stored = shown if task is stored else {**stored, "payload": _write_outbox_task(stored["payload"], shown)}
    return hide_credentials(stored)


def find_hidden(stored: Any, declared: Collection[str] = ()) -> Iterator[tuple[Path, Any]]:
    """Yield the path and value of each hidden argument that is not encrypted."""
    values = split_types(stored)[0]
    if isinstance(values, Mapping):
        yield from (((name,), values[name]) for name in sorted(declared) if name in values)
        values = {name: value for name, value in values.items() if name not in declared}
    yield from find_credentials(values)
    if task := find_task(values):
        yield from _read_task(task, find_parameters).find()


def keep_hidden(given: Mapping[str, Any], former: Any, declared: Collection[str]) -> Mapping[str, Any]:
    """Undo ``hide_arguments()`` in edited arguments. An argument that is unchanged or ``REDACTED`` keeps its value."""
    if not isinstance(former, dict):
        return given
    old, shown = (StoredArguments.split(each).values for each in (former, hide_arguments(former, declared)))
    kept = {
        name
        for name, value in given.items()
        # Not ==, which takes 1 for True.
        if name in old and shown[name] != old[name] and (is_redacted(value) or repr(value) == repr(shown[name]))
    }
    if _is_task(former):
        # The envelope has the reprs and the task's name, so another one could show the body.
        is_same_envelope = given.get("envelope") in (shown.get("envelope"), REDACTED)
        if not is_same_envelope and ("body" in kept or _has_placeholder(given.get("body"), old.get("body"))):
            raise InvalidPayload("arguments.envelope", "To change the envelope, also enter the body's hidden values.")
        if "body" not in kept and not list_sensitive(former, declared):
            edited = _edit_task(given, old, shown, find_parameters)
            given, kept = {**given, **edited}, kept - edited.keys()
    names = {*list_sensitive(former, declared), *kept}
    given = keep_secrets({**given, **dict.fromkeys(kept, REDACTED)}, former, names)
    return dict(keep_credentials(dict(given), old))


def could_reveal(given: Mapping[str, Any], former: Any, declared: Collection[str]) -> bool:
    """Return whether the outcome of an edit could confirm a guess at a hidden value of a Celery task.

    A caller's repr hides the values that it doesn't contain, and an edit writes the entered values into it. The result
    of this function only depends on whether ``given`` differs from what the user can see.
    """
    if not _is_task(former) or not _read_task(former, find_parameters).has_own_reprs():
        return False
    shown = hide_arguments(former, declared)
    return shown != former and any(given.get(name) not in (shown.get(name), REDACTED) for name in ("body", "envelope"))


def _has_placeholder(body: object, former: object) -> bool:
    return f'"{REDACTED}"' in str(body) and body != former


def list_hidden_texts(stored: Any, declared: Collection[str] = ()) -> Iterator[str]:
    """Yield the texts to remove from a job's errors and logs. ``stored`` can also be the handler's arguments."""
    if declared or (isinstance(stored, Mapping) and ENCRYPTED_KEY in stored):
        yield REDACTED  # The job counts as having secrets before they are decrypted.
    for _, value in find_hidden(stored, declared):
        yield from list_texts(value)


def _list_texts_in(text: str | None, declared: Collection[str]) -> Iterator[str]:
    return list_hidden_texts(json.loads(text or "{}"), declared)


def find_secrets(text: str | None, declared: Collection[str] = ()) -> Secrets:
    """Return the secrets in a job's JSON text, and those of the job that runs it inline. It is only read on demand."""
    secrets = Secrets(partial(_list_texts_in, text, declared))
    if (outer := active_secrets.get()) is not None:
        secrets.add_later(outer.list_texts)
    return secrets


def find_secrets_in(stored: Any, declared: Collection[str] = ()) -> Secrets:
    """Like ``find_secrets()``, for parsed JSON."""
    secrets = find_secrets(None)
    secrets.add_later(partial(list_hidden_texts, stored, declared))
    return secrets


def watch_text(text: str | None, declared: Collection[str]) -> None:
    """Add the secrets in a job's JSON text to the active ones, if there are any."""
    if (secrets := active_secrets.get()) is not None:
        secrets.add_later(partial(_list_texts_in, text, declared))


def watch_arguments(arguments: Mapping[str, Any]) -> None:
    """Add the credentials in a handler's arguments, whose types and upcasters can give them another text or name."""
    if (secrets := active_secrets.get()) is not None:
        secrets.add_later(partial(list_hidden_texts, dict(arguments)))
