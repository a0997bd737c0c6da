"""Log in before a task starts, and hand the connection to Django at the task's first query.

Until then, Django doesn't know the connection. So Celery doesn't close it, ``connection_created`` is sent when the task
expects it, and a task that never queries leaves it untouched for the next.
"""

import os
import random
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import Any

from django.db import connections

from django_pgbroker.contrib.celery.connections import OUTAGE_SECONDS
from django_pgbroker.runtime.db.connections import UNUSED_SECONDS
from django_pgbroker.runtime.db.job_sessions import is_built_in
from django_pgbroker.worker.handlers.hygiene import is_dead

#: The most idle connections to one alias, and the most that a process holds for tasks that haven't queried yet.
MAX_UNUSED = 8

#: A thousand greenlets may be waiting to log in.
_MAX_PAUSE_SECONDS = 4.0

type _Params = dict[str, Any]


class _Spare:
    """A driver's connection, in a Django connection of its own that any thread can close."""

    def __init__(self, alias: str) -> None:
        wrapper: Any = connections.create_connection(alias)
        wrapper.inc_thread_sharing()
        wrapper.connect = self._connect
        self.wrapper: Any = wrapper
        self.target: _Params | None = None
        self.idle_since = 0.0

    def _connect(self) -> None:
        params = self.wrapper.get_connection_params()
        self.target = _find_target(params)
        self.wrapper.connection = self.wrapper.get_new_connection(params)

    def hand_over(self, wrapper: Any, target: _Params | None) -> Any:
        """Give up the driver's connection, and return it if it works and leads to ``target``."""
        with closing(self):
            if self.target != target or is_dead(self.wrapper):
                return None
            wrapper.isolation_level = getattr(self.wrapper, "isolation_level", None)
            raw, self.wrapper.connection = self.wrapper.connection, None
            return raw

    def close(self) -> None:
        with suppress(Exception):
            self.wrapper.close()
        del self.wrapper.connect  # They refer to each other.


def _find_target(params: _Params) -> _Params:
    """A backend can create a password for each login."""
    return params | {"password": None}


class SpareConnections:
    """The idle connections of one process to one alias."""

    def __init__(self, alias: str, is_green: bool) -> None:
        self.alias = alias
        # Other threads may be waiting for Django's pool, which keeps connections open itself.
        is_shared = is_green or threading.current_thread() is not threading.main_thread()
        self._limit = 0 if is_shared and connections[alias].settings_dict["OPTIONS"].get("pool") else MAX_UNUSED
        #: Many threads or greenlets that never query must not take all of the server's connections.
        self.holders = threading.Semaphore(self._limit)
        #: Oldest first. Whoever removes one owns it.
        self._idle = deque[_Spare]()
        self._closing = threading.Lock()

    def take(self) -> _Spare | None:
        try:
            return self._idle.pop()
        except IndexError:
            return None

    def put_back(self, spare: _Spare) -> None:
        if spare.wrapper.connection is None or len(self._idle) >= self._limit:
            spare.close()
            return
        spare.idle_since = time.monotonic()
        self._idle.append(spare)
        if self._closing.acquire(blocking=False):
            threading.Thread(target=self._close_idle, name="pgbroker-spare-connections", daemon=True).start()

    def _close_idle(self) -> None:
        while True:
            time.sleep(UNUSED_SECONDS / 2)
            for spare in self._idle.copy():
                if time.monotonic() - spare.idle_since > UNUSED_SECONDS:
                    with suppress(ValueError):
                        self._idle.remove(spare)
                        spare.close()


class Loan:
    """One task's connection to one alias. ``wrapper`` is for the worker's own statements before the start.

    If the worker takes the connection back for another use, it owes the task one, whose first login then waits.
    """

    def __init__(self, spares: SpareConnections) -> None:
        self._spares = spares
        self._process_id = os.getpid()
        #: Lists, because the task's threads take from them.
        self._own: list[_Spare] = []
        self._offered_to: list[Any] = []
        self._is_holder = self._is_owed = False
        self._target: _Params | None = None
        self.wrapper: Any = connections[spares.alias]
        if self.wrapper.connection is None:  # Celery leaves it open with CELERY_DB_REUSE_MAX.
            self._own.append(spares.take() or _Spare(spares.alias))
            self.wrapper = self._own[0].wrapper

    def hold(self) -> None:
        """Keep the open connection for the task, unless too many running tasks haven't used theirs."""
        if self._own:
            self._target = self._own[0].target
            self._is_holder = self._spares.holders.acquire(blocking=False)
            if not self._is_holder:
                self.end()
                self._is_owed = True

    def offer(self) -> None:
        """Serve the task's first login, if the calling thread makes it."""
        wrapper: Any = connections[self._spares.alias]
        self._offered_to.append(wrapper)
        wrapper.get_new_connection = partial(self._log_in, wrapper, is_borrowed=False)

    @contextmanager
    def borrow(self) -> Iterator[None]:
        """Serve a login of the calling thread, which sends the messages of all tasks and so must not wait."""
        wrapper: Any = connections[self._spares.alias]
        wrapper.get_new_connection = partial(self._log_in, wrapper, is_borrowed=True)
        try:
            yield
        finally:
            vars(wrapper).pop("get_new_connection", None)

    def end(self) -> None:
        while self._offered_to:
            vars(self._offered_to.pop()).pop("get_new_connection", None)
        if spare := self._take_own():
            self._spares.put_back(spare)

    def _take_own(self) -> _Spare | None:
        try:
            spare = self._own.pop()
        except IndexError:
            return None
        if self._is_holder:
            self._spares.holders.release()
        return spare

    def _log_in(self, wrapper: Any, params: _Params, *, is_borrowed: bool) -> Any:
        vars(wrapper).pop("get_new_connection", None)
        if os.getpid() != self._process_id:  # A fork can't share it.
            return wrapper.get_new_connection(params)
        own = self._take_own()
        # The task may have chosen another database, or another session through its backend's own login.
        if self._target != _find_target(params) or not is_built_in(wrapper.get_new_connection):
            if own:
                own.close()
            return wrapper.get_new_connection(params)
        if own:
            self._is_owed = is_borrowed
        elif self._is_owed and not is_borrowed:
            self._is_owed = False  # Tasks that each waited for a second connection could wait for each other.
            return self._wait_for_connection(wrapper, params)
        return self._connect(wrapper, params, own)

    def _wait_for_connection(self, wrapper: Any, params: _Params) -> Any:
        until, pause = time.monotonic() + OUTAGE_SECONDS, 0.1
        while time.monotonic() < until:
            with suppress(wrapper.Database.OperationalError):
                return self._connect(wrapper, params)
            time.sleep(random.uniform(pause / 2, pause))  # noqa: S311
            pause = min(2 * pause, _MAX_PAUSE_SECONDS)
        return self._connect(wrapper, params)

    def _connect(self, wrapper: Any, params: _Params, spare: _Spare | None = None) -> Any:
        if (spare := spare or self._spares.take()) and (raw := spare.hand_over(wrapper, self._target)) is not None:
            return raw
        return wrapper.get_new_connection(params.copy())
