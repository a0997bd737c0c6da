"""Keep the jobs apart whose synchronous calls take turns in one thread, and so on its connections."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from django.db import Error, connections

from django_pgbroker.runtime.db.job_sessions import end_session, own_sessions, restore_settings, save_settings
from django_pgbroker.runtime.db.setting_changes import Settings


class SharedThread[Job]:
    """A session is reset when another job's call follows. A job gets its own settings back for each of its calls."""

    def __init__(self, is_running: Callable[[Job], object]) -> None:
        self._is_running = is_running
        #: A thread that has been replaced can still finish a call, on its own connections.
        self._current = threading.local()
        #: The jobs that may have left something in the thread's sessions, with the settings of each by alias.
        #: An error stands for settings that couldn't be read.
        self._users: dict[Job, dict[str, Settings | Error]] = {}

    def has_session_of(self, job: Job) -> bool:
        """Return whether the job may have settings, locks, cursors or temporary tables here."""
        return bool(self._users.get(job))

    def switch_to(self, job: Job | None) -> None:
        own_sessions(is_shared=True)
        if job == getattr(self._current, "job", None):
            return
        for each in [*self._users]:
            if not self._is_running(each):
                self._users.pop(each, None)
        for wrapper in connections.all(initialized_only=True):
            if wrapper.connection is not None:
                end_session(wrapper, keeps_objects=bool(self._users))
        self._current.job = job

    def leave(self, job: Job) -> None:
        """Release a finished job's locks now, unless a running job may have some in the same session."""
        self._users.pop(job, None)
        self._current.job = job
        self.switch_to(None)

    @contextmanager
    def keeping_settings(self, job: Job) -> Iterator[None]:
        """Run one call of the current job."""
        saved = self._users.setdefault(job, {})
        for alias, settings in [*saved.items()]:
            if isinstance(settings, Error):
                del saved[alias]
                raise settings
            if settings:
                restore_settings(connections[alias], settings)
        try:
            yield
        finally:
            for wrapper in connections.all(initialized_only=True):
                try:
                    if (changed := save_settings(wrapper)) is not None:
                        saved[wrapper.alias] = changed
                except Error as error:  # This call has done its work. Only a further one would miss the settings.
                    saved[wrapper.alias] = error
