"""Save a job's finished steps and its cursor across attempts."""

import json
from typing import Any

from asgiref.sync import sync_to_async
from django.core.exceptions import SynchronousOnlyOperation

from django_pgbroker.domain.errors import InvalidName, InvalidOption, show_value
from django_pgbroker.domain.payload import encode_saved_value
from django_pgbroker.domain.stops import JobStopped, Stop, StopKind
from django_pgbroker.store.gateway import CallerGateway, autocommit
from django_pgbroker.store.progress import CURSOR, find_steps, record_step
from django_pgbroker.worker.handlers.link import JobLink

NAME_LIMIT = 200

_LOST = Stop(StopKind.LOST, "lease lost; step or cursor not saved")


class StepStore:
    """The saved steps of one job. Loaded on first use, and written as each step finishes.

    It uses the handler's Django connection, so inside ``transaction.atomic()`` a step commits with its writes. An
    atomic job writes none: they would be rolled back or deleted with it, and only cause serialization failures.
    """

    def __init__(
        self, job_id: int, lease_token: int, link: JobLink, database: str, limit_bytes: int, *, is_atomic: bool = False
    ) -> None:
        self._job_id = job_id
        self._lease_token = lease_token
        self._link = link
        self._database = database
        self._limit = limit_bytes
        self._is_atomic = is_atomic
        self._known: dict[str, Any] = {}
        self._is_read = False
        #: The steps that were entered in this attempt.
        self._entered: set[str] = set()

    def read(self) -> None:
        if not self._is_read:
            # The worker marks the job, because the handler's transaction would lock its row for too long.
            self._link.mark_has_steps(self._job_id, self._lease_token)
            gateway = CallerGateway(self._database)
            with autocommit(gateway.connection):
                found = find_steps(gateway, self._job_id)
            self._known = {name: json.loads(text) for name, text in found.items()}
            self._is_read = True

    async def aread(self) -> None:
        if not self._is_read:
            await sync_to_async(self.read)()

    @property
    def cursor(self) -> Any:
        return self._known.get(CURSOR)

    def save_cursor(self, value: object) -> None:
        """Save the cursor, then raise ``JobStopped`` if needed. A drain does not raise inside a transaction."""
        self.read()
        self._store(CURSOR, value, "cursor")
        stop = self._link.find_stop(self._lease_token)
        is_final = stop is None or stop.kind is not StopKind.DRAINING or not self._is_in_transaction()
        if stop and is_final:
            raise JobStopped(stop)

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

    def recall(self, name: str) -> Any:
        return self._known[name]

    def store(self, name: str, result: object) -> None:
        """Save a finished step. Raises ``InvalidPayload``, or ``JobStopped`` if the lease is lost."""
        try:
            self._store(name, result, f"step({name!r}).result")
        except BaseException:
            self.forget(name)
            raise

    def _store(self, name: str, value: object, path: str) -> None:
        text = encode_saved_value(value, path, self._limit)
        if not self._is_atomic:
            gateway = CallerGateway(self._database)
            with autocommit(gateway.connection):
                if not record_step(gateway, self._job_id, self._lease_token, name, text):
                    raise JobStopped(_LOST)
        self._known[name] = json.loads(text)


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

    @property
    def result(self) -> Any:
        """The step's result, from this attempt or an earlier one. Defaults to `None`."""
        return self._result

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
        return self._enter()

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if error is not None:
            self._step_store.forget(self.name)
        elif self.is_new:
            self._step_store.store(self.name, self._result)

    async def __aenter__(self) -> "Step":
        await self._step_store.aread()
        return self._enter()

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if error is None and self.is_new:
            await sync_to_async(self.__exit__)(kind, error, traceback)
        else:
            self.__exit__(kind, error, traceback)

    def _enter(self) -> "Step":
        self.is_new = self._step_store.enter(self.name)
        if not self.is_new:
            self._result = self._step_store.recall(self.name)
        return self
