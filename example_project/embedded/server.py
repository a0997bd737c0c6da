"""Start and stop the server process. The caller must hold the server lock. See users.py."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import time
from pathlib import Path
from typing import Any

from example_project.embedded.directory import (
    IS_ROOT,
    EmbeddedServerError,
    ServerDirectory,
    make_private_folder,
    server_ids,
)
from example_project.embedded.wheel import programs

SUPERUSER = "postgres"
DATABASE = "pgbroker"
PORT = 5432
START_SECONDS = 60
STOP_SECONDS = 20
RESET_HINT = "Run `make clean` to delete the database and start over."


def start(directory: ServerDirectory, binaries: Path | None = None) -> None:
    """Start the server, creating its data directory first if necessary.

    Raises:
        EmbeddedServerError: The server did not start. The message includes the end of its log.
    """
    binaries = binaries or programs(directory)
    for folder in {directory.run, directory.sockets}:
        make_private_folder(folder)
    if not directory.data.exists():
        create_data(directory, binaries)
    check_version(directory, binaries)
    write_configuration(directory)
    command = [binaries / "pg_ctl", "-D", directory.data, "-w", "-t", START_SECONDS, "-l", directory.log, "start"]
    deadline = time.monotonic() + START_SECONDS
    while True:
        # These files are stale. PostgreSQL would mistake a zombie or an unrelated process with that PID for a server.
        (directory.data / "postmaster.pid").unlink(missing_ok=True)
        (directory.sockets / f".s.PGSQL.{PORT}.lock").unlink(missing_ok=True)
        already_logged = directory.log.stat().st_size if directory.log.exists() else 0
        # The server must not inherit the pipes, or a reader of this process's output would wait forever.
        if run_as_server(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL).returncode == 0:
            return
        log_tail = read_log(directory, already_logged)
        # The backends of a killed server keep its shared memory until they notice that it has died.
        if "pre-existing shared memory block" not in log_tail or time.monotonic() > deadline:
            raise EmbeddedServerError(f"PostgreSQL did not start:\n{log_tail}\n{RESET_HINT}")
        time.sleep(0.1)


def create_data(directory: ServerDirectory, binaries: Path) -> None:
    """Create the data directory under a temporary name and then rename it, so that it is never incomplete.

    If this process is killed, initdb may keep running, but only in a directory that nothing else uses.
    """
    for left_over in directory.home.glob("unfinished-*"):
        shutil.rmtree(left_over, ignore_errors=True)
    fresh = directory.home / f"unfinished-{os.getpid()}-{time.monotonic_ns()}"
    make_private_folder(fresh)
    # This locale is built into PostgreSQL, so it needs no system locale and sorts the same on every machine.
    locale = ["--locale=C", "--locale-provider=builtin", "--builtin-locale=C.UTF-8"]
    if int(installed_version(binaries).split(".")[0]) < 17:  # No built-in locale provider yet.
        locale = ["--locale=C.UTF-8"]
    run([binaries / "initdb", "-D", fresh, "-U", SUPERUSER, "-A", "trust", "-E", "UTF8", "--no-sync", *locale])
    run([binaries / "postgres", "--single", "-D", fresh, "postgres"], f"create database {DATABASE}\n")
    with (fresh / "postgresql.conf").open("a") as configuration:
        configuration.write("\ninclude '../embedded.conf'\n")
    fresh.rename(directory.data)


def write_configuration(directory: ServerDirectory) -> None:
    sockets = str(directory.sockets).replace("'", "''").replace('"', '""')
    path = directory.home / "embedded.conf"
    # Leave the durability settings alone, because the demo and the crash tests rely on the defaults.
    path.write_text(
        "listen_addresses = ''\n"
        f"port = {PORT}\n"
        f"unix_socket_directories = '\"{sockets}\"'\n"
        "max_connections = 200\n"
        "shared_preload_libraries = 'pg_stat_statements'\n"
    )
    path.chmod(0o644)


def installed_version(binaries: Path) -> str:
    return run([binaries / "postgres", "--version"]).split()[2]


def check_version(directory: ServerDirectory, binaries: Path) -> None:
    made_by = (directory.data / "PG_VERSION").read_text().strip()
    installed = installed_version(binaries)
    if installed.split(".")[0] != made_by:
        raise EmbeddedServerError(
            f"The data directory is from PostgreSQL {made_by}, but {installed} is installed.\n{RESET_HINT}"
        )


def read_log(directory: ServerDirectory, offset: int) -> str:
    if not directory.log.exists():
        return "(no log was written)"
    with directory.log.open(errors="replace") as log:
        log.seek(offset)
        return "\n".join(log.read().splitlines()[-20:])


def run(command: list[Any], text: str | None = None) -> str:
    """Run a PostgreSQL program and return its output."""
    given: dict[str, Any] = {} if text is None else {"input": text}
    done = run_as_server(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **given)
    if done.returncode:
        raise EmbeddedServerError(f"{Path(command[0]).name} failed:\n{done.stdout}\n{RESET_HINT}")
    return done.stdout


def run_as_server(command: list[Any], **options: Any) -> subprocess.CompletedProcess[str]:
    environment = {key: value for key, value in os.environ.items() if not key.startswith(("PG", "LC_", "LANG"))}
    if IS_ROOT:
        user, group = server_ids()
        options.update(user=user, group=group, extra_groups=[])
    if "input" not in options:
        options["stdin"] = subprocess.DEVNULL
    return subprocess.run(
        [str(part) for part in command],
        cwd="/",
        env={**environment, "LC_ALL": "C"},
        text=True,
        timeout=2 * START_SECONDS,
        check=False,
        **options,
    )


def stop(directory: ServerDirectory) -> bool:
    """Request a fast shutdown, then an immediate one after a timeout. Return whether the server was running.

    Raises:
        EmbeddedServerError: The server is still running.
    """
    # Avoid `pg_ctl stop`, which trusts the PID in a stale file and could signal an unrelated process.
    has_run = False
    for shutdown_signal in (signal.SIGINT, signal.SIGQUIT):
        pid = postmaster(directory)
        if pid is None:
            return has_run
        has_run = True
        os.kill(pid, shutdown_signal)
        deadline = time.monotonic() + STOP_SECONDS
        while is_server_process(pid, directory.data) and time.monotonic() < deadline:
            time.sleep(0.02)
    if postmaster(directory) is not None:
        raise EmbeddedServerError(f"PostgreSQL in {directory.home} did not stop. See {directory.log}.")
    return has_run


def postmaster(directory: ServerDirectory) -> int | None:
    """Return the PID of the running server, or None if it is stopped or another process has reused the PID."""
    try:
        pid = int((directory.data / "postmaster.pid").read_text().split("\n", 1)[0])
    except (OSError, ValueError):
        return None
    return pid if is_server_process(pid, directory.data) else None


def is_server_process(pid: int, data: Path) -> bool:
    if Path("/proc/self/cmdline").exists():
        try:
            # The command line of a zombie is empty, whereas kill(pid, 0) would report it as alive.
            return os.fsencode(data) in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
        except OSError:
            return False
    shown = subprocess.run(["ps", "-o", "command=", "-p", str(pid)], stdout=subprocess.PIPE, check=False)  # noqa: S607
    return os.fsencode(data) in shown.stdout
