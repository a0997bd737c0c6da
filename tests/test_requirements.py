"""CI tests the minimum versions that the package declares."""

import re
import tomllib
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
