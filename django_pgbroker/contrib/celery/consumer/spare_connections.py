"""Pass a task's connections on to the next task, with clean sessions, so that a busy slot needs no logins.

Celery closes Django's connections before and after each task, so these are hidden from it at those times.
"""

import threading
import time
from collections import deque
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, NamedTuple

from celery import states
from django.db import connections

from django_pgbroker.runtime.db.connections import UNUSED_SECONDS
from django_pgbroker.runtime.db.django_connections import has_open_transaction
from django_pgbroker.runtime.db.job_sessions import is_clean
from django_pgbroker.worker.handlers.hygiene import clean_up_connections

#: The most connections that a process keeps for running tasks that haven't used them. More tasks close theirs again.
MAX_UNUSED = 8


class _Hidden(NamedTuple):
    """A driver's connection, and the Django connection that it was taken from."""

    wrapper: Any
    raw: Any
    settings: dict[str, Any]
    since: float

    def close(self) -> None:
        """Any thread can call this."""
        with suppress(Exception):
            other = connections.create_connection(self.wrapper.alias)
            other.connection = self.raw
            other.close()


class _Slot(threading.local):
    hidden: tuple[_Hidden, ...] = ()
    #: What the running task was given. It could open others to a different database.
    lent: tuple[_Hidden, ...] = ()


class SpareConnections:
    """The unused connections of one process. Each method acts for the calling slot."""

    def __init__(self, aliases: list[str]) -> None:
        self._aliases = aliases
        self._slot = _Slot()
        #: By alias, oldest first. Whoever removes one owns it.
        self._spares = {alias: deque[_Hidden]() for alias in aliases}
        #: The connections of the running tasks, until they are seen to be used.
        self._held: dict[Any, Any] = {}
        self._closing = threading.Lock()

    def take(self) -> None:
        for alias, spares in self._spares.items():
            with suppress(IndexError):
                spare = spares.pop()
                if connections[alias].connection is None and _shares_process():
                    connections[alias] = spare.wrapper
                _restore(spare)

    def hold(self) -> None:
        """Keep the open connections for the task that is about to start."""
        for wrapper, raw in [*self._held.items()]:
            if not is_clean(raw):
                self._held.pop(wrapper, None)
        wrappers = [connections[alias] for alias in self._aliases]
        if len(self._held) >= MAX_UNUSED * len(wrappers):
            for wrapper in wrappers:
                wrapper.close()
        else:
            self._held.update({wrapper: wrapper.connection for wrapper in wrappers})
            self._slot.hidden = tuple(map(_hide, wrappers))

    def show(self) -> None:
        self._slot.lent, self._slot.hidden = self._slot.hidden, ()
        for each in self._slot.lent:
            _restore(each)

    def hide_clean(self, *, resets: bool) -> None:
        """Hide the lent connections that are unused. With ``resets``, also those whose session can be reset."""
        lent, self._slot.lent = self._slot.lent, ()
        self._hide_clean(lent)
        if resets and len(self._slot.hidden) < len(lent):
            clean_up_connections()
            self._hide_clean(lent)

    def _hide_clean(self, lent: tuple[_Hidden, ...]) -> None:
        for each in lent:
            if each.wrapper.connection is each.raw and _can_keep(each.wrapper):
                each.wrapper.connection = None
                self._slot.hidden += (each._replace(since=time.monotonic()),)

    def put_back(self) -> None:
        """Call this after each task, also if it hasn't started."""
        wrappers = [connections[alias] for alias in self._aliases]
        hidden = (*self._slot.hidden, *(_hide(each) for each in wrappers if _can_keep(each)))
        self._slot.hidden = self._slot.lent = ()
        for wrapper in wrappers:
            self._held.pop(wrapper, None)
        for each in hidden:
            spares = self._spares[each.wrapper.alias]
            # Other slots may be waiting for Django's pool.
            if len(spares) >= MAX_UNUSED or (_shares_process() and each.settings["OPTIONS"].get("pool")):
                each.close()
                continue
            if _shares_process():  # The next task runs in another thread or greenlet.
                if not each.wrapper.allow_thread_sharing:
                    each.wrapper.inc_thread_sharing()
                del connections[each.wrapper.alias]
            spares.append(each)
        if hidden and self._closing.acquire(blocking=False):
            threading.Thread(target=self._close_idle, name="pgbroker-spare-connections", daemon=True).start()

    def _close_idle(self) -> None:
        while True:
            time.sleep(UNUSED_SECONDS / 2)
            for spares in self._spares.values():
                for spare in spares.copy():
                    if time.monotonic() - spare.since > UNUSED_SECONDS:
                        with suppress(ValueError):
                            spares.remove(spare)
                            spare.close()


#: Set while a slot runs a task.
slot_connections: ContextVar[SpareConnections | None] = ContextVar("pgbroker_slot_connections", default=None)


def hide_clean_connections(task: Any, state: str | None = None, **_: Any) -> None:
    """Receive ``task_postrun`` before Celery does."""
    if (spares := slot_connections.get()) and not task.request.is_eager:
        spares.hide_clean(resets=state == states.SUCCESS)


def _shares_process() -> bool:
    return threading.current_thread() is not threading.main_thread()


def _can_keep(wrapper: Any) -> bool:
    return is_clean(wrapper.connection) and not has_open_transaction(wrapper)


def _hide(wrapper: Any) -> _Hidden:
    raw, wrapper.connection = wrapper.connection, None
    return _Hidden(wrapper, raw, wrapper.settings_dict.copy(), time.monotonic())


def _restore(hidden: _Hidden) -> None:
    """Meanwhile, a project's receiver may have opened another connection, or pointed the alias at another database."""
    wrapper = connections[hidden.wrapper.alias]
    if wrapper is hidden.wrapper and wrapper.connection is None and wrapper.settings_dict == hidden.settings:
        wrapper.connection = hidden.raw
    else:
        hidden.close()
