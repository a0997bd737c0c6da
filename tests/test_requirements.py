"""CI tests the minimum versions that the package declares, and the docs list its dependencies."""

import re
import tomllib
from itertools import chain
from pathlib import Path

from packaging.requirements import Requirement
from packaging.version import Version

ROOT = Path(__file__).parent.parent


def test_oldest_requirements_pin_each_declared_minimum():
    declared = map(Requirement, tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"])
    minimums = {
        each.name: Version(bound.version) for each in declared for bound in each.specifier if bound.operator == ">="
    }
    pinned = dict(re.findall(r"^(\S+)==(\S+)", (ROOT / "requirements/oldest.txt").read_text(), re.MULTILINE))

    assert {"django", "psycopg"} <= set(minimums)
    assert {name: Version(pinned[name]) for name in minimums} == minimums


def test_the_docs_list_each_dependency_and_extra():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    packages = {Requirement(each).name for each in chain(project["dependencies"], *extras.values())} - {"django"}
    _, section = (ROOT / "docs/run/deploy.md").read_text().split("## Dependencies\n")

    assert {*packages, *extras} <= set(re.findall(r"`(\S+)`", section))
