"""Import modules on first use, so that ``django.setup()`` loads only what every process needs."""

from collections.abc import Callable
from typing import Any

from django.utils.module_loading import import_string


def lazy_function(path: str) -> Callable[..., Any]:
    """Return a function that imports and calls the function at the dotted ``path``."""

    def call(*args: Any, **kwargs: Any) -> Any:
        return import_string(path)(*args, **kwargs)

    call.__module__, _, call.__name__ = path.rpartition(".")
    call.__qualname__ = call.__name__
    return call
