"""The checks of ``python -m tools.soak``, and one short run."""

import json
import os
import subprocess
import sys

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from example_project.bench.report import BenchError
from tests.bench.processes import PROJECT
from tools.soak.database import check_server
from tools.soak.ledger import Ledger
from tools.soak.plan import Plan
from tools.soak.report import Results, render, summarize


def account(completed, pending=(), executions=(), enqueued=4):
    ledger = Ledger()
    ledger.add_jobs(JobState.DEAD, [0])
    for state, serials in ((JobState.COMPLETED, completed), (JobState.PENDING, pending)):
        for serial in serials:
            ledger.add_jobs(state, [serial])
    for outcome in executions:
        ledger.add_executions(outcome, [1])
    return Results(jobs={**ledger.balance(enqueued), "failed_enqueues": 0})


def goals_met(results, text):
    return [each["met"] for each in summarize(Plan(30), results)["goals"] if text in each["goal"]]


@pytest.mark.parametrize(
    ("history", "expected"),
    [
        ({"completed": [3, 1, 2]}, (0, 0, 0)),
        ({"completed": [1, 2]}, (1, 0, 0)),
        ({"completed": [1, 3, 3]}, (1, 1, 0)),
        ({"completed": [1, 2, 4]}, (1, 0, 0)),
        ({"completed": [1, 2], "pending": [3]}, (0, 0, 1)),
        ({"completed": [1, 2, 3], "executions": [Outcome.COMPLETED] * 2}, (0, 1, 0)),
        ({"completed": [1, 2, 3], "executions": [Outcome.LOST, Outcome.COMPLETED]}, (0, 0, 0)),
    ],
)
def test_lost_doubled_and_unfinished_jobs_fail_the_run(history, expected):
    results = account(**history)
    assert (results.jobs["lost"], results.jobs["doubled"], results.jobs["unfinished"]) == expected
    assert results.has_passed == (not any(expected))


def test_only_unplanned_dead_letters_have_the_wrong_state():
    ledger = Ledger()
    ledger.add_jobs(JobState.DEAD, [0, 1])
    assert ledger.balance(2)["wrong_final_state"] == 1


@pytest.mark.parametrize(("lost_attempts", "is_met"), [(1, True), (2, False)])
def test_error_budget(lost_attempts, is_met):
    results = account(range(1, 2000), executions=[Outcome.LOST] * lost_attempts, enqueued=2000)
    assert goals_met(results, "error budget") == [True, is_met]
    assert results.has_passed


def test_a_plateau_is_bounded_and_constant_growth_is_not():
    samples = [{"phase": "", "live_mb": min(n, 18), "history_mb": n, "steady_worker_rss_mb": 60} for n in range(30)]
    assert goals_met(Results(samples=samples), "bounded") == [True, False, True]


def test_a_run_without_samples_still_has_a_report():
    assert render(summarize(Plan(30), Results(errors=["Disk full."]))).endswith("Disk full.\nFAILED")


@pytest.mark.parametrize("name", ["autovacuum", "fsync"])
def test_an_unrealistic_server_is_refused(name):
    with pytest.raises(BenchError, match=f"{name} off"):
        check_server({"autovacuum": "on", "fsync": "on", name: "off"})


@pytest.mark.drill
def test_a_short_soak_accounts_for_every_job(tmp_path):
    path = tmp_path / "soak.json"
    process = subprocess.run(
        [sys.executable, "-m", "tools.soak", "--minutes", "0.4", "--rate", "200", "--json", path],
        cwd=PROJECT,
        # The test server has fsync off, so use the bundled server.
        env={**os.environ, "DATABASE_URL": "", "TMPDIR": str(tmp_path)},
        capture_output=True,
        text=True,
        timeout=220,
        check=False,
    )
    assert process.returncode == 0, process.stdout + process.stderr
    report = json.loads(path.read_text())
    assert list(report["phases"]) == ["before", "during", "after"]
    assert report["jobs"]["completed"] + report["jobs"]["dead_letters"] == report["jobs"]["enqueued"] > 0
    assert report["kills"]
    assert report["samples"][-1]["dropped_partitions"]
