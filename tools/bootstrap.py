"""Build the project's virtual environment. The Makefile and .ci/run call this first.

It finds Python 3.12 or newer and installs the compiled requirements with uv. It runs under the system's python3, so it
uses only the standard library and stays compatible with Python 3.8.
"""

from __future__ import annotations

import argparse
import errno
import fcntl
import glob
import hashlib
import json
import os
import pwd
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Iterator, NamedTuple, Optional

ROOT = Path(__file__).resolve().parent.parent
TOOLS = ROOT / ".tools"
OLDEST_PYTHON = (3, 12)
OLDEST_UV = (0, 9)
PROBE = "import sys; print(*sys.version_info[:3]); print(sys.executable)"


class Interpreter(NamedTuple):
    """A working Python interpreter, with the version and path that it reports."""

    version: tuple[int, int, int]
    path: str


class BootstrapError(Exception):
    """The environment cannot be built. The message explains why and what to do."""


def main(arguments: Optional[list[str]] = None) -> int:
    """Bring the environment up to date. Return 0, or print an error and return 1."""
    options = parse(arguments)
    venv = ROOT / options.venv
    requirements = ROOT / options.requirements
    try:
        if is_current(venv, requirements, options.python):
            return 0
        TOOLS.mkdir(exist_ok=True)
        with open(TOOLS / "lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not is_current(venv, requirements, options.python):
                build(venv, requirements, options.python)
    except (BootstrapError, PermissionError) as error:
        print("bootstrap: {}".format(explain(error)), file=sys.stderr)
        return 1
    return 0


def parse(arguments: Optional[list[str]]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description="Create or update the project's virtual environment.")
    parser.add_argument("--venv", default=".venv", help="Use this directory, relative to the repository root.")
    parser.add_argument(
        "--requirements", default="requirements/dev.txt", help="Install this file, relative to the repository root."
    )
    parser.add_argument(
        "--python", default=os.environ.get("PYTHON", ""), help="Use this interpreter instead of searching for one."
    )
    return parser.parse_args(arguments)


def is_current(venv: Path, requirements: Path, named: str) -> bool:
    """Return whether ``venv`` was built at this path from these requirements, and with ``named`` if it is given."""
    try:
        stamp = json.loads((venv / "bootstrap.json").read_text())
    except (OSError, ValueError):
        return False
    if stamp.get("key") != key_of(requirements):
        return False
    if named:
        wanted, _ = probe(named)
        if wanted is None or os.path.realpath(wanted.path) != stamp.get("python"):
            return False
    return probe(str(venv / "bin" / "python"))[0] is not None


def key_of(requirements: Path) -> str:
    # Include the path, because an environment's scripts contain it and break when the clone is moved.
    return hashlib.sha256(requirements.read_bytes() + os.fsencode(ROOT)).hexdigest()


def build(venv: Path, requirements: Path, named: str) -> None:
    """Install ``requirements`` into a fresh ``venv``."""
    if venv.exists() and not os.access(venv, os.W_OK):
        raise PermissionError(errno.EACCES, "Cannot rebuild a read-only environment", str(venv))
    uv = find_uv() or install_uv()
    interpreter = named_interpreter(named) if named else find_interpreter(uv)
    log("building {} with Python {}.{}.{}".format(venv.relative_to(ROOT), *interpreter.version))
    if (venv / "bootstrap.json").exists():
        (venv / "bootstrap.json").unlink()
    run_uv(uv, "venv", "--quiet", "--no-config", "--clear", "--python", interpreter.path, str(venv))
    python = str(venv / "bin" / "python")
    run_uv(uv, "pip", "install", "--quiet", "--python", python, "--requirement", str(requirements))
    stamp = {"key": key_of(requirements), "python": os.path.realpath(interpreter.path)}
    (venv / "bootstrap.json").write_text(json.dumps(stamp))


# Finding or installing uv


def find_uv() -> Optional[str]:
    """Return a working, recent uv from ``UV``, from PATH, or from an earlier call of ``install_uv()``."""
    own = [str(TOOLS / folder / "bin" / "uv") for folder in ("uv", "uv-target")]
    for candidate in (os.environ.get("UV"), shutil.which("uv"), *own):
        if candidate and uv_version(candidate) >= OLDEST_UV:
            return candidate
    return None


def uv_version(uv: str) -> tuple[int, ...]:
    numbers = re.match(r"uv (\d+)\.(\d+)", run([uv, "--version"]).stdout)
    return tuple(int(number) for number in numbers.groups()) if numbers else ()


def install_uv() -> str:
    """Install uv into ``.tools/``, using venv if it is available and plain pip otherwise.

    Raises:
        BootstrapError: Neither venv nor pip is available, or the package index is unreachable.
    """
    log("installing uv into .tools/")
    folder = TOOLS / "uv"
    made = run([sys.executable, "-m", "venv", "--clear", str(folder)])
    if made.returncode == 0:
        command = [str(folder / "bin" / "python"), "-m", "pip", "install"]
    elif run([sys.executable, "-m", "pip", "--version"]).returncode == 0:
        # For Debian without python3-venv. --target needs no environment and works on an externally managed Python.
        shutil.rmtree(folder, ignore_errors=True)
        command = [sys.executable, "-m", "pip", "install", "--target", str(TOOLS / "uv-target"), "--upgrade"]
    else:
        raise BootstrapError(
            "Cannot install uv, because this Python has neither venv nor pip.\n{}\n"
            "Run `apt-get install python3-venv python3-pip` (or the equivalent for your system), "
            "or install uv and put it on PATH.".format(last_lines(made.stdout + made.stderr))
        )
    done = run([*command, "--quiet", "--disable-pip-version-check", "uv>={}.{}".format(*OLDEST_UV)])
    found = find_uv()
    if found is None:
        raise BootstrapError(
            "Could not install uv.\n{}\nCheck your connection to the package index (pip's settings "
            "apply), or install uv and put it on PATH.".format(last_lines(done.stdout + done.stderr))
        )
    return found


def run_uv(uv: str, *arguments: str) -> None:
    done = run([uv, *arguments])
    if done.returncode:
        text = last_lines(done.stdout + done.stderr)
        raise BootstrapError("`uv {}` failed.\n{}".format(" ".join(arguments[:2]).replace(" --quiet", ""), text))


def uv_environment() -> dict[str, str]:
    """Return the environment variables that let uv reach the same package index as pip."""
    environment = {
        # Otherwise uv trusts only its bundled root certificates, and fails behind a corporate proxy.
        "UV_SYSTEM_CERTS": "1",
        "UV_NATIVE_TLS": "1",
        **os.environ,
        "UV_PYTHON_DOWNLOADS": "manual",
    }
    if os.environ.get("PIP_INDEX_URL"):
        environment.setdefault("UV_DEFAULT_INDEX", os.environ["PIP_INDEX_URL"])
    return environment


# Finding Python 3.12 or newer


def named_interpreter(named: str) -> Interpreter:
    """Return the interpreter that the caller requested.

    Raises:
        BootstrapError: The interpreter doesn't run or is too old.
    """
    found, error_output = probe(named)
    if found is None:
        raise BootstrapError(
            "Could not run PYTHON={}.\n{}\nChoose another interpreter or unset PYTHON.".format(named, error_output)
        )
    if found.version < OLDEST_PYTHON:
        raise BootstrapError(
            "PYTHON={} is Python {}.{}.{}, but 3.12 or newer is required.\n"
            "Choose another interpreter or unset PYTHON.".format(named, *found.version)
        )
    return found


def find_interpreter(uv: str) -> Interpreter:
    """Return the first working Python 3.12 or newer.

    Raises:
        BootstrapError: None was found, and uv could not download one.
    """
    seen = []
    for candidate in candidates():
        found, _ = probe(candidate)
        if found is None:
            continue
        if found.version >= OLDEST_PYTHON:
            return found
        seen.append("{} is {}.{}.{}".format(candidate, *found.version))
    return downloaded_interpreter(uv, seen)


def candidates() -> Iterator[str]:
    """Yield candidate interpreters, most likely first. Those installed by pyenv and uv are often not on PATH."""
    yield sys.executable
    for name in ("python3.13", "python3.12", "python3.14"):
        found = shutil.which(name)
        if found:
            yield found
    home = os.path.expanduser("~")
    for pattern in (".pyenv/versions/3.1[2-9]*/bin/python3", ".local/share/uv/python/cpython-3.1[2-9]*/bin/python3"):
        yield from sorted(glob.glob(os.path.join(glob.escape(home), pattern)), reverse=True)


def downloaded_interpreter(uv: str, seen: list[str]) -> Interpreter:
    log("Python 3.12 or newer not found; downloading it with uv (fails after about ten seconds if offline)")
    done = run([uv, "python", "install", "3.13"], seconds=600)
    place = run([uv, "python", "find", "3.13"]).stdout.strip()
    found = probe(place)[0] if place else None
    if found is None:
        raise BootstrapError(
            "Python 3.12 or newer was not found ({}), and uv could not download it.\n{}\n"
            "Run `make … PYTHON=/path/to/python3.12`, or install Python with your package manager "
            "(`apt-get install python3.13` on Debian 13) or pyenv.".format(
                "; ".join(seen) or "no working interpreter", last_lines(done.stdout + done.stderr, 3)
            )
        )
    return found


def probe(python: str) -> tuple[Optional[Interpreter], str]:
    """Run ``python``, and return the interpreter, or None and the error output.

    Checking that the file exists is not enough, because pyenv's shims can exit with status 127.
    """
    done = run([python, "-I", "-S", "-c", PROBE])
    lines = done.stdout.splitlines()
    if done.returncode or len(lines) != 2:
        return None, last_lines(done.stdout + done.stderr) or "  exit status {}".format(done.returncode)
    major, minor, micro = lines[0].split()
    return Interpreter((int(major), int(minor), int(micro)), lines[1]), ""


# Utilities


def run(command: list[str], seconds: float = 900) -> subprocess.CompletedProcess[str]:
    """Run ``command`` and capture its output. A missing program or a timeout is returned as a failure."""
    try:
        return subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            universal_newlines=True,
            env=uv_environment(),
            timeout=seconds,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return subprocess.CompletedProcess(command, 127, "", str(error))


def last_lines(text: str, count: int = 12) -> str:
    """Return the last lines of a program's output, without pip's warnings about missing configured directories."""
    lines = [line for line in text.strip().splitlines() if "it is neither a file nor a directory" not in line]
    return "\n".join("  " + line for line in lines[-count:])


def explain(error: Exception) -> str:
    """Format an error. For a permission error, name the path's owner, which is usually root."""
    path = getattr(error, "filename", None)
    if not isinstance(error, PermissionError) or path is None:
        return str(error)
    place = Path(path)
    while not place.exists() and place != place.parent:
        place = place.parent
    return "{}\n{} owns {}.\nSwitch to that user, then repeat the command or run `make clean`.".format(
        error, owner_of(place), place
    )


def owner_of(path: Path) -> str:
    uid = path.stat().st_uid
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return "user {}".format(uid)


def log(text: str) -> None:
    print("bootstrap: {}".format(text), file=sys.stderr, flush=True)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
