"""Run ``celery worker`` for the project in ``site``. The test's own app only sends tasks by name."""

import os
import signal
from contextlib import suppress

import pytest

from tests.celery_broker.conftest import app, echo
from tests.celery_worker.workers import Site

__all__ = ["app", "echo"]


@pytest.fixture
def site(app, tmp_path):
    site = Site(app, tmp_path)
    yield site
    for worker in site.workers:
        with suppress(ProcessLookupError):
            os.killpg(worker.pid, signal.SIGKILL)
        worker.kill()
        print(worker.output)  # noqa: T201 - shown by pytest where a test fails
