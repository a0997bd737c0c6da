"""A worker process: ``pgbroker_worker`` with its default options, recording how long each claim takes."""

from functools import partial
from pathlib import Path
from unittest.mock import patch

from django.core.management import call_command

from example_project.bench.worker_process import ReportingWorker
from tools.soak.jobs import register
from tools.soak.plan import Plan
from tools.soak.retention import short_retention


def run_worker(plan: Plan, claims_path: Path) -> None:
    register()
    # Unlike a pipe, a file never makes the worker wait for the controller.
    with (
        claims_path.open("a", buffering=1) as claims,
        short_retention(plan),
        patch(
            "django_pgbroker.management.commands.pgbroker_worker.Worker",
            lambda options, **_: ReportingWorker(options, partial(print, file=claims)),
        ),
    ):
        call_command("pgbroker_worker")
