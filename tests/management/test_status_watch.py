"""``pgbroker_status --watch`` in a real pseudo-terminal, and the components of its board."""

import fcntl
import os
import pty
import re
import select
import signal
import struct
import subprocess
import sys
import termios
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from io import StringIO

import psycopg
import pytest
from django.core.management import CommandError, call_command
from django.db import connections
from django.utils import timezone
from psycopg import sql
from rich.console import Console

from django_pgbroker.management.output.status_board import StatusBoard, draw_bar, draw_sparkline, share_lines
from django_pgbroker.models import Queue, StatMinute
from django_pgbroker.operations.queries.status import read_board
from tests import factories
from tests.management.commands import MALICIOUS_TEXTS, FakeTerminal, has_control_characters
from tests.management.processes import PROJECT, database_url
from tests.messages import mentioning

pytestmark = pytest.mark.slow

ENTER_SCREEN, LEAVE_SCREEN, SHOW_CURSOR = "\x1b[?1049h", "\x1b[?1049l", "\x1b[?25h"


class Screen:
    """An 80x24 pseudo-terminal with a process attached."""

    def __init__(self, master: int, process: subprocess.Popen[bytes]) -> None:
        self.master = master
        self.process = process
        self.seen = ""

    def wait_for(self, text: str, since: int = 0, seconds: float = 60) -> int:
        """Read until the text appears, and return the length of the output so far."""
        until = time.monotonic() + seconds
        while (found := self.plain(since).find(text)) < 0:
            assert time.monotonic() < until, f"{text!r} never came: {self.seen[-3000:]!r}"
            assert self.read(), f"the process ended without {text!r}: {self.seen[-3000:]!r}"
        return len(self.seen) if found >= 0 else 0

    def read(self) -> bool:
        """Read any available output, and return whether the terminal is still open."""
        ready, _, _ = select.select([self.master], [], [], 0.2)
        if not ready:
            return True
        try:
            data = os.read(self.master, 65_536)
        except OSError:
            return False
        self.seen += data.decode(errors="replace")
        return bool(data)

    def plain(self, since: int = 0) -> str:
        return re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", self.seen[since:])

    def end(self, seconds: float = 60) -> int:
        """Read until the process exits, and return its exit status."""
        until = time.monotonic() + seconds
        while self.read():
            if self.process.poll() is not None and time.monotonic() > until:
                break
            assert time.monotonic() < until, "the process did not exit"
        return self.process.wait(seconds)


@contextmanager
def watching(*arguments: str, **environment: str) -> Iterator[Screen]:
    master, slave = pty.openpty()
    fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", 24, 80, 0, 0))
    # A shell starts background jobs with SIGINT ignored, and the child would inherit that.
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    process = subprocess.Popen(
        [sys.executable, "manage.py", "pgbroker_status", "--watch", "0.3", *arguments],
        cwd=PROJECT,
        env={**os.environ, "DATABASE_URL": database_url(), "TERM": "xterm-256color", **environment},
        stdin=slave,
        stdout=slave,
        stderr=slave,
        start_new_session=True,
    )
    signal.signal(signal.SIGINT, previous)
    os.close(slave)
    try:
        yield Screen(master, process)
    finally:
        if process.poll() is None:
            process.kill()
            process.wait()
        os.close(master)


@pytest.fixture
def broker(broker_database: None) -> None:
    connections["default"].ensure_connection()
    factories.QueueFactory(name="mail", sampled_at=timezone.now(), pending_count=1234)


def test_board_refreshes_and_ctrl_c_restores_the_terminal(broker):
    factories.ArchivedJobFactory(dead=True)
    with watching() as screen:
        screen.wait_for("1,234")
        screen.wait_for("ValueError: no such order")
        Queue.objects.filter(name="mail").update(pending_count=987)
        screen.wait_for("987")
        os.kill(screen.process.pid, signal.SIGINT)
        assert screen.end() == 0
    assert ENTER_SCREEN in screen.seen
    assert screen.seen.rindex(LEAVE_SCREEN) > screen.seen.rindex(ENTER_SCREEN)
    assert screen.seen.rindex(SHOW_CURSOR) > screen.seen.rindex(ENTER_SCREEN)
    assert "Traceback" not in screen.seen
    frames = [re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", frame) for frame in screen.seen.split("\x1b[H")]
    lines = next(frame for frame in frames if "987" in frame).splitlines()
    assert len(lines) <= 24
    assert max(map(len, lines)) <= 80


def test_sigterm_restores_the_terminal(broker):
    with watching() as screen:
        screen.wait_for("1,234")
        screen.process.terminate()
        assert screen.end() == 0
    assert screen.seen.rindex(LEAVE_SCREEN) > screen.seen.rindex(ENTER_SCREEN)


@contextmanager
def connections_rejected() -> Iterator[psycopg.Connection]:
    """Reject all connections, even a superuser's, as during a restart. Yield a session in another database."""
    params = connections["default"].get_connection_params()
    given = {key: params[key] for key in ("host", "port", "user", "password") if params.get(key)}
    name = sql.Identifier(params["dbname"])
    with psycopg.connect(dbname="postgres", autocommit=True, **given) as session:
        session.execute(sql.SQL("alter database {} allow_connections false").format(name))
        try:
            yield session
        finally:
            session.execute(sql.SQL("alter database {} allow_connections true").format(name))


def test_database_outage_is_shown_and_the_board_recovers(broker):
    name = f"watched {os.getpid()}"
    with watching(PGAPPNAME=name) as screen:
        screen.wait_for("1,234")
        with connections_rejected() as session:
            session.execute(
                "select pg_terminate_backend(pid, 60000) from pg_stat_activity where application_name = %s", [name]
            )
            screen.wait_for("connection")
        at = len(screen.seen)
        Queue.objects.filter(name="mail").update(pending_count=5678)
        screen.wait_for("5,678", at)
        after = len(screen.seen)
        Queue.objects.filter(name="mail").update(pending_count=8765)
        screen.wait_for("8,765", after)
        assert "connection" not in screen.plain(after)
        screen.process.terminate()
        assert screen.end() == 0


def test_unreachable_database_at_startup_is_a_command_error(broker):
    with connections_rejected(), watching() as screen:
        screen.wait_for("CommandError")
        assert screen.end() == 1
    assert ENTER_SCREEN not in screen.seen


def draw(width: int = 80, height: int = 24, board: StatusBoard | None = None, **options: object) -> str:
    console = Console(width=width, height=height, force_terminal=True, **options)
    drawn = board or StatusBoard("default", 2, console)
    with console.capture() as capture:
        console.print(drawn.draw(read_board("default")))
    return re.sub(r"\x1b\[[0-9;]*m", "", capture.get())


@pytest.mark.django_db
@pytest.mark.parametrize(("width", "height"), [(80, 24), (60, 12), (200, 60)])
def test_board_fits_the_terminal_with_many_rows(width, height):
    for number in range(30):
        factories.QueueFactory(name=f"queue-{number}-{'x' * 80}")
        factories.WorkerFactory(heartbeat_at=timezone.now())
        factories.ArchivedJobFactory(dead=True)

    lines = draw(width, height).splitlines()

    assert len(lines) <= height
    assert max(map(len, lines)) <= width
    assert [line for line in lines if re.search(r"and \d+ more", line)]


@pytest.mark.django_db
def test_control_characters_and_markup_are_escaped():
    for text in MALICIOUS_TEXTS:
        factories.QueueFactory(name=text[:100])
        factories.WorkerFactory(name=text, queues={text: 1}, heartbeat_at=timezone.now())
        factories.ArchivedJobFactory(dead=True, error_message=text, job_type=factories.JobTypeFactory(name=text))
    factories.QueueFactory(name="[bold]no markup[/bold]")

    text = draw(200, 60)

    assert not has_control_characters(text)
    assert "[bold]no markup[/bold]" in text
    assert "\\x1b[2J" in text


@pytest.mark.django_db
def test_rates_cover_the_current_and_previous_minute(monkeypatch):
    queue, kind = factories.QueueFactory(name="mail"), factories.JobTypeFactory()
    minute = timezone.now().replace(second=0, microsecond=0)
    monkeypatch.setattr(
        "django_pgbroker.operations.queries.status.read_clock", lambda _using: minute + timedelta(seconds=15)
    )
    for number, (outcome, jobs) in enumerate([(1, 600), (2, 60), (4, 999)]):
        for ago, share in ((1, jobs), (5, 10_000)):
            StatMinute.objects.create(
                minute=minute - timedelta(minutes=ago),
                worker_id=number,
                queue=queue,
                job_type=kind,
                outcome=outcome,
                wait_bucket=0,
                run_bucket=0,
                jobs=share,
                wait_microseconds=0,
                run_microseconds=0,
            )

    board = read_board("default")

    assert board.rates["mail"] == pytest.approx((600 / 75, 60 / 75))


@pytest.mark.django_db
def test_board_makes_a_fixed_number_of_queries(django_assert_max_num_queries):
    factories.QueueFactory(), factories.WorkerFactory(), factories.ArchivedJobFactory(dead=True)
    with django_assert_max_num_queries(16):
        draw()


@pytest.mark.django_db
def test_empty_board_reports_no_queues_and_no_workers():
    Queue.objects.all().delete()

    text = draw()

    for noun in ("queue", "worker"):
        assert re.search(rf"(?i)\bno\b.*{noun}", text)


@pytest.mark.django_db
def test_paused_queues_and_lost_workers_are_labelled():
    factories.QueueFactory(name="mail", paused_at=timezone.now())
    factories.WorkerFactory(name="silent", heartbeat_at=timezone.now() - timedelta(minutes=5))
    factories.WorkerFactory(name="lively", heartbeat_at=timezone.now())

    text = draw()

    assert "paused mail" in text
    assert re.search(r"silent +lost", text)
    assert re.search(r"lively +alive", text)


@pytest.mark.django_db
@pytest.mark.parametrize("arguments", [["--watch"], ["--watch", "--json"]])
def test_watch_without_a_terminal_suggests_json(arguments):
    with pytest.raises(CommandError, match=mentioning("--watch", "--json")):
        call_command("pgbroker_status", *arguments, stdout=StringIO())


@pytest.mark.django_db
def test_an_unknown_alias_is_an_error_before_anything_is_drawn():
    with pytest.raises(CommandError, match=mentioning("nowhere", "DATABASES")):
        call_command("pgbroker_status", "--watch", "--database", "nowhere", stdout=FakeTerminal())


@pytest.mark.django_db
@pytest.mark.parametrize("seconds", ["0", "-1", "nan", "soon", "1e9"])
def test_invalid_interval_is_rejected(seconds):
    with pytest.raises(CommandError, match=mentioning("--watch", repr(seconds))):
        call_command("pgbroker_status", f"--watch={seconds}", stdout=FakeTerminal())


@pytest.mark.parametrize(
    ("total", "wanted", "shares"),
    [
        (15, [30, 30, 30], [5, 5, 5]),
        (15, [1, 30, 2], [1, 12, 2]),
        (15, [0, 0, 0], [1, 1, 1]),
        (2, [9, 9, 9], [1, 1, 1]),
        (7, [9, 9, 9], [3, 2, 2]),
    ],
)
def test_lines_are_shared_fairly_between_sections(total, wanted, shares):
    assert share_lines(total, wanted) == shares


def test_bars_and_curves():
    assert draw_bar(0, 10, 8, is_plain=False) == ""
    assert draw_bar(10, 10, 8, is_plain=False) == "████████"
    assert draw_bar(5, 10, 8, is_plain=False) == "████"
    assert draw_bar(1, 1_000_000, 8, is_plain=False) == "▏"
    assert draw_bar(20, 10, 4, is_plain=True) == "####"
    assert draw_bar(1, 1_000, 4, is_plain=True) == "#"
    assert draw_sparkline([0, None, 5, 10], 4, is_plain=False) == "▁ ▅█"
    assert draw_sparkline([1, 2, 3], 2, is_plain=True) == "+#"
    assert draw_sparkline([0, 0], 5, is_plain=False) == "▁▁"
