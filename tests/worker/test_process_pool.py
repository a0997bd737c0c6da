"""Test the process pool: dispatching jobs, child crashes, replacing children and resizing."""

import os
import threading
import time
from collections import Counter

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.registry import registry
from tests.maintenance.waiting import wait_until
from tests.messages import mentions, numbers_in
from tests.worker.process_pool_harness import CANCELLED, harness, make_completed, make_harness

pytestmark = pytest.mark.slow

__all__ = ["harness", "make_harness"]


def test_child_runs_handler_in_main_thread_with_same_database(harness, rows):
    harness.give("where", 1, columns={"timeout_seconds": 300})
    [result] = harness.take()

    reported = registry.load_result(result.result)
    assert reported == {
        "pid": harness.pids()[0],
        "is_main_thread": True,
        "database": rows.one("select current_database()"),
        "seen": [1, "children.where", "default", "acme", 1],
        "python_path": os.environ.get("PYTHONPATH"),
        "has_deadline": True,
    }
    assert reported["pid"] != os.getpid()
    assert result.outcome is Outcome.COMPLETED
    assert result.run_microseconds > 0


def test_results_and_errors_match_thread_executor(harness):
    assert harness.run("answer", value={"of": ["any", "kind"]}).result == '{"of":["any","kind"]}'
    failed = harness.run("fail")
    assert (failed.outcome, failed.error.error_class, failed.error.message) == (
        Outcome.FAILED, "builtins.ValueError", "bad",
    )  # fmt: skip
    assert "child_jobs.py" in failed.error.traceback
    assert harness.run("nothing")._replace(run_microseconds=0) == make_completed(1, 0)
    unstorable = harness.run("answer", value="x" * 2**24)
    assert (unstorable.outcome, unstorable.result) == (Outcome.COMPLETED, None)
    assert 2**24 in numbers_in(unstorable.reason)
    opened = harness.run("open")
    assert opened.error.error_class.endswith("OpenTransaction")


def test_a_child_that_logs_faster_than_the_worker_reads_does_not_block_the_others(make_harness):
    harness = make_harness(2)
    has_logged = threading.Event()

    def add_slowly(_claim, _line):
        has_logged.set()
        time.sleep(0.005)

    harness.pool._add_log_line = add_slowly
    harness.give("chatter", 2)
    assert has_logged.wait(45)
    try:
        assert harness.run("nothing").outcome is Outcome.COMPLETED
    finally:
        harness.stop(2, CANCELLED)
        harness.take()


def test_jobs_are_spread_over_all_children_and_run_once(make_harness):
    harness = make_harness(3)
    harness.give("pid", *range(1, 3001))

    results = harness.take(3000)

    assert sorted(result.job_id for result in results) == list(range(1, 3001))
    assert {result.outcome for result in results} == {Outcome.COMPLETED}, [v for v in results if v.outcome != 1]
    assert {int(result.result) for result in results} == set(harness.pids())
    wait_until(lambda: harness.pool.backlog_size == 0 and not harness.pool.running_ids(), "nothing waits or runs")


def test_megabyte_arguments_reach_child(make_harness):
    harness = make_harness(2)
    text = "x" * 1_000_000
    for number in range(1, 11):
        harness.give("answer", number, value=text)

    assert {result.outcome for result in harness.take(10)} == {Outcome.COMPLETED}


def test_a_job_that_may_not_begin_is_released(harness):
    harness.give("nothing", 66_666)

    assert harness.take()[0].outcome is Outcome.RELEASED


def test_fast_jobs_behind_slow_job_move_to_another_child(make_harness, tmp_path):
    harness = make_harness(2)
    harness.give("nothing", *range(100, 400))
    harness.take(300)
    gate = tmp_path / "gate"
    harness.give("slow", 1, path=str(harness.path), gate=str(gate))
    harness.give("nothing", *range(2, 60))
    assert sorted(result.job_id for result in harness.take(58)) == list(range(2, 60)), "all but the slow one end"
    assert harness.pool.running_ids() == {1}

    gate.touch()

    assert harness.take()[0].job_id == 1


def test_take_back_releases_unstarted_jobs_from_pool_and_child(harness, tmp_path):
    harness.give("nothing", *range(100, 400))
    harness.take(300)
    gate = tmp_path / "gate"
    harness.give("slow", *range(1, 101), path=str(harness.path), gate=str(gate))
    harness.wait_until_begun(1)
    assert harness.pool.backlog_size == 99

    back = {claim.id for claim in harness.pool.take_backlog()}
    released = harness.take(99 - len(back))

    assert released, "some were in the child"
    assert {result.outcome for result in released} == {Outcome.RELEASED}
    assert back | {result.job_id for result in released} == set(range(2, 101))
    gate.touch()
    assert [result.job_id for result in harness.take()] == [1]
    assert harness.count_events() == {1: 1}


# Child crashes and replacement


@pytest.mark.parametrize(
    ("how", "cause"),
    [
        ("kill", "SIGKILL"),
        ("exit", "0"),
        ("segfault", "SIGSEGV"),
    ],
)
def test_child_crash_loses_only_the_running_job(make_harness, caplog, how, cause):
    harness = make_harness(2)
    harness.give("nothing", *range(1000, 1200))
    harness.take(200)
    numbers = list(range(1, 101))
    for number in numbers:
        harness.give("end", number, path=str(harness.path), how=how if number == 50 else "not")

    results = {result.job_id: result for result in harness.take(100)}

    lost = results.pop(50)
    assert (lost.outcome, lost.next_state) == (Outcome.LOST, JobState.PENDING)
    assert mentions(lost.reason, cause)
    assert {result.outcome for result in results.values()} == {Outcome.COMPLETED}
    assert harness.count_events() == dict.fromkeys(numbers, 1), "each began once"
    assert harness.count_events("done").keys() == set(numbers) - {50}
    wait_until(lambda: "child.died" in caplog.text, "the event is logged")
    assert "job=50" in caplog.text
    harness.give("end", 50, path=str(harness.path), how=how, columns={"attempt": 2})
    assert harness.take()[0].outcome is Outcome.COMPLETED


def test_child_crash_on_last_attempt_makes_dead_letter(harness):
    harness.give("end", 1, path=str(harness.path), how="kill", columns={"max_attempts": 1})

    assert harness.take()[0].next_state is JobState.DEAD


def test_killed_idle_child_is_replaced(harness, caplog):
    [first] = harness.pids()
    os.kill(first, 9)
    wait_until(lambda: harness.pids() not in ([], [first]), "the child is replaced")

    assert int(harness.run("pid").result) != first
    assert "child.died" in caplog.text


def test_child_death_is_detected_while_its_fork_is_alive(harness):
    result = harness.run("leave_fork")

    assert result.outcome is Outcome.LOST
    assert "SIGKILL" in result.reason
    assert harness.run("nothing").outcome is Outcome.COMPLETED


def test_a_handler_that_forks_and_uses_the_orm_keeps_its_connection(harness):
    backends = {harness.run("fork").result for _ in range(20)}

    assert len(backends) == 1
    assert None not in backends


def test_exceeding_memory_limit_fails_job_and_replaces_child(make_harness, caplog):
    harness = make_harness(memory_limit_mb=300)
    assert harness.run("hungry", megabytes=20).outcome is Outcome.COMPLETED
    [first] = harness.pids()

    result = harness.run("hungry", megabytes=600)

    assert (result.outcome, result.error.error_class) == (Outcome.FAILED, "builtins.MemoryError")
    wait_until(lambda: harness.pids() not in ([], [first]), "the child is replaced")
    assert harness.run("nothing").outcome is Outcome.COMPLETED
    assert "child.died" not in caplog.text


def test_child_is_replaced_after_max_jobs_without_losing_results(make_harness, caplog):
    harness = make_harness(2, max_jobs=10)
    harness.give("pid", *range(1, 31))

    results = harness.take(30)

    assert {result.outcome for result in results} == {Outcome.COMPLETED}
    jobs_per_child = Counter(result.result for result in results)
    assert max(jobs_per_child.values()) == 10
    assert len(jobs_per_child) >= 3
    assert "child.died" not in caplog.text


def test_child_is_replaced_despite_lingering_handler_thread(make_harness):
    harness = make_harness(1, max_jobs=1)

    first, second = harness.run("leave_thread"), harness.run("leave_thread")

    assert first.outcome is second.outcome is Outcome.COMPLETED
    assert first.result != second.result


def test_child_startup_failure_is_logged_and_retried(make_harness, caplog):
    harness = make_harness(1, settings_module="tests.no_such_settings")
    harness.give("nothing", 1, 2)
    wait_until(lambda: caplog.text.count("child.failed_to_start") >= 2, "it is tried again", seconds=30)

    assert "No module named 'tests.no_such_settings'" in caplog.text
    assert len(harness.pool.take_backlog()) == 2, "nothing has begun"
    assert harness.pool.backlog_size == 0


def test_too_low_memory_limit_is_a_startup_failure(make_harness, caplog):
    harness = make_harness(1, memory_limit_mb=1, settings_module=os.environ["DJANGO_SETTINGS_MODULE"])
    harness.give("nothing", 1)

    wait_until(lambda: "child.failed_to_start" in caplog.text, "the event is logged")

    assert "CHILD_MEMORY_LIMIT_MB" in caplog.text
    assert [claim.id for claim in harness.pool.take_backlog()] == [1]


def test_resize_adds_children_and_lets_surplus_children_finish(make_harness, tmp_path):
    harness = make_harness(1)
    gate = tmp_path / "gate"
    harness.give("slow", 1, 2, 3, 4, path=str(harness.path), gate=str(gate))
    harness.wait_until_begun(1)
    harness.pool.resize(3)
    harness.wait_until_begun(1, 2, 3)
    assert len(harness.pids()) == 3

    harness.pool.resize(1)
    gate.touch()
    results = harness.take(4)
    assert sorted(result.job_id for result in results) == [1, 2, 3, 4]
    assert {result.outcome for result in results} == {Outcome.COMPLETED}
    wait_until(lambda: len(harness.pids()) == 1, "two children have gone")
    assert set(harness.count_events().values()) == {1}, "each began once"
    assert [result.outcome for result in [harness.run("nothing")]] == [Outcome.COMPLETED]


@pytest.mark.parametrize("call", ["read", "poll"])
@pytest.mark.parametrize("holds_gil", [False, True])
def test_reading_the_stack_does_not_interrupt_a_system_call(harness, tmp_path, call, holds_gil):
    os.mkfifo(fifo := tmp_path / "fifo")
    harness.give("system_call", 1, fifo=str(fifo), call=call, holds_gil=holds_gil)

    def is_seen_waiting():
        return f"library.{call}(" in harness.pool.read_stacks([10]).get(10, "") or not harness.delivered.empty()

    for _ in range(3):
        wait_until(is_seen_waiting, "the stack shows the call")
    descriptor = os.open(fifo, os.O_RDWR)
    os.write(descriptor, b"!")

    assert harness.take()[0].result == "1"
    os.close(descriptor)


@pytest.mark.parametrize(
    ("how", "is_replaced"), [("subclass", True), ("group", True), ("cause", True), ("name", False), ("reason", False)]
)
def test_only_a_memory_error_replaces_the_child(harness, how, is_replaced):
    [first] = harness.pids()
    harness.run("raise", how=how)

    assert (int(harness.run("pid").result) != first) is is_replaced


def test_a_wake_up_that_arrives_while_another_is_read_does_not_block_later_ones(harness):
    pool = harness.pool
    reader, is_read = pool._wakeup_reader, threading.Event()

    class WokenMeanwhile:
        close = reader.close

        def recv(self, size):
            pool._wakeup_reader = reader
            pool._wake()
            reader.recv(size)
            is_read.set()

    pool._wakeup_reader = WokenMeanwhile()
    pool._wake()

    assert is_read.wait(30)
    wait_until(lambda: not pool._is_woken, "the pool can be woken again", seconds=10)
