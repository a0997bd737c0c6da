"""Give a slot its database connections before it starts a job that can't be retried.

Until then, the job stays in the backlog, where no timeout runs. After a failed login, the slot rests, and the worker
returns its backlog to the queues. Other slots and workers can then take the jobs, in their order.
"""

import math
import time
from collections.abc import Callable, Iterable
from typing import Any
from weakref import WeakKeyDictionary

import psycopg
from django.db import DEFAULT_DB_ALIAS, connections

from django_pgbroker import telemetry
from django_pgbroker.domain.failures.no_retry import is_final_attempt
from django_pgbroker.domain.failures.tracebacks import quote_error
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.runtime.db.django_connections import discard_connection
from django_pgbroker.runtime.db.job_sessions import ignoring_use, reconnect_at_first_query
from django_pgbroker.store.gateway import run_directly
from django_pgbroker.store.statement import ON_PRIMARY
from django_pgbroker.worker.handlers.hygiene import is_dead
from django_pgbroker.worker.handlers.link import Directory

#: How long a slot takes no job after its login has failed.
REST_SECONDS = 0.5

#: How long the result of a test holds: that the server has replied to a connection, or that it has refused a login.
TEST_SECONDS = 0.25

#: How long other workers get to claim the jobs that this one has returned.
_PAUSE_SECONDS = 0.1

_LOG_INTERVAL_SECONDS = 60.0

#: SQLite has no login, and "unknown" is Django's backend for an empty ``default``.
_WITHOUT_LOGIN = ("sqlite", "unknown")

_IS_READ_ONLY = f"{ON_PRIMARY}select current_setting('transaction_read_only')"


class Logins:
    """Connections to ``default`` and to the queue's ``database``. Any thread can use it."""

    def __init__(self, database: str) -> None:
        self.database = database
        aliases = dict.fromkeys([database, DEFAULT_DB_ALIAS])
        self.aliases = [alias for alias in aliases if connections[alias].vendor not in _WITHOUT_LOGIN]
        self._replied_at: WeakKeyDictionary[Any, float] = WeakKeyDictionary()
        self._failed_at = self._logged_at = -math.inf

    def are_working(self) -> bool:
        """Return whether that is certain without waiting for a server."""
        return all(self._is_working(connections[alias]) for alias in self.aliases)

    def _is_working(self, wrapper: Any) -> bool:
        is_tested = time.monotonic() - self._replied_at.get(wrapper, -math.inf) < TEST_SECONDS
        return is_tested and wrapper.connection is not None and not is_dead(wrapper)

    def open(self, about: JobIdentity, wrappers: Iterable[Any]) -> bool:
        """Open or test a connection to each alias for a job. Return whether they all work, and otherwise log why."""
        for wrapper in wrappers:
            try:
                if not (self._is_working(wrapper) or self._test(wrapper)):
                    return False
            except Exception as error:  # A backend can raise anything, for example if its token service is down.
                discard_connection(wrapper)
                self.note_failure(about, wrapper.alias, error)
                return False
        return True

    def _test(self, wrapper: Any) -> bool:
        if wrapper.connection is not None and is_dead(wrapper):
            wrapper.close()
        if wrapper.connection is None:
            if time.monotonic() - self._failed_at < TEST_SECONDS:
                return False
            with ignoring_use(wrapper):
                wrapper.ensure_connection()
        if wrapper.vendor == "postgresql":
            # Always ask, because a pooler accepts logins while its server refuses them.
            is_read_only = run_directly(wrapper.connection, _IS_READ_ONLY).get_value(0, 0) == b"on"
            if is_read_only and wrapper.alias == self.database:
                raise psycopg.errors.ReadOnlySqlTransaction("The server is read-only.")
        self._replied_at[wrapper] = time.monotonic()
        return True

    def note_failure(self, about: JobIdentity, alias: str, error: Exception) -> None:
        self._failed_at = now = time.monotonic()
        if now - self._logged_at >= _LOG_INTERVAL_SECONDS:
            self._logged_at = now
            message = (
                f"Jobs that can't be retried are waiting for a connection to the database {alias!r}. If its password "
                f"has changed, restart the worker with the new one. Error: {quote_error(error)}"
            )
            telemetry.warning("job.connection_unavailable", message, about=about, alias=alias)


class SlotLogins(Logins):
    """For a worker's own slots. ``on_refusal`` is called after each failed login."""

    def __init__(self, directory: Directory, on_refusal: Callable[[], None]) -> None:
        super().__init__(directory.database)
        self._directory = directory
        self.on_refusal = on_refusal

    def are_needed(self, claim: ClaimedJob) -> bool:
        job_type = self._directory.job_types.get(claim.job_type_id)
        return job_type is not None and is_final_attempt(claim, job_type)

    def log_in(self, about: JobIdentity) -> bool:
        """Like ``open()``, for the calling thread's connections."""
        wrappers = [connections[alias] for alias in self.aliases]
        for wrapper in wrappers:
            reconnect_at_first_query(wrapper)
        return self.open(about, wrappers)

    def log_in_or_rest(self, claim: ClaimedJob) -> None:
        if not self.log_in(self._directory.identify(claim)):
            self.rest()

    def rest(self) -> None:
        self.on_refusal()
        time.sleep(REST_SECONDS)


class ClaimPause:
    """Makes a worker return its waiting jobs after a failed login, and claim none for a moment."""

    def __init__(self, wake: Callable[[], None]) -> None:
        self._wake = wake
        self._until = -math.inf
        self.is_requested = False

    def request(self) -> None:
        """Any thread can call this."""
        self.is_requested = True
        self._wake()

    def begin(self) -> None:
        self._until, self.is_requested = time.monotonic() + _PAUSE_SECONDS, False

    @property
    def seconds_left(self) -> float | None:
        return seconds if (seconds := self._until - time.monotonic()) > 0 else None
