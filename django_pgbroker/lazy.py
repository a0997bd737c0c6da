"""Import modules on first use, so that ``django.setup()`` loads only what every process needs."""

import sys
from collections.abc import Callable, Mapping
from importlib import import_module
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
        load: Callable[[str], Any] = import_module if paths[name] == f"{package}.{name}" else import_string
        return namespace.setdefault(name, load(paths[name]))

    return get, lambda: sorted({*namespace, *paths})
