"""The check that fails a test whose workers log unexpected errors."""

import json
import os
import subprocess
import sys
import traceback
from pathlib import Path

import pytest

from django_pgbroker.domain.failures.tracebacks import summarize_traceback
from tests.fixtures.worker_logs import find_unexpected

ROOT = Path(__file__).parents[1]
CELERY_ERROR = "[2026-01-02 03:04:05,678: ERROR/MainProcess] "

SAMPLE_TESTS = """
import pytest
from tests.fixtures.worker_logs import watch

pytestmark = pytest.mark.expects_errors("job.overdue")

@pytest.fixture(scope="module")
def log():
    lines = []
    watch(lambda: "".join(lines), lambda: True)
    return lines

@pytest.fixture
def bad_shutdown(log):
    yield
    log.append("ERROR worker.stuck: At the end.\\n")

@pytest.mark.expects_errors("job.dead")
def test_declared(log):
    log += ["ERROR job.dead: First.\\n", "ERROR job.overdue: Late.\\n"]

def test_undeclared(log):
    log.append("ERROR job.dead: Second.\\n")

def test_quiet(log):
    log.append("WARNING job.failed: Retrying.\\n")

def test_shutdown(bad_shutdown):
    pass
"""


def catch(function):
    try:
        function()
    except Exception as error:
        return error
    raise AssertionError


def format_error(function):
    return "".join(traceback.format_exception(catch(function)))


def list_names(output, *declared):
    return [record.splitlines()[0].removeprefix("--- Unexpected ") for record in find_unexpected(output, declared)]


def fail_on_purpose():
    raise ValueError("No such order.")


def fail_by_accident():
    return json.loads("")


def fail_in_cleanup():
    try:
        len(1)
    finally:
        fail_on_purpose()


@pytest.mark.parametrize(
    "header",
    ["ERROR ", "CRITICAL ", "ERROR:shop.jobs:", "ERROR:    ", CELERY_ERROR, "[2026-01-02 03:04:05 +0000] [7] [ERROR] "],
)
def test_an_error_is_declared_by_its_event_or_else_by_its_words(header):
    output = f"INFO job.started: ERROR in a message.\n{header}job.dead: No luck.\n{header}Hard time limit (1s)\n"
    assert list_names(output) == ["job.dead", "error"]
    assert list_names(output, "job.dead", "time limit") == []
    assert list_names(output, "No luck", "job", "Hard", "", " ") == ["job.dead", "error"]


def test_an_error_event_is_recognized_without_its_level():
    output = "job.failed: Retrying.\njob.dead: No luck.\nworker.stuck: Exiting.\nmaintenance.failed: Broken."
    assert list_names(output) == ["job.dead", "worker.stuck", "maintenance.failed"]


@pytest.mark.parametrize("header", ["", "WARNING job.failed: Retrying.\n", f"{CELERY_ERROR}Callback raised\n"])
def test_a_traceback_is_declared_by_its_class(header):
    output = header + format_error(lambda: len(1))
    assert find_unexpected(output, ["Callback raised"]) == [f"--- Unexpected TypeError\n{output.rstrip()}"]
    assert list_names(output, "TypeError") == []


def test_an_event_and_its_exception_are_declared_separately():
    output = f"ERROR job.dead: No luck.\n{format_error(fail_by_accident)}"
    assert list_names(output, "job.dead", "StopIteration") == ["json.decoder.JSONDecodeError"]
    assert list_names(output, "JSONDecodeError", "StopIteration") == ["job.dead"]


def test_only_an_exception_that_test_code_raises_needs_no_declaration():
    def fail_before_raising():
        raise ValueError(len(1))

    assert list_names(format_error(fail_on_purpose)) == []
    assert list_names(format_error(fail_on_purpose).replace(str(ROOT / "tests"), "/elsewhere")) == ["ValueError"]
    assert list_names(format_error(fail_before_raising)) == ["TypeError"]


def test_an_expected_exception_hides_no_other():
    def fail_with_cause():
        raise ValueError from KeyError("never raised")

    def fail_in_group():
        raise ExceptionGroup("several", [catch(fail_in_cleanup), KeyError("never raised")])

    assert list_names(format_error(fail_in_cleanup), "ValueError") == ["TypeError"]
    assert list_names(format_error(fail_with_cause), "ValueError") == ["KeyError"]
    assert list_names(format_error(fail_in_group), "ValueError") == ["TypeError, KeyError"]
    assert list_names(summarize_traceback(catch(fail_in_group)), "ValueError") == ["TypeError, KeyError"]


def test_a_traceback_is_found_if_it_is_redirected_interrupted_or_cut_off():
    lines = format_error(lambda: len(1)).splitlines()
    redirected = [CELERY_ERROR.replace("ERROR", "WARNING") + line for line in lines]
    assert list_names("\n".join(redirected)) == ["TypeError"]
    assert list_names("\n".join([*lines[:-1], "INFO job.started: Another process.", lines[-1]])) == ["TypeError"]
    assert list_names("\n".join(lines[:-1])) == ["Traceback"]


def test_a_shared_log_is_checked_in_parts(tmp_path):
    (tmp_path / "test_sample.py").write_text(SAMPLE_TESTS)
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-p", "tests.fixtures.worker_logs", "--strict-markers"]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)

    failed = [line.split()[1] for line in done.stdout.splitlines() if line.startswith("ERROR test_sample.py")]
    assert failed == ["test_sample.py::test_undeclared", "test_sample.py::test_shutdown"], done.stdout
    assert "job.dead: Second." in done.stdout
    assert "First." not in done.stdout


def test_only_known_exceptions_of_other_packages_may_be_ignored_by_python():
    ignored = "Exception ignored while calling deallocator <function {}.__del__ at 0x1>:\n" + format_error(
        lambda: len(1)
    )
    assert list_names(ignored.format("ConnectionPool")) == []
    assert list_names(ignored.format("Worker")) == ["TypeError"]
