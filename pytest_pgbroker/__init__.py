"""The pytest plugin of django_pgbroker. Disable it with ``-p no:pgbroker``.

pytest loads it in every project that shares the environment. It is a separate package so that it imports neither Django
nor psycopg until a test needs them.
"""

# ruff: noqa: PLC0415

import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from django_pgbroker.testing import FrozenClock


@pytest.fixture
def broker_clock(db: None) -> Iterator["FrozenClock"]:
    """Freeze django_pgbroker's clock for this test. See `django_pgbroker.testing.freeze_clock()`."""
    from django_pgbroker.testing import freeze_clock

    with freeze_clock() as clock:
        yield clock


@pytest.fixture(autouse=True)
def _pgbroker_cleanup(request: pytest.FixtureRequest) -> Iterator[None]:
    """Forget the last test's messages. Call ``reset_broker()`` after a transactional test, if ``flush`` hasn't."""
    if recorded := sys.modules.get("django_pgbroker.runtime.sent_messages"):
        recorded.forget_messages()
    if "django_pgbroker.models" not in sys.modules or "django_db_blocker" not in request.fixturenames:
        yield
        return
    blocker = request.getfixturevalue("django_db_blocker")
    if cleanup := sys.modules.get("django_pgbroker.testing.cleanup"):
        cleanup.flushed.clear()
    yield
    if _is_transactional(request):
        from django_pgbroker.testing.cleanup import reset_if_installed

        with blocker.unblock():
            reset_if_installed()


def _is_transactional(request: pytest.FixtureRequest) -> bool:
    from django.test import TestCase, TransactionTestCase

    if request.cls and issubclass(request.cls, TransactionTestCase):
        return not issubclass(request.cls, TestCase)
    if {"transactional_db", "live_server"} & set(request.fixturenames):
        return True
    marker = request.node.get_closest_marker("django_db")
    return bool(marker) and any([*marker.args[:2], *map(marker.kwargs.get, ("transaction", "reset_sequences"))])
