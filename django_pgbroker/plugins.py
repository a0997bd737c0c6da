"""Import the middleware and functions that ``PGBROKER`` names."""

import inspect
from collections.abc import Callable
from functools import lru_cache
from typing import Any

from django.utils.module_loading import import_string

from django_pgbroker.domain.errors import ConfigurationError


@lru_cache(maxsize=64)
def import_middleware(path: str) -> Callable[[Any], Any]:
    """Import a middleware class or function. Raise ``ConfigurationError`` if that fails or it isn't callable."""
    try:
        factory = import_string(path)
    except Exception as error:
        raise ConfigurationError(
            f"{path!r} in PGBROKER['MIDDLEWARE'] cannot be imported ({type(error).__name__}: {error})."
        ) from error
    if not callable(factory):
        raise ConfigurationError(f"{path!r} in PGBROKER['MIDDLEWARE'] must be a class or a function, got {factory!r}.")
    return factory  # type: ignore[no-any-return]


def capture_headers(paths: tuple[str, ...]) -> dict[str, Any] | None:
    """Return the headers that the middleware adds to a job that is being enqueued, or ``None`` if there are none."""
    headers: dict[str, Any] = {}
    for path in paths:
        if capture := getattr(import_middleware(path), "capture_headers", None):
            headers |= capture()
    return headers or None


def load_function(key: str, path: str) -> Callable[..., Any]:
    """Import the function that ``PGBROKER[key]`` names."""
    try:
        function: Callable[..., Any] = import_string(path)
    except ImportError as error:
        raise ConfigurationError(
            f"PGBROKER[{key!r}] refers to {path!r}, which cannot be imported ({error})."
        ) from error
    if not callable(function):
        raise ConfigurationError(f"PGBROKER[{key!r}] refers to {path!r}, which is not callable.")
    return function


def load_drop_hook(path: str) -> Callable[..., Any]:
    """Import ``RETENTION["before_drop"]``. Raise ``ConfigurationError`` unless a call would run it."""
    hook = load_function("RETENTION", path)
    where = f"PGBROKER['RETENTION']['before_drop'] refers to {path!r}"
    if inspect.iscoroutinefunction(hook) or inspect.isgeneratorfunction(hook) or inspect.isasyncgenfunction(hook):
        raise ConfigurationError(f"{where}, which is async or a generator. Use a plain function.")
    try:
        inspect.signature(hook).bind(database=None, table=None, partition=None, start=None, end=None)
    except TypeError as error:
        raise ConfigurationError(
            f"{where}, which must accept the keyword arguments database, table, partition, start and end ({error})."
        ) from error
    return hook
