"""Connections that a slot has opened and no task has used. They stay open for a moment, for the next task."""

import threading
import time
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from typing import Any

from django.db import connections
from psycopg.pq import TransactionStatus

from django_pgbroker.runtime.db.connections import UNUSED_SECONDS
from django_pgbroker.runtime.db.django_connections import transaction_status
from django_pgbroker.runtime.db.job_sessions import own_sessions
from django_pgbroker.worker.handlers.hygiene import is_dead

#: The most idle connections to one alias, and the most that a process holds for tasks that haven't queried yet.
MAX_UNUSED = 8

#: An idle connection stays open for this many times as long as its login took, up to a maximum. A task that a slow
#: login has sent back to its queue then finds it.
_KEPT_PER_LOGIN = 20
_MAX_KEPT_SECONDS = 20.0

type Params = dict[str, Any]


class Spare:
    """A driver's connection, in a Django connection of its own that any thread can close."""

    def __init__(self, alias: str, is_green: bool) -> None:
        wrapper: Any = connections.create_connection(alias)
        wrapper.inc_thread_sharing()
        wrapper.connect = self._connect
        self.wrapper: Any = wrapper
        self.target: Params | None = None
        self.idle_since = 0.0
        self.kept_seconds = UNUSED_SECONDS
        self._is_green = is_green

    def _connect(self) -> None:
        began, params = time.monotonic(), self.wrapper.get_connection_params()
        self.target = find_target(params)
        if self._is_green and self.wrapper.settings_dict["OPTIONS"].get("pool"):
            self.wrapper.connection = self._wait_for_pool(params)
        else:
            self.wrapper.connection = self.wrapper.get_new_connection(params)
        self.kept_seconds = min(max(_KEPT_PER_LOGIN * (time.monotonic() - began), UNUSED_SECONDS), _MAX_KEPT_SECONDS)

    def _wait_for_pool(self, params: Params) -> Any:
        """Wait in another greenlet. The pool would lose a connection to each waiter that a time limit has killed."""
        pool, waiter = self.wrapper.pool, ThreadPoolExecutor(1, "pgbroker-pool", own_sessions)
        login = waiter.submit(self.wrapper.get_new_connection, params)
        waiter.shutdown(wait=False)
        try:
            return login.result()
        except BaseException:
            login.add_done_callback(lambda _: login.exception() or pool.putconn(login.result()))
            raise

    def hand_over(self, wrapper: Any, target: Params | None) -> Any:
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


def find_target(params: Params) -> Params:
    """A backend can create a password for each login."""
    return params | {"password": None}


class SpareConnections:
    """The idle connections of one process to one alias."""

    def __init__(self, alias: str, is_green: bool) -> None:
        self.create = partial(Spare, alias, is_green)
        # Other threads may be waiting for Django's pool, which keeps connections open itself.
        is_shared = is_green or threading.current_thread() is not threading.main_thread()
        self.limit = 0 if is_shared and connections[alias].settings_dict["OPTIONS"].get("pool") else MAX_UNUSED
        #: Oldest first. Whoever removes one owns it.
        self._idle = deque[Spare]()
        self._closing = threading.Lock()

    def take(self) -> Spare | None:
        try:
            return self._idle.pop()
        except IndexError:
            return None

    def put_back(self, spare: Spare) -> None:
        is_busy = transaction_status(spare.wrapper) not in (None, TransactionStatus.IDLE)  # After a time limit.
        if spare.wrapper.connection is None or is_busy or len(self._idle) >= self.limit:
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
                if time.monotonic() - spare.idle_since > spare.kept_seconds:
                    with suppress(ValueError):
                        self._idle.remove(spare)
                        spare.close()
