"""mypy and pyright check the arguments and results of jobs, without a plugin."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

SAMPLE = Path(__file__).with_name("checked_jobs.py")


@pytest.mark.parametrize(
    "command",
    [
        ["mypy", "--config-file=", "--strict", "--follow-imports=silent", "--cache-dir=.mypy_cache/sample"],
        ["pyright", "--pythonpath", sys.executable],
    ],
    ids=lambda command: command[0],
)
def test_exactly_the_wrong_calls_are_reported(command, monkeypatch):
    monkeypatch.setenv("PYRIGHT_PYTHON_IGNORE_WARNINGS", "1")  # Don't check for a newer version.
    done = subprocess.run(
        [sys.executable, "-m", *command, SAMPLE], cwd=SAMPLE.parents[2], capture_output=True, text=True, check=False
    )

    reported = set(map(int, re.findall(r"checked_jobs\.py:(\d+)\S* (?:- )?error", done.stdout)))
    expected = {number for number, line in enumerate(SAMPLE.read_text().splitlines(), 1) if line.endswith("# error")}
    assert reported == expected, done.stdout + done.stderr
