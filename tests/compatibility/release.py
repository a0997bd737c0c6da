"""Extract the released code from git, and run the shop project on any version of the package."""

import os
import signal
import subprocess
import sys
import tarfile
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from io import BytesIO
from pathlib import Path
from tempfile import NamedTemporaryFile, TemporaryDirectory

import pytest

from tests.fixtures.python_path import python_path
from tests.fixtures.worker_logs import starts_worker, watch

ROOT = Path(__file__).parents[2]

#: The commits whose data the working tree must open, oldest first.
RELEASES = {
    "0.1.0": "66ddd3ad66adad04ef8cb53902bd8b7d65f2e966",
    "0.2.0": "f7e1eff0c1eddc53d9fc06c20f0270b10c30a2a8",
    "0.3.0": "e4cb8b827e36ba8b2ea7adf04e6a9f695609d8e0",
    "0.4.0": "082c9a2037850831d143f9d286720def053a078c",
    "0.5.0": "f178643b63e59d6840d6f5d3a6b9979a42f04f6a",
    "0.6.0": "01a7c88ad69fec48e45386a6f24b3c6e81e34258",
}

#: Only this one has to run beside the working tree, and after a rollback from it.
LAST_RELEASE = [*RELEASES][-1]


def list_handovers(first: str) -> list:
    """Return each release and direction for features of ``first``. Releases between it and the last are drills."""
    names = list(RELEASES)[list(RELEASES).index(first) :]
    upgrades = [pytest.param(name, "upgrade", marks=pytest.mark.drill if name in names[1:-1] else ()) for name in names]
    return [*upgrades, (LAST_RELEASE, "rollback")]


def read_documented_names() -> dict[tuple[str, str], set[str]]:
    """Return the names in ``documented_names.txt`` by their kind and subject."""
    found = {}
    for line in Path(__file__).with_name("documented_names.txt").read_text().splitlines():
        if line and not line.startswith("#"):
            kind, subject, *names = line.split()
            found.setdefault((kind, subject), set()).update(names)
    return found


def extract_release(commit: str, folder: Path, paths=("django_pgbroker", "docs", "pyproject.toml")) -> Path:
    command = ["git", "archive", commit, *paths]
    git = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    if git.returncode:
        raise RuntimeError(
            f"Cannot read the released commit {commit}: {git.stderr.decode().strip()}. "
            "In a shallow clone, run `git fetch --unshallow`."
        )
    with tarfile.open(fileobj=BytesIO(git.stdout)) as archive:
        archive.extractall(folder, filter="data")
    return folder


def find_release(commit: str) -> Path:
    """Return a release's folder. All test processes share it, so that its modules are compiled only once."""
    folder = ROOT / ".tools/releases" / commit
    if not folder.exists():
        folder.parent.mkdir(parents=True, exist_ok=True)
        with TemporaryDirectory(dir=folder.parent) as scratch:
            try:
                extract_release(commit, Path(scratch, commit)).rename(folder)
            except OSError:
                if not folder.exists():  # Otherwise another process was first.
                    raise
    return folder


class Process(subprocess.Popen[bytes]):
    """A process whose output you can read while it runs."""

    def __init__(self, command: list[str], folder: Path, environment: dict[str, str]) -> None:
        with NamedTemporaryFile(dir=folder, suffix=".log", delete=False) as log:
            super().__init__(
                command, cwd=folder, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0
            )
        self._log = Path(log.name)

    @property
    def output(self) -> str:
        return self._log.read_text()

    def kill_group(self) -> None:
        """Kill the process together with its children, such as the sidecar of Celery's worker."""
        if self.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(self.pid, signal.SIGKILL)
        self.wait()

    def close(self) -> None:
        self.kill_group()
        print(f"--- {self.args!r}\n{self.output[-6000:]}")  # noqa: T201 - pytest shows it if the test fails


@dataclass
class Shop:
    """The shop project, importing ``django_pgbroker`` from the folder ``package``."""

    package: Path
    folder: Path
    environment: dict[str, str]
    cleanup: ExitStack

    def start(self, command: str) -> Process:
        """Start ``python -m <command>``."""
        environment = {
            **os.environ,
            "PYTHONPATH": python_path(self.package, Path(__file__).parent),
            **self.environment,
        }
        process = Process([sys.executable, "-u", "-m", *command.split()], self.folder, environment)
        self.cleanup.callback(process.close)
        if self.package == ROOT and starts_worker(command):
            watch(lambda: process.output)
        return process

    def run(self, command: str) -> str:
        """Run ``python -m <command>``, require success, and return its output."""
        process = self.start(command)
        assert process.wait(120) == 0, process.output[-3000:]
        return process.output
