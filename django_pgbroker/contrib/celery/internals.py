"""The private parts of Celery that have no public alternative, besides ``app`` and ``consumer.prefork``.

``tests/private_names/test_celery.py`` fails when Celery changes one of them.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any

from celery.app.defaults import _TO_OLD_KEY
from celery.fixups.django import DjangoFixup

from django_pgbroker.contrib.celery.app import list_all_apps


@contextmanager
def without_django_fixups() -> Iterator[None]:
    """Keep Celery from setting Django up again, and from closing the database connections around each task."""
    fixups = [each for app in list_all_apps() for each in app._fixups if isinstance(each, DjangoFixup)]
    originals = [each._worker_fixup for each in fixups]  # The property would load the settings of unrelated apps.
    for each in fixups:
        each.worker_fixup = SimpleNamespace(validate_models=lambda: None, install=lambda: None)
    try:
        yield
    finally:
        for each, original in zip(fixups, originals, strict=True):
            each.worker_fixup = original


def list_task_names(app: Any) -> set[str]:
    """Unlike ``app.tasks``, this doesn't finalize the app."""
    return set(app._tasks)


def to_old_name(name: str) -> str:
    """Return a setting's name from before Celery 4, which Celery still reads."""
    return str(_TO_OLD_KEY.get(name, name))


def list_receivers(signal: Any) -> list[Any]:
    return list(signal._live_receivers(None))


def inner_pool(pool: Any) -> Any:
    """Return the pool that one of Celery's wraps. For billiard's pool, that is its list of processes."""
    return pool._pool


def count_slots(pool: Any) -> int:
    """In Celery 5.4 and 5.5, ``num_processes`` only counts the running greenlets."""
    try:
        return int(inner_pool(pool).size if pool.is_green else pool.num_processes)
    except AttributeError:
        if pool.active:
            raise
        return 0  # A cold shutdown stops the pool in a signal handler, so a check beforehand could be too early.
