"""``make test``, ``make test-all`` and ``make drill-variants`` together run each test once, apart from the drills."""

import os
import re
import subprocess
import sys

import pytest

TESTS = """
import pytest

@pytest.mark.parametrize("case", [1, pytest.param(2, marks=pytest.mark.drill), "a::b"])
def test_one(case): ...

def test_one_more(): ...
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("--quick -n1", ["a one[1]", "a one[a::b]", "a one_more", "b one[1]", "b one[a::b]"]),
        ("--not-quick", ["c one[1]", "c one_more"]),
        ("--variants", ["b one_more", "c one[a::b]"]),
        ("--quick tests/test_c.py", ["c one[1]", "c one[a::b]", "c one_more"]),
        ("--quick -k one_more", ["a one_more", "b one_more", "c one_more"]),
    ],
)
def test_each_level_runs_its_tests(tmp_path, pytestconfig, arguments, expected):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = drill\naddopts = -m 'not drill' -rp -pxdist")
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests/quick.txt").write_text("# A feature\ntest_a.py\n\ntest_b.py::test_one\n")
    (tmp_path / "tests/variants.txt").write_text("test_b.py::test_one_more\ntest_c.py::test_one[a::b]\n")
    for name in "abc":
        (tmp_path / f"tests/test_{name}.py").write_text(TESTS)
    env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    env |= {
        "PYTHONPATH": str(pytestconfig.rootpath),
        "PYTEST_PLUGINS": "tests.fixtures.levels",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    }

    output = subprocess.check_output([sys.executable, "-m", "pytest", *arguments.split()], cwd=tmp_path, env=env)

    assert sorted(map(" ".join, re.findall(r"PASSED tests/test_(\w)\.py::test_(\S+)", output.decode()))) == expected
