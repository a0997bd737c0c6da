"""Reset a copy of a database, so that its workers run and send nothing of the original's.

No signal, hook or Celery result backend is called, because the copy may share those services with the original.
"""

import json
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import NamedTuple

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ActionRefused, NotPermitted
from django_pgbroker.domain.schedules.spec import ScheduleSpec
from django_pgbroker.operations.actors import Actor
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.schedules.changes import read_clock
from django_pgbroker.operations.schedules.sync import list_declared
from django_pgbroker.operations.setup.installation import loading_only_schedules, require_installed
from django_pgbroker.runtime.payload_files import SharedFolder
from django_pgbroker.runtime.schedule_secrets import is_same_definition
from django_pgbroker.store.audit import write_audit
from django_pgbroker.store.personal_data.lookup import inspect_access
from django_pgbroker.store.schedules.definitions import disable_schedule, enable_schedule
from django_pgbroker.store.staging import cancel_work, list_heartbeats, lock_copy

_REASON = "staging copy"
_LOCK_TIMEOUT_MILLISECONDS = 10_000
_POLL_SECONDS = 0.2


class CopiedWork(NamedTuple):
    """The numbers of objects that a reset cancels, discards, deletes and disables."""

    jobs: int
    dead_letters: int
    alerts: int
    schedules: int


class DatabaseCopy:
    """One database to reset. It is refused if a worker sends a heartbeat after this object was created."""

    def __init__(self, alias: str) -> None:
        require_installed(alias)
        self.alias = alias
        self._gateway = open_caller_gateway(alias)
        self._require_access()
        info = self._gateway.connection.connection.info
        self.address = {"name": info.dbname, "host": info.host, "port": info.port}
        self._heartbeats = list_heartbeats(self._gateway)
        self.heartbeat_due_in = max(self._heartbeats.values(), default=0)
        with loading_only_schedules():
            owner = get_settings().schedule_owner
            self._declared = {(each.tenant, each.name, owner): each.spec for each in list_declared()}

    def _require_access(self) -> None:
        access = inspect_access(self._gateway)
        if not access.is_owner:
            raise NotPermitted(
                f"The role {access.role!r} doesn't own the job tables of the database {self.alias!r}. Use the login "
                f"that runs migrations, which must be a member of {access.owner}."
            )
        if not access.sees_all_tenants:
            raise NotPermitted(
                f"The role {access.role!r} cannot see all tenants in the database {self.alias!r}. Set "
                "PGBROKER['TENANCY'] to True, and run the command outside tenant()."
            )

    def count(self) -> CopiedWork:
        [(jobs, dead_letters, alerts)] = self._gateway.fetch("inspect_copy")
        return CopiedWork(jobs, dead_letters, alerts, sum(spec is None for _, spec in self._list_schedules()))

    def _list_schedules(self) -> Iterator[tuple[int, ScheduleSpec | None]]:
        """Yield each active schedule's ID, with its definition if this code declares exactly that schedule."""
        for schedule_id, tenant, name, owner, definition in self._gateway.fetch("list_copied_schedules"):
            spec = self._declared.get((tenant, name, owner))
            is_declared = spec is not None and is_same_definition(json.loads(definition), spec.as_json(), tenant)
            yield schedule_id, spec if is_declared else None

    def find_folder(self) -> SharedFolder:
        """Return the folder of payload files that the copy shares with the original until its reset."""
        return SharedFolder(self._gateway)

    def refuse_workers(self) -> None:
        if new := list_heartbeats(self._gateway).keys() - self._heartbeats.keys():
            raise ActionRefused(
                f"The worker {min(new)[0]!r} is running on the database {self.alias!r}, so this may be production. "
                "Nothing was changed. If it is a copy, stop its workers, including web servers with "
                "WORKER_IN_PROCESS, and run the command again."
            )

    @contextmanager
    def locked(self) -> Iterator[None]:
        self.refuse_workers()  # Don't make running workers wait for the locks.
        with self._gateway.all_or_nothing(_LOCK_TIMEOUT_MILLISECONDS):
            lock_copy(self._gateway)
            self.refuse_workers()
            yield

    def reset(self, actor: Actor) -> CopiedWork:
        """Call this inside ``locked()``."""
        gateway, work = self._gateway, self.count()
        cancel_work(gateway, actor.name, _REASON)
        now = read_clock(gateway)
        for schedule_id, spec in self._list_schedules():
            if spec is None:
                disable_schedule(gateway, schedule_id, actor.name, _REASON)
            else:  # Skip the occurrences since the copy was made, which the original has run.
                enable_schedule(gateway, schedule_id, now, spec.recurrence.next_after(now))
        write_audit(
            gateway,
            actor=actor.name,
            source=actor.source,
            action="database.staging",
            target={"database": self.address["name"]},
            reason=_REASON,
            before=work._asdict(),
            count=sum(work),
        )
        return work


def watch_for_workers(copies: Sequence[DatabaseCopy], on_wait: Callable[[float], object]) -> None:
    """Raise ``ActionRefused`` if a worker is running.

    A fresh copy has recent heartbeats too, and a pooler hides whose sessions are open, so wait for a new heartbeat.
    """
    if (seconds := max(copy.heartbeat_due_in for copy in copies)) > 0:
        on_wait(seconds)
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)
        for copy in copies:
            copy.refuse_workers()


def reset_copies(copies: Sequence[DatabaseCopy], actor: Actor) -> list[CopiedWork]:
    """Commit only after every database is reset, because one can forward jobs to another."""
    with ExitStack() as stack:
        for copy in copies:
            stack.enter_context(copy.locked())
        folders = [copy.find_folder() for copy in copies if get_settings().payload_storage]
        work = [copy.reset(actor) for copy in copies]
    for folder in folders:
        with suppress(Exception):  # A report that stays only makes the original keep its files longer.
            folder.report(())
    return work
