import pytest

from tests.maintenance.connections import gateway, rows
from tests.worker.handlers import declare, gate
from tests.worker.workers import quick_settings, run_until_empty, start

__all__ = ["declare", "gate", "gateway", "quick_settings", "rows", "run_until_empty", "start"]


@pytest.fixture
def taking(declare):
    def taking(annotation, **options):
        def report(value=None): ...

        report.__annotations__["value"] = annotation
        return declare("tests.report", **options)(report)

    return taking
