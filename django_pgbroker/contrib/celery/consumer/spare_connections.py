"""Log in before a task starts, and hand the connection to Django at the task's first query.

Until then, Django doesn't know the connection. So Celery doesn't close it, ``connection_created`` is sent when the task
expects it, and a task that never queries leaves it untouched for the next.
"""

import os
import sys
import threading
import time
from collections import deque
from contextlib import closing, suppress
from contextvars import ContextVar
from functools import partial
from typing import Any

from django.db import connections

from django_pgbroker.runtime.db.connections import UNUSED_SECONDS
from django_pgbroker.runtime.db.job_sessions import is_built_in
from django_pgbroker.worker.handlers.hygiene import is_dead

#: The most idle connections to one alias, and the most that greenlets hold before their first query.
MAX_UNUSED = 8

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
        #: A thousand greenlets that never query must not take all of the server's connections.
        self.holders = threading.Semaphore(self._limit if is_green else sys.maxsize)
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
    """One task's connection to one alias. ``wrapper`` is for the worker's own statements before the start."""

    def __init__(self, spares: SpareConnections) -> None:
        self._spares = spares
        #: Lists, because the task's threads take from them.
        self._own: list[_Spare] = []
        self._offered_to: list[Any] = []
        self._is_holder = False
        self.wrapper: Any = connections[spares.alias]
        if self.wrapper.connection is None:  # Celery leaves it open with CELERY_DB_REUSE_MAX.
            self._own.append(spares.take() or _Spare(spares.alias))
            self.wrapper = self._own[0].wrapper

    def hold(self) -> None:
        """Keep the open connection for the task, unless too many greenlets haven't used theirs."""
        if self._own:
            self._is_holder = self._spares.holders.acquire(blocking=False)
            if not self._is_holder:
                self.end()

    def offer(self) -> None:
        """Serve the task's first login, if the calling thread makes it."""
        wrapper: Any = connections[self._spares.alias]
        self._offered_to.append(wrapper)
        wrapper.get_new_connection = partial(self._log_in, wrapper, os.getpid())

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

    def _log_in(self, wrapper: Any, process_id: int, params: _Params) -> Any:
        vars(wrapper).pop("get_new_connection", None)
        if os.getpid() == process_id and (spare := self._take_own()):  # A fork can't share it.
            with closing(spare):
                # The task may have chosen another database, or another session through its backend's own login.
                is_same = spare.target == _find_target(params) and is_built_in(wrapper.get_new_connection)
                if is_same and not is_dead(spare.wrapper):
                    wrapper.isolation_level = getattr(spare.wrapper, "isolation_level", None)
                    raw, spare.wrapper.connection = spare.wrapper.connection, None
                    return raw
        return wrapper.get_new_connection(params)


#: Set while a slot runs a task.
slot_loans: ContextVar[tuple[Loan, ...]] = ContextVar("pgbroker_slot_loans", default=())
