"""Keep the jobs apart whose synchronous calls take turns in one thread, and so on its connections."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from django.db import connections

from django_pgbroker.runtime.db.job_sessions import (
    end_session,
    has_created_objects,
    own_sessions,
    restore_settings,
    save_settings,
)


class SharedThread[Job]:
    """A session is reset when another job's call follows. A job gets its own settings back for each of its calls."""

    def __init__(self, is_running: Callable[[Job], object]) -> None:
        self._is_running = is_running
        self._current: Job | None = None
        #: The jobs that may have left something in the thread's sessions, with the settings of each by alias.
        self._users: dict[Job, dict[str, dict[str, str]]] = {}
        #: The jobs that are known to have created locks or temporary tables.
        self._holders: set[Job] = set()

    def switch_to(self, job: Job) -> None:
        own_sessions(is_shared=True)
        if job == self._current:
            return
        self._users = {each: settings for each, settings in self._users.items() if self._is_running(each)}
        # A function may have taken a lock for any running job, so only drop objects if there is a reason to.
        keeps_objects = bool(self._users.keys() & self._holders if self._holders else self._users)
        for wrapper in connections.all(initialized_only=True):
            if wrapper.connection is not None:
                end_session(wrapper, keeps_objects=keeps_objects)
        if not keeps_objects:
            self._holders.clear()
        self._current = job
        self._users.setdefault(job, {})

    @contextmanager
    def keeping_settings(self, job: Job) -> Iterator[None]:
        """Run one call of the current job."""
        saved = self._users[job]
        for alias, settings in saved.items():
            restore_settings(connections[alias], settings)
        try:
            yield
        finally:
            for wrapper in connections.all(initialized_only=True):
                if has_created_objects(wrapper):
                    self._holders.add(job)
                if settings := save_settings(wrapper):
                    saved.setdefault(wrapper.alias, {}).update(settings)
