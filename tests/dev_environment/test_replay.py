"""A failed parallel run prints a command that repeats the failure in one process."""

import os
import shlex
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

# Each file passes alone, and fails if another file ran before it in the same process.
ORDER_DEPENDENT_TEST = """
import os

def test_runs_first():
    with open(os.environ.get("PYTEST_XDIST_WORKER", "replay"), "a+") as log:
        print(__name__, file=log)
        log.seek(0)
        assert len(log.readlines()) == 1
"""


def test_replay_runs_the_same_files_in_the_same_order(tmp_path, pytestconfig):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = drill")
    for number in range(12):
        (tmp_path / f"test_{number}.py").write_text(ORDER_DEPENDENT_TEST)
    env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    env |= {
        "PYTHONPATH": str(pytestconfig.rootpath),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "PYTEST_ADDOPTS": shlex.join(["-pxdist", "-ptests.fixtures.parallel", *pytestconfig.getini("addopts")]),
    }

    def run_and_fail(command):
        result = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
        assert result.returncode == pytest.ExitCode.TESTS_FAILED, result.stdout + result.stderr
        return result.stdout

    output = run_and_fail([sys.executable, "-m", "pytest", "-n2", "--tb=no"])
    run_and_fail(shlex.split(output.split("replay gw1")[1].splitlines()[1]))

    assert (tmp_path / "replay").read_text() == (tmp_path / "gw1").read_text()
