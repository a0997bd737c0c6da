"""Log in before a task starts, and hand each connection to Django at the task's first query.

Until then, Django doesn't know the connection. So Celery doesn't close it, ``connection_created`` is sent when the task
expects it, and a task that never queries leaves it untouched for the next.
"""

import os
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from django.db import Error, connections

from django_pgbroker.contrib.celery.consumer.spare_connections import Params, Spare, SpareConnections, find_target
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.runtime.db.job_sessions import is_built_in
from django_pgbroker.worker.handlers.hygiene import is_dead
from django_pgbroker.worker.handlers.logins import TEST_SECONDS, Logins

#: Returns a driver's connection for a Django connection, or ``None`` to let it log in itself.
type _LogIn = Callable[[Any, Params], Any]


class Lender:
    """What the loans of one process share."""

    def __init__(self, logins: Logins, is_green: bool) -> None:
        self.logins = logins
        self.spares = {alias: SpareConnections(alias, is_green) for alias in logins.aliases}
        #: Many threads or greenlets that never query must not take all of the server's connections.
        self.holders = threading.Semaphore(min(each.limit for each in self.spares.values()))
        #: Held while a running task waits for its connections. The others queue behind it, and no task starts.
        self.waiting = threading.Lock()


class Loan:
    """One task's connections. If the worker takes them back, the task's first login waits until it has them again.

    That wait has no limit, because the task can't be retried. The task holds no connection meanwhile, so tasks can't
    wait for each other.
    """

    def __init__(self, lender: Lender, about: JobIdentity) -> None:
        self._lender, self._about = lender, about
        self._process_id = os.getpid()
        self._targets: dict[str, Params | None] = {}
        self._has_logged_in = False
        #: The task's threads take from these. Whoever removes an item owns it.
        self._own: dict[str, Spare] = {}
        self._permits: list[threading.Semaphore] = []
        self._offered_to: list[Any] = []

    def take(self, aliases: Iterable[str]) -> list[Any]:
        """Return a Django connection to each alias, for the worker's own statements. It may not be open yet."""
        wrappers = []
        for alias in aliases:
            wrapper, spares = connections[alias], self._lender.spares[alias]
            if wrapper.connection is None:  # Celery leaves it open with CELERY_DB_REUSE_MAX.
                self._own[alias] = spare = self._own.pop(alias, None) or spares.take() or spares.create()
                wrapper = spare.wrapper
            wrappers.append(wrapper)
        return wrappers

    def hold(self) -> None:
        """Keep the open connections for the task, unless too many running tasks haven't used theirs."""
        self._targets = {alias: spare.target for alias, spare in self._own.items()}
        if self._own and self._lender.holders.acquire(blocking=False):
            self._permits.append(self._lender.holders)
        else:
            self._give_back()

    def offer(self) -> None:
        """Serve the task's first login to each alias, if the calling thread makes it."""
        self._offered_to += self._serve_logins(self._log_in_task)

    @contextmanager
    def borrow(self) -> Iterator[None]:
        """Serve the logins of the calling thread, which sends the messages of all tasks and so must not wait."""
        wrappers = self._serve_logins(self._hand_over)
        try:
            yield
        finally:
            _stop_serving(wrappers)

    def end(self) -> None:
        _stop_serving(self._offered_to)
        self._stop_holding()
        self._give_back()

    def _serve_logins(self, log_in: _LogIn) -> list[Any]:
        wrappers: list[Any] = [connections[alias] for alias in self._lender.spares]
        for wrapper in wrappers:
            wrapper.get_new_connection = partial(self._log_in, log_in, wrapper)
        return wrappers

    def _log_in(self, log_in: _LogIn, wrapper: Any, params: Params) -> Any:
        _stop_serving([wrapper])
        # A fork can't share a connection.
        raw = log_in(wrapper, params) if os.getpid() == self._process_id else None
        return wrapper.get_new_connection(params) if raw is None else raw

    def _log_in_task(self, wrapper: Any, params: Params) -> Any:
        is_first, self._has_logged_in = not self._has_logged_in, True
        self._stop_holding()
        if is_first and wrapper.alias not in self._own and self._can_serve(wrapper, params) and not _is_connected():
            self._wait_for_connections(wrapper.alias)
        return self._hand_over(wrapper, params)

    def _hand_over(self, wrapper: Any, params: Params) -> Any:
        spare = self._own.pop(wrapper.alias, None)
        if self._can_serve(wrapper, params):
            spare = spare or self._lender.spares[wrapper.alias].take()
            return spare and spare.hand_over(wrapper, self._targets[wrapper.alias])
        if spare:
            spare.close()
        return None

    def _can_serve(self, wrapper: Any, params: Params) -> bool:
        """The task may have chosen another database, or another session through its backend's own login."""
        return self._targets.get(wrapper.alias) == find_target(params) and is_built_in(wrapper.get_new_connection)

    def _wait_for_connections(self, needed: str) -> None:
        """A shared pool makes a later query wait by itself, and has too few connections to hold one in reserve."""
        aliases = [alias for alias, spares in self._lender.spares.items() if spares.limit or alias == needed]
        if not self._connect_all(aliases):
            with self._lender.waiting:
                while self._offered_to and not self._connect_all(aliases):  # Async code can outlive its task.
                    time.sleep(TEST_SECONDS)

    def _connect_all(self, aliases: list[str]) -> bool:
        for wrapper in self.take(aliases):
            try:
                if wrapper.connection is not None and is_dead(wrapper):
                    wrapper.close()
                wrapper.ensure_connection()
            except Error as error:
                self._give_back()
                self._lender.logins.note_failure(self._about, wrapper.alias, error)
                return False
        return True

    def _stop_holding(self) -> None:
        with suppress(IndexError):
            self._permits.pop().release()

    def _give_back(self) -> None:
        for alias, spares in self._lender.spares.items():
            if spare := self._own.pop(alias, None):
                spares.put_back(spare)


def _is_connected() -> bool:
    return any(wrapper.connection is not None for wrapper in connections.all(initialized_only=True))


def _stop_serving(wrappers: list[Any]) -> None:
    while wrappers:
        vars(wrappers.pop()).pop("get_new_connection", None)
