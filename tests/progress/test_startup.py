"""A starting process neither misses SIGTERM nor loses its log."""

import logging
import os
import signal
import subprocess
import sys

import pytest

from django_pgbroker import telemetry

AS_FIRST_PROCESS = ["unshare", "--user", "--pid", "--fork", "--kill-child"]


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="needs PID namespaces")
@pytest.mark.parametrize(
    ("command", "status"),
    [("pgbroker_worker --burst", 128 + signal.SIGTERM), ("pgbroker_reaper --once", 128 + signal.SIGTERM), ("check", 0)],
)
def test_the_first_process_of_a_container_stops_while_it_imports_models(fleet, command, status):
    if subprocess.run([*AS_FIRST_PROCESS, sys.executable, "-c", "import django_pgbroker"], check=False).returncode:
        pytest.skip("this user can't create a PID namespace")
    (fleet.folder / "fleet" / "models.py").write_text("import os, signal\nos.kill(os.getpid(), signal.SIGTERM)")
    environment = os.environ | fleet.shop().environment | {"PYTHONPATH": str(fleet.package)}
    arguments = [*AS_FIRST_PROCESS, sys.executable, "-m", "django", *command.split()]
    assert subprocess.run(arguments, cwd=fleet.folder, env=environment, timeout=60, check=False).returncode == status


def test_a_logger_that_the_project_has_disabled_by_name_stays_off(monkeypatch, caplog):
    telemetry.enable_loggers()
    monkeypatch.setattr(logging.getLogger("django_pgbroker"), "disabled", True)
    telemetry.warning("worker.lost", "Gone.")
    assert caplog.records == []
