import pytest

from django_pgbroker.inline.memory import forget_all
from django_pgbroker.testing import run_jobs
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


@pytest.fixture(params=["worker", "run_jobs", "inline"])
def run(request, settings, run_until_empty):
    """Run the waiting jobs in one of three ways."""
    if request.param == "inline":
        settings.PGBROKER = {"INLINE": True}
    runners = {"worker": run_until_empty, "run_jobs": lambda: run_jobs(raise_errors=False), "inline": lambda: None}
    yield runners[request.param]
    forget_all()
