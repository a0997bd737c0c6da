"""Run pytest as two processes beside each other, each file in one of them: most of the slow tests wait for processes.

    python -m tools.halves -m slow

Whoever comes to a file first runs it, so that both end at about the same time. Each has a server of its own, for tests
count and end the sessions of one: with DATABASE_URL, which is one server, there is one process. What they print is
shown line by line, with the number of the process before it.
"""

import os
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.shell.clones import Clone

Run = tuple[subprocess.Popen[str], threading.Thread]


def show(number: int, process: subprocess.Popen[str]) -> None:
    assert process.stdout is not None
    for line in process.stdout:
        print(f"{number}| {line}", end="", flush=True)


def start(number: int, claims: Path, environment: dict[str, str]) -> Run:
    # in one word: a folder by itself would be taken for what is to be tested
    command = [sys.executable, "-m", "pytest", f"--claims={claims}", *sys.argv[1:]]
    process = subprocess.Popen(
        command,
        env={**os.environ, **environment},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
    )
    reader = threading.Thread(target=show, args=(number, process))
    reader.start()
    return process, reader


def wait(runs: list[Run]) -> None:
    for process, reader in runs:
        process.wait()
        reader.join()


@contextmanager
def environments(folder: Path) -> Iterator[list[dict[str, str]]]:
    """What each process has in its environment; the second server is gone at the end of the block."""
    if os.environ.get("DATABASE_URL"):
        yield [{}]
        return
    clone = Clone(folder)
    try:
        clone.attach()
        yield [{}, {"DATABASE_URL": clone.url}]
    finally:
        clone.remove()


def main() -> int:
    with tempfile.TemporaryDirectory() as folder, environments(Path(folder) / "second") as given:
        claims = Path(folder) / "claims"
        claims.mkdir()
        runs = [start(number, claims, environment) for number, environment in enumerate(given, 1)]
        try:
            wait(runs)
        except KeyboardInterrupt:
            wait(runs)  # Ctrl-C has reached them too: they clean up
    return max((process.returncode for process, _ in runs), key=abs)


if __name__ == "__main__":
    sys.exit(main())
