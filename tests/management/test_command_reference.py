"""The command reference is up to date and documents every JSON key."""

import argparse
import re
from collections.abc import Iterator

import pytest
from django.core.management import get_commands, load_command_class
from django.utils import timezone

from django_pgbroker import open_breaker
from django_pgbroker.domain.schedules.spec import read_schedule
from django_pgbroker.management.errors import ExitCode
from tests import factories
from tests.management.commands import audit, run
from tools.write_reference import COMMANDS_PAGE, EVERYDAY_COMMANDS

PAGE = COMMANDS_PAGE.read_text(encoding="utf-8")
COMMAND_NAMES = sorted(
    name for name, app in get_commands().items() if app == "django_pgbroker" and name.startswith("pgbroker_")
)


def parsers_of(name: str) -> Iterator[tuple[str, argparse.ArgumentParser]]:
    parser = load_command_class("django_pgbroker", name).create_parser("manage.py", name)
    yield "", parser
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            yield from action.choices.items()


def section_of(name: str) -> str:
    found = re.search(rf"^## {name}\n(.*?)(?=^## |\Z)", PAGE, re.MULTILINE | re.DOTALL)
    assert found, f"docs/reference/commands.md has no section {name}"
    return found[1]


def test_page_starts_with_the_everyday_commands_and_has_every_command():
    names = re.findall(r"^## (pgbroker_\w+)$", PAGE, re.MULTILINE)

    assert (names[:5], sorted(names)) == (list(EVERYDAY_COMMANDS), COMMAND_NAMES)


@pytest.mark.parametrize(
    "name",
    [
        "pgbroker_jobs",
        "pgbroker_redrive",
        "pgbroker_queues",
        "pgbroker_workers",
        "pgbroker_errors",
        "pgbroker_breakers",
        "pgbroker_limits",
        "pgbroker_types",
        "pgbroker_groups",
        "pgbroker_signals",
        "pgbroker_schedules",
    ],
)
def test_every_help_has_examples_and_the_exit_codes(name):
    for subcommand, parser in parsers_of(name):
        text = parser.format_help()
        assert f"manage.py {name} {subcommand}".strip() in parser.epilog
        assert all(re.search(rf"^ +{code} +\w", text, re.M) for code in ExitCode)


@pytest.mark.django_db
def test_every_json_key_is_documented():
    live, dead = factories.JobFactory(running=True), factories.ArchivedJobFactory(dead=True)
    factories.ExecutionFactory(failed=True, job_id=dead.pk)
    factories.JobStepFactory(job_id=dead.pk)
    audit(target={"jobs": [dead.pk]})
    audit(target={"error": f"{dead.fingerprint:016x}"})
    factories.ErrorGroupMemberFactory(fingerprint=factories.ErrorGroupFactory(fingerprint=dead.fingerprint).fingerprint)
    factories.WorkerFactory(heartbeat_at=timezone.now())
    breaker = factories.BreakerFactory(job_type_ids=[live.job_type_id])
    open_breaker(breaker.name, actor="ada")
    group = factories.RunGroupFactory(member_count=2)
    for member in (factories.JobFactory(run_group=group), factories.ArchivedJobFactory(run_group=group, dead=True)):
        factories.JobDependencyFactory(job_id=member.pk, depends_on_group=factories.RunGroupFactory(parent=group))
    for callback in (None, 1):
        waiting = factories.JobFactory()
        factories.JobDependencyFactory(job_id=waiting.pk, depends_on_group=group, callback=callback)
    audit(target={"run_group": group.pk})
    factories.JobDependencyFactory(job_id=live.pk, signal="paid", tenant=live.tenant)
    factories.SignalFactory(tenant=live.tenant)
    missed = {"count": 2, "is_exact": True, "first": "2026-11-30T06:00:00+00:00", "last": "2026-11-30T07:00:00+00:00"}
    arguments = {"job": "tests.add", "arguments": {"left": 1, "right": 2}, "every": 3_600, "tz": "UTC"}
    schedule = factories.ScheduleFactory(definition=read_schedule(arguments).as_json())
    factories.ScheduleRunFactory(schedule=schedule, job_id=live.pk, details={"missed": missed})
    runs = [
        ("pgbroker_jobs", ["list"]),
        ("pgbroker_jobs", ["show", str(dead.pk)]),
        ("pgbroker_jobs", ["show", str(live.pk)]),
        ("pgbroker_errors", ["list"]),
        ("pgbroker_errors", ["show", f"{dead.fingerprint:016x}"]),
        ("pgbroker_audit", []),
        ("pgbroker_roles", ["--dry-run"]),
        ("pgbroker_status", []),
        ("pgbroker_queues", ["list"]),
        ("pgbroker_queues", ["set", live.queue.name, "--ageing", "7"]),
        ("pgbroker_workers", ["list"]),
        ("pgbroker_breakers", ["list"]),
        ("pgbroker_breakers", ["show", breaker.name]),
        ("pgbroker_groups", ["list"]),
        ("pgbroker_groups", ["show", group.name]),
        ("pgbroker_groups", ["graph", group.name]),
        ("pgbroker_signals", ["list"]),
        ("pgbroker_schedules", ["list"]),
        ("pgbroker_schedules", ["show", schedule.name]),
        ("pgbroker_schedules", ["next", "--within", "7d"]),
        ("pgbroker_schedules", ["check", "--cron", "0 7 * * *", "--tz", "Europe/Berlin"]),
        ("pgbroker_schedules", ["backfill", schedule.name, "--from", "2d", "--to", "1d", "--dry-run"]),
        ("pgbroker_schedules", ["sync"]),
        ("pgbroker_types", ["list"]),
        ("pgbroker_types", ["show", live.job_type.name]),
    ]
    for name, arguments in runs:
        ran = run(name, *arguments, "--json")
        assert ran.out, ran.error
        for key in keys_of(ran.json):
            assert key in list_keys(section_of(name) + section_of(SHARED.get(name, name))), (name, key)
    for key in keys_of(run("pgbroker_jobs", "cancel", str(live.pk), str(dead.pk), "--yes", "--json").json):
        assert f"`{key}`" in PAGE, key


#: Commands that also print the JSON keys of another command.
SHARED = {
    "pgbroker_jobs": "pgbroker_audit",
    "pgbroker_errors": "pgbroker_audit",
    "pgbroker_groups": "pgbroker_audit",
    "pgbroker_schedules": "pgbroker_audit",
    "pgbroker_queues": "pgbroker_status",
    "pgbroker_workers": "pgbroker_status",
}

#: The values under these keys are stored data, so their own keys aren't documented.
STORED = {"arguments", "headers", "result", "target", "before", "after", "payload", "definition", "policies"}


def list_keys(section: str) -> set[str]:
    """Return the words in backticks, and those in the text that the page copies from ``--help``."""
    copied = " ".join(re.findall(r"```text\n(.*?)```", section, re.DOTALL))
    return {*re.findall(r"`(\w+)`", section), *re.findall(r"\w+", copied)}


def keys_of(value: object) -> set[str]:
    if isinstance(value, list):
        return set().union(*map(keys_of, value))
    if isinstance(value, dict):
        return set(value).union(*(keys_of(value[key]) for key in value if key not in STORED))
    return set()
