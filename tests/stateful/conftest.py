"""The database fixture for the stateful tests."""

from collections.abc import Iterator

import pytest

from tests.stateful.database import HistoryDatabase


@pytest.fixture
def broker(broker_database: None) -> Iterator[HistoryDatabase]:
    made = HistoryDatabase()
    yield made
    made.close()
