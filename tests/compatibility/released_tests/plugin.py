"""Select the tests of a release that use only its public API, and expect the listed differences."""

import pkgutil
import sys
from types import ModuleType
from unittest import mock

import pytest

from tests.compatibility.released_tests.differences import DIFFERENCES
from tests.compatibility.released_tests.references import PACKAGE, References

#: Shared fixtures may use private names to set a test up. These hand private objects to the test.
PRIVATE_FIXTURES = {"connect", "gateway", "harness", "job_rows", "make_harness", "other_gateway"}

#: The drill fails if it would skip more than this share of its tests.
MAX_SKIPPED = 0.1


def pytest_sessionstart(session):
    session.config.pluginmanager.register(Selection(session.config.rootpath))


class Selection:
    def __init__(self, folder):
        self.references = References(folder)
        self.removed = {each for each in self.references.find_private(*self.references.uses) if not exists(each)}
        for path in sorted(self.removed):
            stand_in(path, mock.MagicMock(name=path))

    def find_private(self, *functions):
        name_module = self.references.name_module
        return self.references.find_private(
            *(
                f"{name_module(sys.modules[each.__module__].__file__)}.{each.__qualname__.split('.')[0]}"
                for each in functions
            )
        )

    def pytest_collection_modifyitems(self, config, items):
        selected, others, skipped = [], [], 0
        for item in items:
            fixtures = {name: each[-1].func for name, each in item._fixtureinfo.name2fixturedefs.items()}
            taken = [fixtures[name] for name in item._fixtureinfo.argnames if name in fixtures]
            own = [each for each in taken if each.__module__ == item.function.__module__]
            if PRIVATE_FIXTURES & {*item._fixtureinfo.argnames} or self.find_private(item.function, *own):
                others.append(item)
                continue
            selected.append(item)
            if removed := self.find_private(*fixtures.values()) & self.removed:
                item.add_marker(pytest.mark.skip(f"A fixture needs the private name {min(removed)}."))
                skipped += 1
            for reason, tests in DIFFERENCES.items():
                if {item.nodeid, item.nodeid.partition("[")[0]} & {f"tests/{each}" for each in tests}:
                    item.add_marker(pytest.mark.xfail(reason=reason, strict=True))
        if skipped > MAX_SKIPPED * len(selected):
            raise pytest.UsageError(f"{skipped} tests have outdated fixtures. Add the fixtures' files to CURRENT.")
        config.hook.pytest_deselected(items=others)
        items[:] = selected


def exists(path):
    try:
        pkgutil.resolve_name(path)
    except (ImportError, AttributeError):
        return False
    return True


def stand_in(path, value):
    """Replace a private name that has been removed, so that the other tests of a file can still be imported."""
    parent, _, name = path.rpartition(".")
    if parent != PACKAGE and (not exists(parent) or isinstance(pkgutil.resolve_name(parent), mock.Mock)):
        sys.modules[parent] = ModuleType(parent)
        stand_in(parent, sys.modules[parent])
    setattr(pkgutil.resolve_name(parent), name, value)
