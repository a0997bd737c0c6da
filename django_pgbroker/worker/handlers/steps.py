"""Save a job's finished steps, the failures that it has handled and its cursor across attempts."""

import json
import sys
from asyncio import CancelledError
from collections.abc import Mapping
from contextlib import nullcontext, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any

from asgiref.sync import sync_to_async
from django.core.exceptions import SynchronousOnlyOperation

from django_pgbroker import telemetry
from django_pgbroker.domain.attempt_results import MESSAGE_LIMIT, REASON_LIMIT
from django_pgbroker.domain.credentials import has_credentials
from django_pgbroker.domain.errors import InvalidName, InvalidOption, InvalidPayload, ResultNotStored, show_value
from django_pgbroker.domain.failures.saved_errors import restore_error, save_error
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.missing_values import MissingValue, require
from django_pgbroker.domain.payload import SMALL_LIMIT_BYTES, sanitise_text
from django_pgbroker.domain.progress import Position
from django_pgbroker.domain.redaction import Secrets
from django_pgbroker.domain.stops import JobStopped, Stop, StopKind
from django_pgbroker.domain.typed.serialization import decode_separately, encode_separately
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.savepoints import limiting_savepoints
from django_pgbroker.runtime.db.second_connections import NoSecondConnection, call_on_second_connection, start_in_thread
from django_pgbroker.runtime.db.session_limits import atomic_without_timeout
from django_pgbroker.store.encoding import can_store
from django_pgbroker.store.gateway import CallerGateway, autocommit, separate_transaction
from django_pgbroker.store.progress import (
    CURSOR,
    NAME_LIMIT,
    SavedValue,
    find_steps,
    name_failure,
    record_failure,
    record_step,
)
from django_pgbroker.worker.handlers.link import JobLink
from django_pgbroker.worker.handlers.step_failures import StepFailures

#: The size of each argument and attribute of a failed step's exception.
_ERROR_VALUE_BYTES = 16_384

_LOCK_TIMEOUT_MILLISECONDS = 3_000

_LOST = Stop(StopKind.LOST, "lease lost; step or cursor not saved")

#: The types of a value that could not be stored. The reason is stored in its place.
_NOT_STORED = '{"is_missing": true}'


@dataclass(eq=False)
class _OpenStep:
    """A step that the handler has entered. An inline job can run inside a step of another job."""

    store: "StepStore"
    name: str
    outer: "_OpenStep | None"
    has_failed: bool = False


_open_step: ContextVar[_OpenStep | None] = ContextVar("pgbroker_open_step", default=None)


class StepStore:
    """The saved steps of one job. Loaded on first use, and written as each step finishes.

    It uses the handler's Django connection, so inside ``transaction.atomic()`` a step commits with its writes. An
    atomic job writes none: they would be rolled back or deleted with it, and only cause serialization failures.

    The work is done by the time its value is saved. So a value that can't be stored raises nothing, and only a later
    attempt that uses the value fails.
    """

    #: The job's fields for log records.
    about: JobIdentity | None = None
    #: The job's hidden arguments, which a saved failure must not repeat.
    secrets: Secrets | None = None

    def __init__(
        self, job_id: int, lease_token: int, link: JobLink, database: str, limit_bytes: int, *, is_atomic: bool = False
    ) -> None:
        self._job_id = job_id
        self._lease_token = lease_token
        self._link = link
        self._database = database
        self._limit = limit_bytes
        self._is_atomic = is_atomic
        #: The cursor, and the steps of earlier attempts. A large value is ``None``, and is read when it is needed.
        self._known: dict[str, SavedValue | None] = {}
        self._cursor: Any = None
        self._cursors_saved = 0
        self._last_warning: tuple[str, str] | None = None
        self._is_read = False
        #: The steps that were entered in this attempt.
        self._entered: set[str] = set()
        self.failures = StepFailures()

    def read(self) -> None:
        if not self._is_read:
            # The worker marks the job, because the handler's transaction would lock its row for too long.
            self._link.mark_has_steps(self._job_id, self._lease_token)
            self._load(self._find())

    async def aread(self) -> None:
        if not self._is_read:
            await sync_to_async(self.read)()

    def _find(self, name: str | None = None) -> dict[str, SavedValue | None]:
        gateway = CallerGateway(self._database)
        with autocommit(gateway.connection), nullcontext() if name is None else atomic_without_timeout(gateway):
            return find_steps(gateway, self._job_id, name)

    def _load(self, known: dict[str, SavedValue | None]) -> None:
        self._known = known
        self._cursor = self.recall(CURSOR) if CURSOR in known else None
        self._is_read = True

    @property
    def cursor(self) -> Any:
        if (saved := self._known.get(CURSOR)) and saved.types != _NOT_STORED:
            return require(self._decode(CURSOR, saved))  # A copy, because the handler may have changed its own.
        return require(self._cursor)

    def save_cursor(self, value: object) -> None:
        """Save the cursor, then raise ``JobStopped`` if needed. A drain does not raise inside a transaction."""
        self.read()
        self._known[CURSOR], self._cursor = self._store(CURSOR, value), value
        self._cursors_saved += 1
        stop = self._link.find_stop(self._lease_token)
        is_final = stop is None or stop.kind is not StopKind.DRAINING or not self._is_in_transaction()
        if stop and is_final:
            raise JobStopped(stop)

    @property
    def position(self) -> Position:
        step = _open_step.get()
        return Position(step.name if step and step.store is self else "", (step, self._cursors_saved))

    def _is_in_transaction(self) -> bool:
        gateway = CallerGateway(self._database)
        with autocommit(gateway.connection):
            return gateway.is_in_transaction

    def enter(self, name: str) -> bool:
        """Start a step and return whether it is new. Call ``read`` first."""
        if stop := self._link.find_stop(self._lease_token):
            raise JobStopped(stop)
        if name in self._entered:
            raise InvalidOption(f"Step {name!r} was already entered in this attempt. Give each step a unique name.")
        self._entered.add(name)
        return name not in self._known

    def forget(self, name: str) -> None:
        """Allow a failed step to be entered again."""
        self._entered.discard(name)

    def fail(self, name: str, error: BaseException) -> None:
        """Remember that a new step has raised, in case the handler goes on to another step."""
        self.forget(name)
        if not (self._is_atomic or isinstance(error, JobStopped)):
            self.failures.add(name, error)

    def begin(self, name: str, handled: Mapping[str, BaseException]) -> None:
        """Prepare to run a new step: save the ``handled`` failures, or raise the step's own from an earlier attempt."""
        try:
            self.save_failures(handled)
            if name_failure(name) in self._known:
                error = restore_error(require(self.recall(name_failure(name))))
                error.add_note(
                    f"Step {name!r} raised this in an earlier attempt, and the handler went on to another step. To "
                    "run it again, redrive the job with force."
                )
                raise error
        except BaseException:
            self.forget(name)
            self.failures.remove(name)
            raise

    def save_failures(self, handled: Mapping[str, BaseException]) -> None:
        for name, error in handled.items():
            if self._save_failure(name_failure(name), error):
                self.failures.remove(name)

    def _save_failure(self, name: str, error: BaseException) -> bool:
        value = save_error(error, self._keep_storable)
        saved = SavedValue(*encode_separately(value, "value", sys.maxsize, registry.saved_classes))
        return self._write_failure(name, saved)

    def _keep_storable(self, values: Mapping[str, Any]) -> dict[str, Any]:
        """Return the values of an exception that can be stored. Like any stored error, they contain no secrets."""
        kept, redact = {}, self.secrets.redact if self.secrets else str
        for name, given in values.items():
            value = sanitise_text(redact(given), MESSAGE_LIMIT) if type(given) is str else given
            with suppress(InvalidPayload, ResultNotStored):
                saved = SavedValue(*encode_separately(value, "value", _ERROR_VALUE_BYTES, registry.saved_classes))
                if redact(saved.text) == saved.text and not has_credentials({name: value}) and self._can_store(saved):
                    kept[name] = value
        return kept

    def _write_failure(self, name: str, saved: SavedValue) -> bool:
        """Store a failure, and return whether it is committed.

        The handler's transaction is avoided, because its rollback wouldn't undo a refund that was sent meanwhile.
        """
        record = partial(record_failure, job_id=self._job_id, lease_token=self._lease_token, name=name, saved=saved)
        if is_in_transaction := self._is_in_transaction():
            connecting = separate_transaction(self._database, _LOCK_TIMEOUT_MILLISECONDS)
            start = partial(start_in_thread, name="pgbroker-failed-step")
            # That connection doesn't see the job of a TestCase.
            with suppress(NoSecondConnection):
                if call_on_second_connection([self._database], connecting, record, start):
                    return True
        gateway = CallerGateway(self._database)
        with autocommit(gateway.connection), gateway.all_or_nothing(read_committed=True):
            is_saved = record(gateway)
        if not is_saved:
            raise JobStopped(_LOST)
        return not is_in_transaction

    def needs_query(self, name: str) -> bool:
        return self._known[name] is None if name in self._known else name_failure(name) in self._known

    def recall(self, name: str) -> Any:
        """Return what an earlier attempt saved, or a ``MissingValue``."""
        if (saved := self._known[name] or self._find(name).get(name)) is None:
            raise JobStopped(_LOST)  # The job has finished without this claim, or has been edited.
        return self._decode(name, saved)

    def _decode(self, name: str, saved: SavedValue) -> Any:
        try:
            if saved.types != _NOT_STORED:
                return decode_separately(*saved, "value", registry.saved_classes)
            reason = json.loads(saved.text)
        except InvalidPayload as error:
            reason = str(error)
        return MissingValue(f"{_describe(name)} of job {self._job_id} is unavailable ({reason.removesuffix('.')}).")

    def store(self, name: str, result: object) -> None:
        """Save a finished step. Raises ``JobStopped`` if the lease is lost."""
        try:
            self._store(name, result)
        except BaseException:
            self.forget(name)
            raise
        self.failures.remove(name)

    def _can_store(self, saved: SavedValue) -> bool:
        connection = CallerGateway(self._database).connection
        with autocommit(connection):
            connection.ensure_connection()
            with connection.wrap_database_errors:
                return can_store(connection.connection, saved)

    def _store(self, name: str, value: object) -> SavedValue:
        try:
            saved = SavedValue(*encode_separately(value, "value", self._limit, registry.saved_classes))
            self._write(name, saved)
        except (InvalidPayload, ResultNotStored) as error:
            reason = sanitise_text(f"not stored: {error}", REASON_LIMIT).encode("ascii", "backslashreplace").decode()
            self._write(name, saved := SavedValue(json.dumps(reason), _NOT_STORED))
            self._warn(name, reason)
        return saved

    def _write(self, name: str, saved: SavedValue) -> None:
        if self._is_atomic:
            return
        if not self._can_store(saved):
            raise InvalidPayload("value", "It contains characters that the database's encoding does not support.")
        gateway = CallerGateway(self._database)
        with autocommit(gateway.connection):
            is_large = len(saved.text) > SMALL_LIMIT_BYTES
            with limiting_savepoints(gateway), atomic_without_timeout(gateway) if is_large else nullcontext():
                is_saved = record_step(gateway, self._job_id, self._lease_token, name, saved.text, types=saved.types)
        if not is_saved:
            raise JobStopped(_LOST)

    def _warn(self, name: str, reason: str) -> None:
        if (name, reason) != self._last_warning:
            self._last_warning = name, reason
            message = f"{_describe(name)} of job {self._job_id} was {reason} A later attempt that uses it will fail."
            telemetry.warning("result.not_stored", message, about=self.about)


def _describe(name: str) -> str:
    return "The cursor" if name == CURSOR else f"The result of step {name!r}"


class Step:
    """The context manager that `JobContext.step()` returns.

    Attributes:
        name (str): The step's name.
        is_new (bool): Whether the step still has to run. False if an earlier attempt finished it.
    """

    def __init__(self, step_store: StepStore, name: str) -> None:
        if not (isinstance(name, str) and 0 < len(name) <= NAME_LIMIT and name.isprintable()):
            raise InvalidName(
                f"A step name must be a string of 1 to {NAME_LIMIT} printable characters, got {show_value(name)}."
            )
        self._step_store = step_store
        self.name = name
        self.is_new = True
        self._result: Any = None
        self._open = _OpenStep(step_store, name, _open_step.get())

    @property
    def result(self) -> Any:
        """The step's result, from this attempt or an earlier one. Defaults to `None`.

        Raises:
            ResultNotStored: An earlier attempt finished the step, but its result could not be stored.
        """
        return require(self._result)

    @result.setter
    def result(self, value: Any) -> None:
        if not self.is_new:
            raise InvalidOption(
                f"Step {self.name!r} already has a saved result. Set step.result only inside `if step.is_new:`."
            )
        self._result = value

    def __enter__(self) -> "Step":
        try:
            self._step_store.read()
        except SynchronousOnlyOperation as error:
            raise SynchronousOnlyOperation(
                f"{error} In an async handler, use `async with ctx.step({self.name!r})`."
            ) from error
        self._prepare(self._enter())
        _open_step.set(self._open)
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        _open_step.set(self._open.outer)
        if error is None:
            if self.is_new:
                self._step_store.store(self.name, self._result)
        elif self.is_new:
            self._open.has_failed = True
            self._step_store.fail(self.name, error)
        else:
            self._step_store.forget(self.name)

    async def __aenter__(self) -> "Step":
        try:
            await self._step_store.aread()
            handled = self._enter()
            if handled or self._step_store.needs_query(self.name):
                await sync_to_async(self._prepare)(handled)
            else:
                self._prepare(handled)
        except CancelledError as error:  # A timeout around the step can expire before it begins.
            self._step_store.fail(self.name, error)
            raise
        _open_step.set(self._open)
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        _open_step.set(self._open.outer)
        if error is None and self.is_new:
            await sync_to_async(self.__exit__)(kind, error, traceback)
        else:
            self.__exit__(kind, error, traceback)

    def _enter(self) -> dict[str, BaseException]:
        outer = self._open.outer
        while outer and outer.store is self._step_store:
            if outer.has_failed:  # gather() leaves the other tasks running, perhaps beside a refund.
                raise CancelledError(f"Step {self.name!r} is part of step {outer.name!r}, which has failed.")
            outer = outer.outer
        self.is_new = self._step_store.enter(self.name)
        return self._step_store.failures.start(self.name) if self.is_new else {}

    def _prepare(self, handled: Mapping[str, BaseException]) -> None:
        if self.is_new:
            self._step_store.begin(self.name, handled)
        else:
            self._result = self._step_store.recall(self.name)
