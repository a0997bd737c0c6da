"""The database fixture for the stateful tests."""

from collections.abc import Iterator

import pytest

from tests.stateful.database import HistoryDatabase

pytest.register_assert_rewrite(
    "tests.stateful.machine", "tests.stateful.limit_machine", "tests.stateful.feature_machine"
)


@pytest.fixture
def broker(broker_database: None) -> Iterator[HistoryDatabase]:
    made = HistoryDatabase()
    yield made
    made.close()
