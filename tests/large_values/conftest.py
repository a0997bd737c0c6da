import sys

import pytest
from django.db import connection

from django_pgbroker.domain import batches
from tests.admin.conftest import operator, receipts
from tests.large_values.values import BATCH
from tests.maintenance.connections import gateway, rows
from tests.worker.handlers import declare, gate
from tests.worker.workers import run_until_empty, start

__all__ = ["declare", "gate", "gateway", "operator", "receipts", "rows", "run_until_empty", "start"]


@pytest.fixture
def small_batches(monkeypatch):
    """Make a batch smaller, so that the tests need less data."""
    monkeypatch.setattr("django_pgbroker.admin.job_sections.BATCH_BYTES", BATCH)  # It is imported on first use.
    for name, module in list(sys.modules.items()):
        if name.startswith("django_pgbroker.") and "BATCH_BYTES" in vars(module) and module is not batches:
            monkeypatch.setattr(module, "BATCH_BYTES", BATCH)
    monkeypatch.setattr(batches, "BATCH_BYTES", BATCH)


@pytest.fixture
def received():
    """The number of bytes that each query on Django's connection has returned."""
    sizes = []

    def measure(execute, text, params, many, context):
        returned = execute(text, params, many, context)
        if found := context["cursor"].cursor.pgresult:
            cells = ((row, column) for row in range(found.ntuples) for column in range(found.nfields))
            sizes.append(sum(len(found.get_value(*cell) or b"") for cell in cells))
        return returned

    with connection.execute_wrapper(measure):
        yield sizes
