"""The demo exits with a one-line error if its database or port is unusable, or if the database stops."""

import signal
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.dev_environment.clones import Clone
from tests.messages import Mentions

from .demo_process import Demo

pytestmark = pytest.mark.slow

RUNS_ON = "Ctrl-C"

type StartDemo = Callable[..., Demo]


@pytest.fixture
def own_server(tmp_path: Path) -> Iterator[Clone]:
    """A running server that no other test uses."""
    clone = Clone(tmp_path / "a clone")
    clone.attach()
    yield clone
    clone.remove()


def test_stopped_database_ends_the_demo_with_one_line(demo: StartDemo, folder: Path, own_server: Clone) -> None:
    running = demo(str(folder), DATABASE_URL=own_server.url)
    running.wait_for(RUNS_ON)
    before = len(running.lines())

    own_server.command("stop")

    assert running.process.wait(60) == 1
    [line] = running.lines()[before:]
    assert "database" in line


def test_database_stopped_during_ingest_ends_the_demo_without_a_traceback(demo: StartDemo, own_server: Clone) -> None:
    running = demo("--once", DATABASE_URL=own_server.url)
    running.wait_for(" jobs: ")

    own_server.command("stop")

    assert running.process.wait(60) == 1
    assert "database" in running.lines()[-1]
    assert "Traceback" not in running.output.read_text()


@pytest.mark.parametrize(
    ("url", "reason"),
    [
        ("postgres://postgres@/pgbroker?host=/no/server", "/no/server"),
        ("postgres://nobody_of_this_name@{server}", 'role "nobody_of_this_name" does not exist'),
        ("postgres://postgres@{server_without_name}", 'database "missing" does not exist'),
        ("user@host/database", "scheme"),
        ("sqlite:///jobs.db", "postgresql"),
        ("postgres://user@host:port/database", "'port'"),
        ("postgres://user@host", "/database"),
    ],
)
def test_invalid_database_url_gives_a_one_line_error(
    demo: StartDemo, environment: dict[str, str], url: str, reason: str
) -> None:
    place = environment["DATABASE_URL"].partition("@")[2]
    missing = f"/missing{place[place.index('?') :]}"

    refused = demo("--once", DATABASE_URL=url.format(server=place, server_without_name=missing))

    assert refused.process.wait(60) == 1
    line = refused.lines()[-1]
    assert "DATABASE_URL" in line
    assert reason in line
    assert "Traceback" not in refused.output.read_text()


@pytest.mark.parametrize("port", ["80000", "8_000", "²"])
def test_invalid_port_gives_a_one_line_error(demo: StartDemo, port: str) -> None:
    refused = demo("--once", PORT=port)

    assert refused.process.wait(60) == 1
    [line] = refused.lines()
    assert line == Mentions("PORT", repr(port))


def test_ctrl_c_while_the_demo_is_still_importing_shows_no_traceback(demo: StartDemo, tmp_path: Path) -> None:
    # This folder comes first on the path, so importing the settings creates the marker and then blocks.
    marker = tmp_path / "importing"
    (tmp_path / "environ.py").write_text(f"open({str(marker)!r}, 'w').close()\nimport time\ntime.sleep(60)\n")
    running = demo("--once", PYTHONPATH=str(tmp_path))
    deadline = time.monotonic() + 30
    while not marker.exists():
        assert time.monotonic() < deadline, running.lines()
        time.sleep(0.01)

    assert running.end(signal.SIGINT) == 130

    assert running.lines() == []
