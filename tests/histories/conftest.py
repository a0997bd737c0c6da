"""The database fixture for the stateful tests."""

from collections.abc import Iterator

import pytest

from tests.histories.database import HistoryDatabase

pytest.register_assert_rewrite(
    "tests.histories.machine", "tests.histories.limit_machine", "tests.histories.feature_machine"
)


@pytest.fixture
def broker(broker_database: None) -> Iterator[HistoryDatabase]:
    made = HistoryDatabase()
    yield made
    made.close()
