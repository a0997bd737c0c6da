"""Run the examples in docs/how-to/workflows.md, in order."""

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

PAGE = (Path(__file__).resolve().parents[2] / "docs/how-to/workflows.md").read_text()

#: The job types that the page refers to, by their Python names.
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


def run(heading, names):
    section = PAGE.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    for block in re.findall(r"```python\n(.*?)```", section, re.DOTALL):
        exec(block, names)


def test_dependency_examples_run(handlers):
    names = {**handlers, "timedelta": timedelta}
    run("Dependencies", names)
    assert Job.objects.count() == 4
    assert Signal.objects.get().name == "paid-order-7"


def test_run_group_examples_run(handlers):
    names = dict(handlers)
    run("Run groups", names)
    dead = factories.ArchivedJobFactory(dead=True, error_message="no such region")
    RunGroup.objects.filter(name="daily-2030-06-01").update(culprit_id=dead.pk)
    assert names["describe_failure"]("daily-2030-06-01").endswith(
        f"job {dead.pk} ({dead.job_type.name}): no such region"
    )
    assert sorted(RunGroup.objects.values_list("name", flat=True)) == ["daily-2030-06-01", "import-7"]
    assert not RunGroup.objects.filter(sealed_at=None).exists()
    assert Job.objects.count() == 6


def test_chain_group_and_chord_examples_run(run_until_empty):
    try:
        run("Chains, groups and chords", {})
        assert Job.objects.count() == 2 + 2 + 3
        assert RunGroup.objects.count() == 2
        run_until_empty()
        totals = ArchivedJob.objects.filter(job_type__name="shop.total").order_by("pk")
        assert list(totals.values_list("result", flat=True)) == [2, 3]
    finally:
        for type_name in ("shop.count_words", "shop.total"):
            registry.forget(type_name)


def test_page_lists_every_dependency_error_with_its_code():
    rows = dict(re.findall(r"^\| `(\w+)` \| `(\w+)` \|", PAGE, re.MULTILINE))
    assert rows == {each.__name__: each.code for each in DependencyRefused.__subclasses__()}
