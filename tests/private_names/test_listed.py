"""The package uses no private name and makes no patch beyond those that README.md lists."""

import ast
import json
import os
import re
import subprocess
import sys
from collections import Counter
from functools import cache
from pathlib import Path

import pytest

from tests.private_names.uses import defined_names, find_patches, find_private_names, is_private, walk

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "django_pgbroker"


@cache
def read_sources():
    paths = [*PACKAGE.rglob("*.py"), *(ROOT / "pytest_pgbroker").rglob("*.py")]
    return {os.path.relpath(path, PACKAGE): ast.parse(path.read_text(encoding="utf-8")) for path in paths}


def read_rows():
    """Return the package, names, file and function of each row of the table."""
    page = (ROOT / "tests/private_names/README.md").read_text(encoding="utf-8")
    rows = re.findall(r"^\| ([\w-]+) \| (.+?) \| `(\S+\.py)::(\S+)` \|", page, re.MULTILINE)
    return [(package, re.findall(r"`(\w+)`", names), path, scope) for package, names, path, scope in rows]


def find_unlisted(uses):
    """A use outside a function, such as an import, only has to be in the listed file."""
    listed = {(path, each, name) for _, names, path, scope in read_rows() for name in names for each in (scope, "")}
    return sorted(set(uses) - listed)


def test_every_private_name_and_patch_is_listed():
    own = {name for tree in read_sources().values() for name in defined_names(tree)}
    uses = [
        (path, *use)
        for path, tree in read_sources().items()
        for use in (*find_private_names(tree, own), *find_patches(tree))
    ]

    assert find_unlisted(uses) == [], "use a public API, or see tests/private_names/README.md"


def test_each_private_name_is_behind_one_function():
    counts = Counter((package, name) for package, names, *_ in read_rows() for name in names if is_private(name))

    assert counts.most_common(1)[0][1] == 1


def test_each_listed_name_is_still_used():
    for _, names, path, scope in read_rows():
        source = ast.unparse(next((node for each, node in walk(read_sources()[path]) if each == scope), ast.Pass()))
        assert [name for name in names if name not in source] == [], (path, scope)


@pytest.mark.parametrize(
    ("source", "name"),
    [
        ("def f(request): return request._payload", "_payload"),
        ("def f(block): return getattr(block, '_from_testcase', False)", "_from_testcase"),
        ("def f(pool): return vars(pool)['_check']", "_check"),
        ("class A(B):\n def f(self): return self._lookup()", "_lookup"),
        ("from celery._state import default_app", "_state"),
        ("import logging\ndef f(): logging.Logger.handle = f", "handle"),
        ("from celery import Task\ndef f(): setattr(Task, 'delay', f)", "delay"),
        ("def f(parser): parser.__class__ = Parser", "__class__"),
    ],
)
def test_a_new_use_is_found(source, name):
    tree = ast.parse(source)

    assert [found for _, found in (*find_private_names(tree, set()), *find_patches(tree))] == [name]


@pytest.mark.slow
def test_the_loaded_package_has_only_the_listed_overrides_and_replaces_no_function():
    environment = os.environ | {"DJANGO_SETTINGS_MODULE": "example_project.settings"}
    command = [sys.executable, "-m", "tests.private_names.loaded_code"]

    overrides, patches = json.loads(subprocess.check_output(command, cwd=ROOT, env=environment, timeout=120))

    assert overrides
    assert (find_unlisted(map(tuple, overrides)), patches) == ([], [])
