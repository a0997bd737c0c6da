"""docs/reference/options.md matches the code in every option name, default and bound."""

import inspect
import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, Unpack, get_args, get_origin

import pytest

from django_pgbroker import (
    Cancel,
    ConfigurationError,
    Discard,
    InvalidName,
    InvalidOption,
    JobContext,
    Retry,
    Snooze,
    aenqueue,
    enqueue,
    job,
)
from django_pgbroker.conf import Settings
from django_pgbroker.domain.options import JobOptions
from django_pgbroker.operations.enqueue.prepare import resolve_options
from django_pgbroker.operations.job_types import DeclaredJob
from django_pgbroker.registry import JobType, registry
from tests.worker.claims import make_claim
from tests.worker.links import make_fake_context

PAGE = Path(__file__).resolve().parents[1] / "docs/reference/options.md"
DECLARED, GIVEN = re.split(r"^## ", PAGE.read_text(), flags=re.MULTILINE)[1:3]
REFUSED = (ConfigurationError, InvalidName, InvalidOption)


def table(section: str) -> dict[str, list[str]]:
    """Return a mapping of each option to its default and bounds."""
    rows = (line[1:].split("|") for line in section.splitlines() if re.match(r"\| `\w+` \|", line))
    return {row[0].strip("` "): [row[1].strip(), row[2].strip()] for row in rows}


def keywords(function: Callable[..., Any]) -> list[str]:
    parameters = inspect.signature(function).parameters.values()
    unpacked = [get_args(each.annotation)[0] for each in parameters if get_origin(each.annotation) is Unpack]
    named = [each.name for each in parameters if each.kind is each.KEYWORD_ONLY]
    return [*(name for options in unpacked for name in options.__annotations__), *named]


def bounded(section: str) -> list[tuple[str, str]]:
    return [(name, bounds) for name, (_, bounds) in table(section).items() if bounds]


def values(bounds: str) -> tuple[list[Any], list[Any]]:
    """Return the values at the bounds, and the values just beyond them."""
    found = re.fullmatch(r"(-?[\d,]+) to ([\d,]+)( characters)?", bounds)
    assert found, bounds
    low, high = (int(bound.replace(",", "")) for bound in found.groups()[:2])
    if found.group(3):
        return ["x" * low, "x" * high], ["x" * (low - 1), "x" * (high + 1)]
    return [low, high], [low - 1, high + 1]


def declare(**options: Any) -> JobType:
    if "chunk_wait" in options:
        options["chunk"] = 2
    if "chunk" in options:
        options["arguments"] = dict
    handler = (lambda jobs: None) if "chunk" in options else (lambda: None)
    declared = job("tests.options.declared", **options)(handler)
    registry._by_name.pop("tests.options.declared")
    return declared


_WITHOUT_DEFAULT = (
    "statement_timeout", "lock_timeout", "heartbeat_timeout", "max_interruptions", "executor", "breaker",
)  # fmt: skip


def test_page_lists_job_type_options_in_order():
    assert list(table(DECLARED)) == keywords(job)


def test_page_lists_options_of_using_enqueue_and_aenqueue_in_order():
    assert list(table(GIVEN)) == keywords(DeclaredJob.using) == keywords(enqueue) == keywords(aenqueue)


def test_documented_job_type_defaults_are_correct():
    for name, (default, _) in table(DECLARED).items():
        in_code = inspect.signature(job).parameters[name].default
        if default == "none":
            assert in_code is None
            assert not hasattr(Settings(), setting_for(name).lower())
        else:
            assert default == (f"`{setting_for(name)}`" if in_code is None else f"`{in_code!r}`")


def setting_for(name: str) -> str:
    named = {
        "timeout": "DEFAULT_TIMEOUT_SECONDS",
        "max_snoozes": "MAX_SNOOZES",
        "quarantine_after": "QUARANTINE_AFTER_DEATHS",
    }
    return named.get(name, f"DEFAULT_{name.upper()}")


@pytest.mark.parametrize(
    ("setting", "value", "attribute"),
    [
        ("default_queue", "other", "queue"),
        ("default_priority", 7, "priority"),
        ("default_max_attempts", 7, "max_attempts"),
        ("default_timeout_seconds", 7, "timeout_seconds"),
    ],
)
def test_unset_option_falls_back_to_documented_setting(setting, value, attribute):
    assert f"`{setting.upper()}`" in DECLARED

    spec = resolve_options(declare(), JobOptions(), replace(Settings(), **{setting: value}))

    assert getattr(spec, attribute) == value


def test_unset_enqueue_options_have_documented_defaults():
    declared_options = {"queue": "q", "priority": 3, "max_attempts": 4, "timeout": 5}
    spec = resolve_options(declare(**declared_options), JobOptions(), Settings())

    assert {name for name, (default, _) in table(GIVEN).items() if default == "the job type's"} == set(declared_options)
    assert (spec.queue, spec.priority, spec.max_attempts, spec.timeout_seconds) == ("q", 3, 4, 5)
    assert table(GIVEN)["tenant"][0] == f"`{spec.tenant}`"
    nothing = [spec.available, spec.expires, spec.deadline]
    assert all(instant.seconds is None and instant.at is None for instant in nothing)
    assert (spec.correlation_id, spec.created_by) == (None, None)


@pytest.mark.parametrize(("name", "bounds"), bounded(DECLARED))
def test_documented_job_type_option_bounds_are_enforced(name, bounds):
    allowed, refused = values(bounds)
    for value in allowed:
        declare(**{name: value})
    for value in refused:
        with pytest.raises(REFUSED):
            declare(**{name: value})


@pytest.mark.parametrize(("name", "bounds"), bounded(GIVEN))
def test_documented_enqueue_option_bounds_are_enforced(name, bounds):
    allowed, refused = values(bounds)
    for value in allowed:
        resolve_options(declare(), JobOptions(**{name: value}), Settings())
    for value in refused:
        with pytest.raises(REFUSED):
            resolve_options(declare(), JobOptions(**{name: value}), Settings())


def test_api_page_lists_every_job_context_attribute():
    made = {*vars(JobContext), *vars(make_fake_context(make_claim()))}
    own = {name for name in made if not name.startswith("_")}
    entry = PAGE.with_name("api.md").read_text().partition("\n### `JobContext`\n")[2].partition("\n### ")[0]
    attributes = re.findall(r"^- `(\w+)`", entry.partition("\n#### ")[0], re.MULTILINE)
    assert {*attributes, *re.findall(r"^#### `JobContext\.(\w+)`", entry, re.MULTILINE)} == own


@pytest.mark.parametrize("directive", [Retry, Snooze, Cancel, Discard])
def test_page_shows_signature_of_each_directive(directive):
    bare = inspect.signature(directive).replace(return_annotation=inspect.Signature.empty)
    parameters = [each.replace(annotation=each.empty) for each in bare.parameters.values()]
    shown = str(bare.replace(parameters=parameters)).replace("'", '"')
    assert f"| `{directive.__name__}{shown}` |" in (PAGE.parents[1] / "write/failures.md").read_text()
