"""Workers save what attempts log, and the stacks of handlers that hang."""

import logging
import sys
import threading
import traceback
from dataclasses import dataclass

import pytest
from cryptography.fernet import Fernet

from django_pgbroker import JobLogHandler, JobState, cancel_job
from django_pgbroker.domain import job_logs
from django_pgbroker.domain.job_logs import MAX_CHARACTERS, MAX_MESSAGE_LENGTH, MAX_RECORDS
from django_pgbroker.models import Job, JobLog
from django_pgbroker.operations.queries.job_logs import read_records
from django_pgbroker.worker import logs
from tests.maintenance.waiting import wait_until
from tests.management.commands import has_control_characters, jobs
from tests.messages import numbers_in
from tests.worker import logging_jobs

pytestmark = pytest.mark.slow

logger = logging.getLogger(__name__)


@pytest.fixture
def configure(settings, monkeypatch, tmp_path):
    """Change settings for this process and its children."""
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "child_settings")

    def configure(**values):
        settings.PGBROKER = {**settings.PGBROKER, **values}
        text = f"from tests.worker_settings import *\nPGBROKER = {settings.PGBROKER!r}\n"
        (tmp_path / "child_settings.py").write_text(text)

    return configure


@pytest.fixture(autouse=True)
def project_levels(caplog, monkeypatch):
    for each in (logger, logging_jobs.logger):
        caplog.set_level(logging.INFO, each.name)
        monkeypatch.setattr(each, "handlers", [JobLogHandler()])


@pytest.fixture(autouse=True)
def nothing_is_long(monkeypatch):
    """Keep a slow machine from turning a short job into a long one."""

    def set_long_seconds(seconds):
        for module in (job_logs, logs):
            monkeypatch.setattr(module, "LONG_SECONDS", seconds)

    set_long_seconds(1000)
    return set_long_seconds


def messages(handle):
    return [each.message for each in read_records(handle.id, "default")]


def stacks(handle):
    return list(JobLog.objects.filter(job_id=handle.id, is_stack=True).order_by("number"))


@pytest.mark.parametrize(
    ("executor", "handler"),
    [("thread", "log_and_fail"), ("async", "alog_and_fail"), ("process", "log_and_fail")],
)
def test_each_failed_attempt_keeps_its_own_records_without_secrets(
    declare, run_until_empty, configure, executor, handler
):
    configure(ENCRYPTION_KEYS=[Fernet.generate_key().decode()])
    fail = declare(executor=executor, max_attempts=2, sensitive=["password"])(getattr(logging_jobs, handler))
    handles = {text: fail.enqueue(text, "hunter2-secret") for text in ("first", "second")}
    run_until_empty()

    for text, handle in handles.items():
        records = jobs("logs", str(handle.id), "--json").json["records"]
        assert [(each["attempt"], each["level"]) for each in records] == [
            (attempt, level) for attempt in (1, 2) for level in ("INFO", "WARNING", "ERROR")
        ]
        start, from_thread, handled = (each["message"] for each in records[:3])
        assert (start, from_thread) == (f"start of {text}", "from a thread with [redacted]")
        assert "KeyError" in handled
        assert "hunter2" not in str(records)


@pytest.mark.parametrize(
    ("mode", "kept"), [("failed_or_long", {"bad"}), ("all", {"bad", "good", "atomic"}), ("off", set())]
)
def test_the_setting_chooses_the_attempts(declare, run_until_empty, configure, mode, kept):
    def report(text):
        logger.info(text)
        assert text != "bad"

    configure(JOB_LOGS=mode)
    plain = declare(max_attempts=1)(report)
    plain.enqueue("good")
    plain.enqueue("bad")
    declare("tests.atomic", atomic=True)(report).enqueue("atomic")
    declare("tests.no_history", keep="failures")(report).enqueue("no history")
    run_until_empty()

    assert set(JobLog.objects.values_list("message", flat=True)) == kept


def test_a_handler_that_walks_the_stack_finds_the_caller(declare, run_until_empty, monkeypatch):
    callers = []

    class Intercept(logging.Handler):
        def emit(self, record):
            frames = (frame for frame, _ in traceback.walk_stack(sys._getframe(1)))
            callers.append(next(each.f_code.co_name for each in frames if each.f_code.co_filename != logging.__file__))

    @declare()
    def warn():
        logger.warning("text")

    monkeypatch.setattr(logger, "handlers", [Intercept()])
    warn.enqueue()
    run_until_empty()

    assert callers == ["warn"]


def test_a_long_job_is_followed_live_and_keeps_its_log(declare, start, gate, nothing_is_long):
    nothing_is_long(0)

    @declare()
    def export():
        logger.info("before")
        gate.wait()
        logger.info("after")

    handle = export.enqueue()
    start()
    gate.wait_until_arrived()
    wait_until(lambda: messages(handle), "the first record is saved")
    followed = read_records(handle.id, "default", follow=True)
    assert next(followed).message == "before"
    gate.open()

    assert [each.message for each in followed] == ["after"]
    assert handle.status() is JobState.COMPLETED


@pytest.mark.parametrize("length", [10, 5_000])
def test_only_the_newest_records_are_kept(declare, start, gate, nothing_is_long, length):
    nothing_is_long(0)

    @declare()
    def chatter():
        for number in range(1, 2_001):
            logger.info(str(number).ljust(length))
            if number == 700:
                gate.wait()

    handle = chatter.enqueue()
    worker = start(until_empty=True)
    wait_until(lambda: JobLog.objects.filter(number=700).exists(), "the first part is saved")
    gate.open()
    worker.join()

    count = min(MAX_RECORDS, MAX_CHARACTERS // length)
    assert list(map(int, messages(handle))) == list(range(2_001 - count, 2_001))
    assert [*numbers_in(jobs("logs", str(handle.id)).out.splitlines()[1])] == [2_000 - count]


def test_awkward_records_are_stored_as_text_and_never_affect_the_job(declare, run_until_empty, configure, monkeypatch):
    monkeypatch.setattr(logger, "propagate", False)  # pytest's handler raises if it can't format a record.
    configure(JOB_LOGS="all")

    @declare()
    def awkward():
        logger.info("a\x00b\ud800 \x1b[2J\n2026-01-01T00:00:00.000Z INFO forged")
        logger.info("%d", "not a number")
        logger.info("head" + "x" * 1_000_000 + "tail")

    handle = awkward.enqueue()
    run_until_empty()

    _, _, huge = messages(handle)
    assert (huge[:4], huge[-4:], len(huge) <= MAX_MESSAGE_LENGTH) == ("head", "tail", True)
    out = jobs("logs", str(handle.id)).out
    assert not has_control_characters(out)
    assert sum(line[0].isdigit() for line in out.splitlines()) == 3
    assert handle.status() is JobState.COMPLETED


def test_jobs_finish_while_logs_cannot_be_saved(declare, run_until_empty, configure, rows, caplog):
    configure(JOB_LOGS="all")
    rows.run("alter table pgbroker.job_log add constraint refused check (false)")
    try:
        note = declare("tests.note")(lambda: logger.info("private"))
        handles = [note.enqueue() for _ in range(20)]
        assert run_until_empty() == 0
    finally:
        rows.run("alter table pgbroker.job_log drop constraint refused")

    assert {each.status() for each in handles} == {JobState.COMPLETED}
    [warning] = [each for each in caplog.records if getattr(each, "event", "") == "logs.not_saved"]
    assert "private" not in warning.message


def test_a_job_waits_for_its_own_executor_while_another_is_free(
    declare, start, gate, configure, tolerate_late_heartbeats
):
    configure(HEARTBEAT_SECONDS=0.5)
    declare()(logging_jobs.ahang)

    @declare()
    def block():
        gate.wait()

    block.enqueue()
    start(concurrency=1)
    gate.wait_until_arrived()
    last = [block.enqueue() for _ in range(5)][-1]

    def causes():
        return [each["cause"] for each in jobs("show", str(last.id), "--json").json["waiting_because"]]

    wait_until(lambda: causes() == ["workers_busy"], "the thread pool is reported as full")
    gate.open()


@dataclass
class Item:
    name: str


def test_the_jobs_of_a_chunk_get_only_their_own_records(declare, run_until_empty):
    @declare(chunk=2, arguments=Item, max_attempts=1)
    def index(jobs):
        logger.info("about all of them")
        for each in jobs:
            each.ctx.logger.info(each.arguments.name)
        raise ValueError

    handles = {name: index.enqueue(name=name) for name in "ab"}
    run_until_empty()

    assert {name: messages(handle) for name, handle in handles.items()} == {"a": ["a"], "b": ["b"]}


def test_a_child_that_crashes_leaves_its_records(declare, run_until_empty, configure):
    configure()
    handle = declare(executor="process", max_attempts=1)(logging_jobs.log_in_a_fork_and_crash).enqueue()
    run_until_empty()

    assert messages(handle) == ["the fork exited with 7"]


@pytest.mark.parametrize(
    ("executor", "handler"),
    [
        ("thread", "hang"),
        ("thread", "ahang"),
        ("async", "ahang"),
        ("async", "ahang_in_sync_code"),
        ("async", "ablock_the_loop"),
        ("process", "hang"),
        ("process", "ahang"),
    ],
)
def test_the_command_shows_where_a_handler_hangs(declare, start, configure, executor, handler):
    configure(STOP_GRACE_SECONDS=0.5, HEARTBEAT_SECONDS=3600, LEASE_SECONDS=7200)
    handle = declare(executor=executor)(getattr(logging_jobs, handler)).enqueue()
    worker = start()
    wait_until(
        lambda: Job.objects.filter(state=JobState.RUNNING).exists() and worker.worker._pools.running(), "it runs"
    )
    wait_until(lambda: "the_bank" in jobs("stack", str(handle.id)).out, "the stack has the innermost function")

    assert "django_pgbroker/worker" not in stacks(handle)[-1].message
    assert handle.status() is JobState.RUNNING
    cancel_job(handle.id, actor="test")
    wait_until(lambda: handle.status() is JobState.CANCELLED, "it is cancelled")


def test_the_stack_is_requested_without_notifications(declare, start, configure, tolerate_late_heartbeats):
    configure(LISTEN=False, HEARTBEAT_SECONDS=0.5, JOB_LOGS="off")
    handle = declare()(logging_jobs.hang).enqueue()
    start()

    wait_until(lambda: "the_bank" in jobs("stack", str(handle.id)).out, "the stack arrives")


@pytest.mark.parametrize("options", [{"timeout": 1}, {"heartbeat_timeout": 1}], ids=str)
def test_a_timeout_saves_the_stack(declare, run_until_empty, gate, start, options):
    @declare(max_attempts=1, **options)
    def wait_at_the_gate():
        gate.wait()

    handle = wait_at_the_gate.enqueue()
    worker = start(until_empty=True)
    wait_until(lambda: stacks(handle), "a stack is saved")
    gate.open()
    worker.join()

    stack = jobs("stack", str(handle.id), "--json").json["stack"]
    assert (stack["cause"], "gate.wait()" in stack["text"]) == ("timed out", True)


def test_an_abandoned_thread_leaves_its_stack_and_logs_nothing_afterwards(declare, start, gate, configure):
    configure(STOP_GRACE_SECONDS=0.1, JOB_LOGS="all")
    has_logged = threading.Event()

    @declare()
    def stubborn():
        try:
            gate.wait()
        finally:
            logger.info("too late")
            has_logged.set()

    handle = stubborn.enqueue()
    worker = start()
    gate.wait_until_arrived()
    cancel_job(handle.id, actor="test")
    wait_until(
        lambda: handle.status() is JobState.CANCELLED and worker.worker._state.in_flight.is_empty, "it is abandoned"
    )
    gate.open()
    assert has_logged.wait(60)
    worker.drain()

    [stack] = stacks(handle)
    assert (stack.source, "gate.wait()" in stack.message, messages(handle)) == ("abandoned", True, [])


def test_a_child_inside_a_c_function_leaves_its_stack(declare, run_until_empty, configure):
    configure(STOP_GRACE_SECONDS=0.1)
    handle = declare(executor="process", timeout=1, max_attempts=1)(logging_jobs.hold_the_gil).enqueue()
    run_until_empty()

    assert stacks(handle)[-1].source == "abandoned"
    assert "sum(range(" in stacks(handle)[-1].message
