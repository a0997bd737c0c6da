"""Raise an error instead of hanging when code waits for a task that its own transaction has not committed."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cache, update_wrapper, wraps
from operator import getitem
from typing import Any, NamedTuple

from celery.app.backends import by_url
from django.db import connections

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.runtime.django_internals import commit_callbacks

_ATTRIBUTE = "pgbroker_uncommitted_tasks"

_JOINS = ("join", "join_native")
_WAITING_METHODS = {"AsyncResult": ("get", "wait"), "GroupResult": _JOINS, "ResultSet": _JOINS}


class _Uncommitted(NamedTuple):
    """Task IDs, and the connection's list of commit callbacks, which Django replaces when the transaction ends."""

    callbacks: list[Any]
    task_ids: set[object]


def remember_until_commit(task_id: object, alias: str) -> None:
    connection = connections[alias]
    if connection.in_atomic_block:
        guard_results(get_app())  # The app may not have existed when Django started.
        if (task_ids := _find_task_ids(connection)) is None:
            setattr(connection, _ATTRIBUTE, _Uncommitted(commit_callbacks(connection), {task_id}))
        else:
            task_ids.add(task_id)


def _find_task_ids(connection: Any) -> set[object] | None:
    known: _Uncommitted | None = getattr(connection, _ATTRIBUTE, None)
    if known and connection.in_atomic_block and known.callbacks is commit_callbacks(connection):
        return known.task_ids
    return None


@cache
def guard_results(app: Any) -> None:
    """Give an app subclasses of its backend and result classes, which refuse to wait for an uncommitted task.

    The backend covers results of any class, but Celery keeps one that it has already created.
    """
    path = _BackendPath(f"{__name__}:make_backend")
    current = app.backend_cls  # Another thread may have replaced it, because @cache takes no lock.
    path.original = current.original if isinstance(current, _BackendPath) else current
    app.backend_cls = path
    for name, methods in _WAITING_METHODS.items():
        with suppress(AttributeError):  # A subclass of Celery has its own, read-only property.
            setattr(app, name, _make_subclass(getattr(app, name), methods))


class _BackendPath(str):
    """An app's ``backend_cls``. It is pickled as the original, because Celery unpickles it as ``result_backend``."""

    original: Any

    def __reduce__(self) -> tuple[Any, ...]:
        return getitem, ([self.original], 0)


def make_backend(app: Any, **_: Any) -> Any:
    base, url = by_url(app.backend_cls.original or app.conf.result_backend, app.loader)
    return (_guard_backend(base) if isinstance(base, type) else base)(app=app, url=url)


@cache
def _guard_backend(base: Any) -> Any:
    class Backend(base):  # type: ignore[misc]
        def wait_for_pending(self, result: Any, *args: Any, **kwargs: Any) -> Any:
            _refuse_uncommitted(result)
            return super().wait_for_pending(result, *args, **kwargs)

        def iter_native(self, result: Any, *args: Any, **kwargs: Any) -> Any:
            _refuse_uncommitted(result)
            return super().iter_native(result, *args, **kwargs)

        def __reduce__(self, *args: Any, **kwargs: Any) -> tuple[Any, ...]:
            """A pickled result contains its backend."""
            restore, arguments, *state = super().__reduce__(*args, **kwargs)
            restore, *arguments = (base if each is Backend else each for each in (restore, *arguments))
            return restore, tuple(arguments), *state

    return update_wrapper(Backend, base, updated=())  # Monitors recognize a backend by its name.


def _make_subclass(base: Any, methods: tuple[str, ...]) -> Any:
    def override(name: str) -> Callable[..., Any]:
        @wraps(getattr(base, name))
        def wait(result: Any, *args: Any, **kwargs: Any) -> Any:
            _refuse_uncommitted(result)
            return getattr(super(subclass, result), name)(*args, **kwargs)

        return wait

    subclass: Any = type(base.__name__, (base,), {name: override(name) for name in methods})
    return subclass


def _refuse_uncommitted(result: Any) -> None:
    for alias in get_settings().databases:
        task_ids = _find_task_ids(connections[alias])
        # In a test, run_jobs() may already have run the task inside the transaction.
        if task_ids and not task_ids.isdisjoint(_list_ids(result)) and not result.ready():
            raise RuntimeError(
                "This result can't arrive, because the task was sent in the current transaction and won't start "
                "until that commits. Wait for it after the atomic block, or use transaction.non_atomic_requests."
            )


def _list_ids(result: Any) -> Iterator[object]:
    """Yield the IDs of a result, of the members of a group, and of the earlier steps of a chain."""
    while result is not None:
        yield getattr(result, "id", None)
        for member in getattr(result, "results", None) or ():
            yield from _list_ids(member)
        result = getattr(result, "parent", None)
