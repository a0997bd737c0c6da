"""Tasks that exist for one test."""

import pytest

from django_pgbroker import Constant
from django_pgbroker.backend.handler import report_failure
from django_pgbroker.registry import registry
from django_pgbroker.runtime.signal_sender import flush_signals
from django_pgbroker.signals import job_cancelled, job_dead
from tests.django_tasks_backend.api import BROKER, IMMEDIATE, signals
from tests.worker.handlers import gate
from tests.worker.timing import tolerate_late_heartbeats
from tests.worker.workers import quick_settings, run_until_empty, start

__all__ = ["gate", "quick_settings", "run_until_empty", "start", "tolerate_late_heartbeats"]


@pytest.fixture(autouse=True)
def configure(settings, monkeypatch):
    """Select the backend. Call the fixture to set job options for all tasks."""

    def configure(**options):
        job_options = {"*": {"retry": Constant(0), "max_attempts": 3, **options}}
        settings.TASKS = {
            "default": {"BACKEND": BROKER, "QUEUES": ["default", "mail"], "OPTIONS": {"JOB_OPTIONS": job_options}},
            "second": {"BACKEND": BROKER, "QUEUES": []},
            "immediate": {"BACKEND": IMMEDIATE},
        }

    monkeypatch.setattr(registry, "_by_name", {})
    configure()
    yield configure
    flush_signals(30)
    job_dead.disconnect(report_failure)
    job_cancelled.disconnect(report_failure)


@pytest.fixture
def sent():
    """Return a function that lists the name and the task status of each signal so far."""
    names = {getattr(signals, f"task_{name}"): name for name in ("enqueued", "started", "finished")}
    seen = []

    def receive(signal, sender, task_result, **kwargs):
        assert sender is type(task_result.task.get_backend())
        seen.append((names[signal], task_result.status))

    for signal in names:
        signal.connect(receive)
    yield lambda: flush_signals(30) and seen
    for signal in names:
        signal.disconnect(receive)
