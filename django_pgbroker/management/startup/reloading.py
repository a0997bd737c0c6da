"""Restart a worker when the code changes, for ``pgbroker_worker --reload`` in development."""

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from django.apps import apps
from django.dispatch import receiver
from django.utils import autoreload

from django_pgbroker.worker.supervisor import Supervisor

#: How long running handlers can take to finish before a reload.
DRAIN_SECONDS = 5.0


class ReloadingSupervisor:
    """Supervises one worker process per database, and watches the project's files.

    The parent has imported the same modules as a worker, so it knows which files to watch. After a change, a subprocess
    checks that the project still loads. If it does, the workers drain and this process re-executes itself.
    """

    def __init__(
        self,
        command: Sequence[str],
        *,
        until_empty: bool,
        processes: int = 1,
        has_new_jobs: Callable[[], bool] = lambda: False,
    ) -> None:
        self._command = list(command)
        self._supervisor = Supervisor(
            processes,
            lambda number, control_pipe: [*self._command, "--process", f"{number}/{processes}:{control_pipe}"],
            until_empty=until_empty,
            has_new_jobs=has_new_jobs,
            shares_stdin=True,
        )
        self._has_changed = False

    def run(self) -> int:
        """Run until stopped and return the exit status. After a code change, re-execute instead of returning."""
        # A receiver that returns True keeps Django's reloader from exiting this process.
        receiver(autoreload.file_changed, dispatch_uid="pgbroker-reload", weak=False)(self._on_file_changed)
        threading.Thread(
            target=self._watch, args=(threading.main_thread(),), name="pgbroker-reload", daemon=True
        ).start()
        status = self._supervisor.run()
        if self._has_changed and not self._supervisor.stopping.abort.is_set():
            sys.stdout.flush()
            sys.stderr.flush()
            os.execv(self._command[0], self._command)  # noqa: S606 - the command line of this process
        return status

    def _watch(self, main_thread: threading.Thread) -> None:
        reloader = autoreload.get_reloader()
        for config in apps.get_app_configs():
            path = Path(config.path)
            if "site-packages" not in path.parts:
                # Also watch modules that have not been imported yet.
                reloader.watch_dir(path, "**/*.py")
        reloader.run(main_thread)

    def _on_file_changed(self, file_path: Path, **_: Any) -> bool:
        if self._supervisor.stopping.drain.is_set():
            return True
        _log(f"{file_path} changed.")
        if not self._can_load():
            _log(
                "The new code failed to load (see above). The worker keeps running the old code until the next change."
            )
            return True
        self._has_changed = True
        os.kill(os.getpid(), signal.SIGTERM)
        return True

    def _can_load(self) -> bool:
        probe = [*self._command, "--probe"]
        return subprocess.run(probe, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, check=False).returncode == 0  # noqa: S603


def _log(text: str) -> None:
    sys.stderr.write(f"pgbroker reload: {text}\n")
    sys.stderr.flush()
