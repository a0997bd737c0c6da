"""What the pages about dependencies and run groups show can be run as it stands, in the order in which they show it."""

import re
from datetime import timedelta
from pathlib import Path

import pytest

from django_pgbroker import DependencyRefused, job
from django_pgbroker.models import ArchivedJob, Job, RunGroup, Signal
from django_pgbroker.registry import registry
from tests import factories
from tests.worker.handlers import gate
from tests.worker.workers import quick_settings, run_until_empty, start

__all__ = ["gate", "quick_settings", "run_until_empty", "start"]

DOCS = Path(__file__).resolve().parents[2] / "docs/how-to"

#: The jobs that the pages speak of, by their Python names.
HANDLERS = {
    "load_orders": ("shop.load_orders", lambda day: None),
    "bill_orders": ("shop.bill_orders", lambda day="", region="": None),
    "ship": ("shop.ship", lambda order_id: None),
    "report": ("shop.report", lambda day: None),
    "alarm": ("shop.alarm", lambda name: None),
    "import_file": ("shop.import_file", lambda path: None),
}


@pytest.fixture
def handlers(broker_database):
    yield {name: job(type_name)(handler) for name, (type_name, handler) in HANDLERS.items()}
    for type_name, _ in HANDLERS.values():
        registry.forget(type_name)


def run(page, names):
    for block in re.findall(r"```python\n(.*?)```", (DOCS / page).read_text(), re.DOTALL):
        exec(block, names)


def test_the_page_about_dependencies_is_true(handlers):
    names = {**handlers, "timedelta": timedelta}
    run("dependencies.md", names)
    assert Job.objects.count() == 4
    assert Signal.objects.get().name == "paid-order-7"


def test_the_page_about_run_groups_is_true(handlers):
    names = dict(handlers)
    run("run-groups.md", names)
    dead = factories.ArchivedJobFactory(dead=True, error_message="no such region")
    RunGroup.objects.filter(name="daily-2030-06-01").update(culprit_id=dead.pk)
    assert names["describe_failure"]("daily-2030-06-01").endswith(
        f"job {dead.pk} ({dead.job_type.name}): no such region"
    )
    assert sorted(RunGroup.objects.values_list("name", flat=True)) == ["daily-2030-06-01", "import-7"]
    assert not RunGroup.objects.filter(sealed_at=None).exists()
    assert Job.objects.count() == 6


def test_the_page_about_chains_groups_and_chords_is_true(run_until_empty):
    try:
        run("canvas.md", {})
        assert Job.objects.count() == 2 + 2 + 3 + 2 + 3
        assert RunGroup.objects.count() == 3
        run_until_empty()
        merged = ArchivedJob.objects.filter(job_type__name="shop.merge").order_by("pk")
        assert list(merged.values_list("result", flat=True)) == [11, 22, 11]
    finally:
        for type_name in ("shop.fetch", "shop.merge"):
            registry.forget(type_name)


def test_the_page_lists_every_refusal_with_its_code():
    rows = dict(re.findall(r"^\| `(\w+)` \| `(\w+)` \|", (DOCS / "dependencies.md").read_text(), re.MULTILINE))
    assert rows == {each.__name__: each.code for each in DependencyRefused.__subclasses__()}
