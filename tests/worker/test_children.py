"""Test the process pool: dispatching jobs, child crashes, replacing children and resizing."""

import json
import os
from collections import Counter

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from tests.maintenance.waiting import wait_until
from tests.messages import mentions, numbers_in
from tests.worker.child_trials import make_completed, make_trial, trial

pytestmark = pytest.mark.slow

__all__ = ["make_trial", "trial"]


def test_child_runs_handler_in_main_thread_with_same_database(trial, rows):
    trial.give("where", 1, columns={"timeout_seconds": 300})
    [verdict] = trial.take()

    told = json.loads(verdict.result)
    assert told == {
        "pid": trial.pids()[0],
        "is_main_thread": True,
        "database": rows.one("select current_database()"),
        "seen": [1, "children.where", "default", "acme", 1],
        "python_path": os.environ.get("PYTHONPATH"),
        "has_deadline": True,
    }
    assert told["pid"] != os.getpid()
    assert verdict.outcome is Outcome.COMPLETED
    assert verdict.run_microseconds > 0


def test_results_and_errors_match_thread_executor(trial):
    assert trial.run("answer", value={"of": ["any", "kind"]}).result == '{"of":["any","kind"]}'
    failed = trial.run("fail")
    assert (failed.outcome, failed.error.error_class, failed.error.message) == (
        Outcome.FAILED, "builtins.ValueError", "bad",
    )  # fmt: skip
    assert "child_jobs.py" in failed.error.traceback
    assert trial.run("nothing")._replace(run_microseconds=0) == make_completed(1, 0)
    unstorable = trial.run("answer", value="x" * 200_000)
    assert (unstorable.outcome, unstorable.result) == (Outcome.COMPLETED, None)
    assert 65_536 in numbers_in(unstorable.reason)
    opened = trial.run("open")
    assert opened.error.error_class.endswith("OpenTransaction")


@pytest.mark.extended
def test_jobs_are_spread_over_all_children_and_run_once(make_trial):
    trial = make_trial(3)
    trial.give("pid", *range(1, 3001))

    verdicts = trial.take(3000)

    assert sorted(verdict.job_id for verdict in verdicts) == list(range(1, 3001))
    assert {verdict.outcome for verdict in verdicts} == {Outcome.COMPLETED}, [v for v in verdicts if v.outcome != 1]
    assert {int(verdict.result) for verdict in verdicts} == set(trial.pids())
    wait_until(lambda: trial.pool.backlog_size == 0 and not trial.pool.running_ids(), "nothing waits or runs")


@pytest.mark.extended
def test_megabyte_arguments_reach_child(make_trial):
    trial = make_trial(2)
    text = "x" * 1_000_000
    for number in range(1, 11):
        trial.give("answer", number, value=text)

    assert {verdict.outcome for verdict in trial.take(10)} == {Outcome.COMPLETED}


def test_a_job_that_may_not_begin_is_released(trial):
    trial.give("nothing", 66_666)

    assert trial.take()[0].outcome is Outcome.RELEASED


@pytest.mark.extended
def test_fast_jobs_behind_slow_job_move_to_another_child(make_trial, tmp_path):
    trial = make_trial(2)
    trial.give("nothing", *range(100, 400))
    trial.take(300)
    gate = tmp_path / "gate"
    trial.give("slow", 1, path=str(trial.path), gate=str(gate))
    trial.give("nothing", *range(2, 60))
    assert sorted(verdict.job_id for verdict in trial.take(58)) == list(range(2, 60)), "all but the slow one end"
    assert trial.pool.running_ids() == {1}

    gate.touch()

    assert trial.take()[0].job_id == 1


def test_take_back_releases_unstarted_jobs_from_pool_and_child(trial, tmp_path):
    trial.give("nothing", *range(100, 400))
    trial.take(300)
    gate = tmp_path / "gate"
    trial.give("slow", *range(1, 101), path=str(trial.path), gate=str(gate))
    trial.wait_until_begun(1)
    assert trial.pool.backlog_size == 99

    back = {claim.id for claim in trial.pool.take_back()}
    released = trial.take(99 - len(back))

    assert released, "some were in the child"
    assert {verdict.outcome for verdict in released} == {Outcome.RELEASED}
    assert back | {verdict.job_id for verdict in released} == set(range(2, 101))
    gate.touch()
    assert [verdict.job_id for verdict in trial.take()] == [1]
    assert trial.noted() == {1: 1}


# Child crashes and replacement


@pytest.mark.extended(except_ids=["segfault-SIGSEGV"])
@pytest.mark.parametrize(
    ("how", "cause"),
    [
        ("kill", "SIGKILL"),
        ("exit", "0"),
        ("segfault", "SIGSEGV"),
    ],
)
def test_child_crash_loses_only_the_running_job(make_trial, caplog, how, cause):
    trial = make_trial(2)
    trial.give("nothing", *range(1000, 1200))
    trial.take(200)
    numbers = list(range(1, 101))
    for number in numbers:
        trial.give("end", number, path=str(trial.path), how=how if number == 50 else "not")

    verdicts = {verdict.job_id: verdict for verdict in trial.take(100)}

    lost = verdicts.pop(50)
    assert (lost.outcome, lost.next_state) == (Outcome.LOST, JobState.PENDING)
    assert mentions(lost.reason, cause)
    assert {verdict.outcome for verdict in verdicts.values()} == {Outcome.COMPLETED}
    assert trial.noted() == dict.fromkeys(numbers, 1), "each began once"
    assert trial.noted("done").keys() == set(numbers) - {50}
    wait_until(lambda: "child.died" in caplog.text, "it is told")
    assert "job=50" in caplog.text
    trial.give("end", 50, path=str(trial.path), how=how, columns={"attempt": 2})
    assert trial.take()[0].outcome is Outcome.COMPLETED


@pytest.mark.extended
def test_child_crash_on_last_attempt_makes_dead_letter(trial):
    trial.give("end", 1, path=str(trial.path), how="kill", columns={"max_attempts": 1})

    assert trial.take()[0].next_state is JobState.DEAD


@pytest.mark.extended
def test_killed_idle_child_is_replaced(trial, caplog):
    [first] = trial.pids()
    os.kill(first, 9)
    wait_until(lambda: trial.pids() not in ([], [first]), "another one is there")

    assert int(trial.run("pid").result) != first
    assert "child.died" in caplog.text


@pytest.mark.extended
def test_child_death_is_detected_while_its_fork_is_alive(trial):
    verdict = trial.run("leave_fork")

    assert verdict.outcome is Outcome.LOST
    assert "SIGKILL" in verdict.reason
    assert trial.run("nothing").outcome is Outcome.COMPLETED


@pytest.mark.extended
def test_a_handler_that_forks_and_uses_the_orm_keeps_its_connection(trial):
    backends = {trial.run("fork").result for _ in range(20)}

    assert len(backends) == 1
    assert None not in backends


def test_exceeding_memory_limit_fails_job_and_replaces_child(make_trial, caplog):
    trial = make_trial(memory_limit_mb=300)
    assert trial.run("hungry", megabytes=20).outcome is Outcome.COMPLETED
    [first] = trial.pids()

    verdict = trial.run("hungry", megabytes=600)

    assert (verdict.outcome, verdict.error.error_class) == (Outcome.FAILED, "builtins.MemoryError")
    wait_until(lambda: trial.pids() not in ([], [first]), "another one is there")
    assert trial.run("nothing").outcome is Outcome.COMPLETED
    assert "child.died" not in caplog.text


@pytest.mark.extended
def test_child_is_replaced_after_max_jobs_without_losing_results(make_trial, caplog):
    trial = make_trial(2, max_jobs=10)
    trial.give("pid", *range(1, 31))

    verdicts = trial.take(30)

    assert {verdict.outcome for verdict in verdicts} == {Outcome.COMPLETED}
    most = Counter(verdict.result for verdict in verdicts)
    assert max(most.values()) == 10
    assert len(most) >= 3
    assert "child.died" not in caplog.text


@pytest.mark.extended
def test_child_is_replaced_despite_lingering_handler_thread(make_trial):
    trial = make_trial(1, max_jobs=1)

    first, second = trial.run("leave_thread"), trial.run("leave_thread")

    assert first.outcome is second.outcome is Outcome.COMPLETED
    assert first.result != second.result


@pytest.mark.extended
def test_child_startup_failure_is_logged_and_retried(make_trial, caplog):
    trial = make_trial(1, settings_module="tests.no_such_settings")
    trial.give("nothing", 1, 2)
    wait_until(lambda: caplog.text.count("child.failed_to_start") >= 2, "it is tried again", seconds=30)

    assert "No module named 'tests.no_such_settings'" in caplog.text
    assert len(trial.pool.take_back()) == 2, "nothing has begun"
    assert trial.pool.backlog_size == 0


def test_too_low_memory_limit_is_a_startup_failure(make_trial, caplog):
    trial = make_trial(1, memory_limit_mb=1, settings_module=os.environ["DJANGO_SETTINGS_MODULE"])
    trial.give("nothing", 1)

    wait_until(lambda: "child.failed_to_start" in caplog.text, "it is told")

    assert "CHILD_MEMORY_LIMIT_MB" in caplog.text
    assert [claim.id for claim in trial.pool.take_back()] == [1]


@pytest.mark.extended
def test_resize_adds_children_and_lets_surplus_children_finish(make_trial, tmp_path):
    trial = make_trial(1)
    gate = tmp_path / "gate"
    trial.give("slow", 1, 2, 3, 4, path=str(trial.path), gate=str(gate))
    trial.wait_until_begun(1)
    trial.pool.resize(3)
    trial.wait_until_begun(1, 2, 3)
    assert len(trial.pids()) == 3

    trial.pool.resize(1)
    gate.touch()
    verdicts = trial.take(4)
    assert sorted(verdict.job_id for verdict in verdicts) == [1, 2, 3, 4]
    assert {verdict.outcome for verdict in verdicts} == {Outcome.COMPLETED}
    wait_until(lambda: len(trial.pids()) == 1, "two children have gone")
    assert set(trial.noted().values()) == {1}, "each began once"
    assert [verdict.outcome for verdict in [trial.run("nothing")]] == [Outcome.COMPLETED]
