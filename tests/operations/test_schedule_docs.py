"""Run the code and commands in docs/write/schedules.md, in order, and compare the output shown there."""

import re
import shlex
from collections import Counter
from pathlib import Path

import pytest

from django_pgbroker.domain.schedules.occurrence_states import Cause
from django_pgbroker.domain.schedules.spec import Overlap
from django_pgbroker.models import Schedule, ScheduleRun
from django_pgbroker.registry import registry
from tests.fixtures.schedules import NOON
from tests.management.commands import run

PAGE = (Path(__file__).resolve().parents[2] / "docs/write/schedules.md").read_text(encoding="utf-8")
BLOCKS = re.findall(r"^```(python|console)\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)


@pytest.fixture
def handlers(schedules):
    schedules.set_clock(NOON)
    yield
    for name in ("shop.report", "shop.poll", "shop.export_hour"):
        registry.forget(name)


def execute(code, names, settings):
    exec(compile(code, "docs/write/schedules.md", "exec"), names)
    if "PGBROKER" in names:
        settings.PGBROKER = {**settings.PGBROKER, **names.pop("PGBROKER")}


def words_of(output):
    """Split the output into words, so that column widths are ignored."""
    return [line.split() for line in output.splitlines()]


def run_commands(text):
    """Run each command, and check that it succeeds and prints the output shown below it."""
    for shown in re.split(r"^\$ python manage.py ", text, flags=re.MULTILINE)[1:]:
        line, _, output = shown.partition("\n")
        command, *arguments = shlex.split(line)
        ran = run(command, *arguments)
        assert ran.status == 0, (line, ran.error)
        assert not output or words_of(output) == words_of(ran.out)


def test_code_and_commands_run_in_order(handlers, settings):
    names = {}
    for kind, text in BLOCKS:
        execute(text, names, settings) if kind == "python" else run_commands(text)

    assert set(Schedule.objects.values_list("name", "owner")) == {
        ("shop.report", "code"), ("poll-acme", "code"), ("nightly", "code"), ("poll-globex", None),
    }  # fmt: skip
    causes = Counter(ScheduleRun.objects.values_list("schedule__name", "cause"))
    assert causes == {("poll-globex", Cause.MANUAL): 1, ("shop.report", Cause.BACKFILL): 5}


def test_page_lists_every_overlap_policy_and_cause():
    assert re.findall(r"^\| `(\w+)`(?: \(default\))? \| (?:is|are) ", PAGE, re.MULTILINE) == list(Overlap)
    for cause in Cause:
        assert f"`{cause.label}`" in PAGE
