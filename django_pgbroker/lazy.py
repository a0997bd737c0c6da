"""Import modules on first use, so that ``django.setup()`` loads only what every process needs."""

import sys
from collections.abc import Callable, Mapping
from typing import Any

from django.utils.module_loading import import_string


def lazy_function(path: str) -> Callable[..., Any]:
    """Return a function that imports and calls the function at the dotted ``path``."""

    def call(*args: Any, **kwargs: Any) -> Any:
        return import_string(path)(*args, **kwargs)

    call.__module__, _, call.__name__ = path.rpartition(".")
    call.__qualname__ = call.__name__
    return call


def lazy_exports(package: str, paths: Mapping[str, str]) -> tuple[Callable[[str], Any], Callable[[], list[str]]]:
    """Return ``__getattr__`` and ``__dir__`` for a package. ``paths`` maps each exported name to its dotted path."""
    namespace = vars(sys.modules[package])

    def get(name: str) -> Any:
        if name not in paths:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return namespace.setdefault(name, import_string(paths[name]))

    return get, lambda: sorted({*namespace, *paths})
