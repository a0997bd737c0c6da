"""Run the django_pgbroker code in the blocks and tables of the pages about Celery."""

import re
import shlex
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from django.core.management import load_command_class

import django_pgbroker as broker
from django_pgbroker.conf import get_settings
from django_pgbroker.models import Job
from django_pgbroker.registry import registry
from django_pgbroker.testing import run_jobs

PAGE = "\n".join(path.read_text() for path in sorted((Path(__file__).parents[2] / "docs").glob("*/celery*.md")))


def table(heading):
    """Return the code that each cell starts with, or an empty string, for the rows under a heading."""
    section = PAGE.split(f"## {heading}\n")[1].split("\n##")[0]
    rows = re.findall(r"^\|(.*)\|$", section, re.MULTILINE)[2:]
    assert rows
    return [[cell.split("`")[1] if cell.startswith(" `") else "" for cell in row.split("|")] for row in rows]


@pytest.fixture
def page(broker_database, settings):
    settings.PGBROKER, settings.TIME_ZONE = {}, "UTC"
    before = set(registry.names())
    scope = {"__name__": "celery_page"}
    for block in re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL):
        if "from celery" not in block and "# settings.py" not in block:
            exec(block, scope)
    yield {name: getattr(broker, name) for name in broker.__all__} | scope
    for name in set(registry.names()) - before:
        registry.forget(name)


def test_defaults(page):
    listed = eval(f"dict({', '.join(row[2] for row in table('Defaults that differ') if row[2])})", page)
    page["add"].enqueue(1, 2)
    job = Job.objects.get()

    assert listed == {
        "max_attempts": job.max_attempts,
        "retry": page["add"].retry_policy,
        "timeout": job.timeout_seconds,
        "queue": job.queue.name,
        "priority": job.priority,
        "store_result": page["add"].store_result,
    }
    assert f"{get_settings().retention_days} days" in PAGE


def test_options_work_and_errors_recommend_the_same_ones(page):
    def handler(): ...

    handler.__qualname__ = "handler"
    for theirs, ours in table("Task options"):
        registry.forget(eval(f"job({ours})", page)(handler).name)
        if theirs != ours:
            with pytest.raises(broker.ConfigurationError) as raised:
                eval(f"job({theirs})", page)(handler)
            assert re.search(rf"\b{ours.partition('=')[0]}\b", str(raised.value))
            assert "Choices are" not in str(raised.value)


def test_inside_a_task(page):
    *expressions, retry = [ours for _, ours in table("Inside a task")]
    values = []

    @broker.job("celery_page.inside")
    def inside(ctx):
        values.extend(eval(each, {"ctx": ctx}) for each in expressions)
        exec(retry, page)

    handle = inside.enqueue()
    run_jobs(raise_errors=False)
    assert values[:2] == [handle.id, 0]
    assert handle.status() is broker.JobState.SCHEDULED


def test_calls(page):
    done = page["send_receipt"].enqueue(7)
    run_jobs()
    page |= {"when": datetime.now(UTC) + timedelta(days=1), "job_id": done.id}
    *calls, status, wait, cancel = table("Calls and results")

    for theirs, ours in calls:
        state = eval(ours, page).status()
        if re.match(r"send_receipt\.(delay|apply_async)\(", theirs):
            assert eval(theirs, page).status() is state
    assert eval(status[1], {"handle": done}) is broker.JobState.COMPLETED
    assert eval(wait[1], {"handle": done}) == "Receipt 7, attempt 1"
    assert eval(cancel[1], {"handle": page["add"].enqueue(1, 2)}) is broker.CancelResult.CANCELLED


def test_workflows(page):
    for _, ours, result in table("Chains, groups and chords"):
        handle = eval(ours, page)
        run_jobs()
        assert (handle.results() if ours.startswith("group") else handle.result()) == eval(result)


def test_schedules(page):
    def next_runs(code):
        recurrence = eval(code, page).declare("a").spec.recurrence
        return [f"{run:%m-%d %H:%M}" for run in recurrence.list_next(datetime(2027, 1, 1, 1, 1, tzinfo=UTC), 2)]

    assert [next_runs(ours) for _, ours in table("Schedules")] == [
        ["01-04 09:00", "02-01 09:00"],
        ["01-01 07:30", "01-04 07:30"],
        ["01-01 02:00", "01-01 22:00"],
        ["01-01 01:05", "01-01 01:10"],
    ]
    assert next_runs('cron("0 9 1-7 * mon")') == ["01-01 09:00", "01-02 09:00"]


@pytest.mark.parametrize("line", [ours for _, ours in table("Commands") if ours])
def test_commands(line):
    name, *arguments = shlex.split(line)
    parser = load_command_class("django_pgbroker", name).create_parser("manage.py", name)
    assert parser.parse_known_args(arguments)[1] == []
