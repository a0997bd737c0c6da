"""Connections that a slot has opened and no task has used. They stay open for a moment, for the next task."""

import threading
import time
from collections import deque
from contextlib import closing, suppress
from typing import Any

from django.db import connections

from django_pgbroker.runtime.db.connections import UNUSED_SECONDS
from django_pgbroker.worker.handlers.hygiene import is_dead

#: The most idle connections to one alias, and the most that a process holds for tasks that haven't queried yet.
MAX_UNUSED = 8

type Params = dict[str, Any]


class Spare:
    """A driver's connection, in a Django connection of its own that any thread can close."""

    def __init__(self, alias: str) -> None:
        wrapper: Any = connections.create_connection(alias)
        wrapper.inc_thread_sharing()
        wrapper.connect = self._connect
        self.wrapper: Any = wrapper
        self.target: Params | None = None
        self.idle_since = 0.0

    def _connect(self) -> None:
        params = self.wrapper.get_connection_params()
        self.target = find_target(params)
        self.wrapper.connection = self.wrapper.get_new_connection(params)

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
        if spare.wrapper.connection is None or len(self._idle) >= self.limit:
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
