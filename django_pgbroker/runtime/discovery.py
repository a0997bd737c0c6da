"""Import the modules in ``JOB_MODULES``, and find modules with jobs that are missing from it."""

import re
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from importlib import import_module
from itertools import chain
from pathlib import Path

from django.apps import apps
from django.utils.module_loading import autodiscover_modules

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.registry import registry

_DEFINES_JOB = re.compile(rb"^@(?:\w*pgbroker\.)?job\b", re.MULTILINE)
_IGNORED = re.compile(r"migrations|conftest|tests?|test_.*|.*_tests?")


def discover() -> None:
    """Import the modules that define job types."""
    for name in get_settings().job_modules:
        if "." not in name:
            autodiscover_modules(name)
            continue
        try:
            import_module(name)
        except ModuleNotFoundError as error:
            if not f"{name}.".startswith(f"{error.name}."):
                raise
            raise ConfigurationError(
                f"PGBROKER['JOB_MODULES'] contains {name!r}, which does not exist. Fix the dotted path."
            ) from error
    import_module("django_pgbroker.jobs")
    registry.startup_modules.update(list(sys.modules))


def _defines_job(source: bytes) -> bool:
    return b"django_pgbroker" in source and bool(_DEFINES_JOB.search(source))


def find_undiscovered(is_needed: Callable[[bytes], bool] = _defines_job) -> Iterator[str]:
    """Yield the modules whose source ``is_needed`` by workers, but that weren't imported when Django started.

    The files are read instead of imported, because an import could have side effects. Of a third-party app, only
    ``jobs`` is read.
    """
    for app in apps.get_app_configs():
        folder = Path(app.path)
        if app.name == "django_pgbroker":
            continue
        is_package = {"site-packages", "dist-packages"} & set(folder.parts)
        patterns = ("jobs.py", "jobs/*.py") if is_package else ("*.py", "*/*.py")
        for path in chain.from_iterable(map(folder.glob, patterns)):
            parts = path.relative_to(folder).with_suffix("").parts
            module = ".".join((app.name, *parts)).removesuffix(".__init__")
            if module in registry.startup_modules or any(map(_IGNORED.fullmatch, parts)):
                continue
            with suppress(OSError):
                if is_needed(path.read_bytes()):
                    yield module
