"""Run the code and commands in docs/how-to/schedules.md, in order, and compare the output shown there."""

import re
import shlex
from collections import Counter
from pathlib import Path

import pytest

import django_pgbroker
from django_pgbroker import (
    ActionRefused,
    InvalidSchedule,
    ScheduleExists,
    ScheduleNotFound,
    job,
)
from django_pgbroker.domain.schedules.occurrence_states import Cause
from django_pgbroker.domain.schedules.spec import Overlap
from django_pgbroker.models import Schedule, ScheduleRun
from django_pgbroker.registry import registry
from tests.fixtures.schedules import NOON
from tests.management.commands import run

PAGE = (Path(__file__).resolve().parents[2] / "docs/how-to/schedules.md").read_text(encoding="utf-8")
BLOCKS = re.findall(r"^```(python|console)\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)

#: Job types that the page refers to without defining them.
OTHERS = {
    "shop.load_orders": lambda: None,
    "shop.bill_orders": lambda region: None,
    "shop.alarm": lambda name: None,
}


@pytest.fixture
def handlers(schedules):
    schedules.set_clock(NOON)
    for name, handler in OTHERS.items():
        job(name)(handler)
    yield
    for name in (*OTHERS, "shop.report", "shop.poll", "shop.cleanup"):
        registry.forget(name)


def execute(code, names, settings):
    exec(compile(code, "docs/how-to/schedules.md", "exec"), names)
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
    job("shop.cleanup")(lambda: None)
    names = {}
    for kind, text in BLOCKS:
        if '@job("shop.cleanup")' in text:
            registry.forget("shop.cleanup")
        execute(text, names, settings) if kind == "python" else run_commands(text)

    assert set(Schedule.objects.values_list("name", "owner")) == {
        ("shop.report", "code"), ("poll-acme", "code"), ("poll-small", "code"), ("poll-last", "code"),
        ("cleanup", "code"), ("nightly", "code"), ("poll-globex", None),
    }  # fmt: skip
    causes = Counter(ScheduleRun.objects.values_list("schedule__name", "cause"))
    assert causes == {
        ("shop.report", Cause.MANUAL): 1, ("nightly", Cause.MANUAL): 1, ("nightly", Cause.BACKFILL): 7,
        ("shop.report", Cause.BACKFILL): 5,
    }  # fmt: skip


def test_page_lists_every_overlap_policy_and_cause():
    assert re.findall(r"^\| `(\w+)`(?: \(default\))? \| (?:is|are) ", PAGE, re.MULTILINE) == list(Overlap)
    for cause in Cause:
        assert f"`{cause.label}`" in PAGE


def test_page_lists_error_codes():
    rows = re.findall(r"^\| `(\w+)` \| `(\w+)` \|", PAGE, re.MULTILINE)
    assert [(getattr(django_pgbroker, name), code) for name, code in rows] == [
        (each, each.code) for each in (InvalidSchedule, ScheduleExists, ScheduleNotFound, ActionRefused)
    ]
