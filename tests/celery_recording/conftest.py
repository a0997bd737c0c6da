"""Queues named "fast*" are on another broker, and are recorded."""

import pytest

from django_pgbroker.contrib.celery.recording import redrive
from django_pgbroker.contrib.celery.recording.recorder import Recorder
from django_pgbroker.contrib.celery.recording.writer import Writer
from tests.celery_worker.conftest import app, echo, server, site

__all__ = ["app", "echo", "server", "site"]


@pytest.fixture
def recording(app, settings):
    settings.PGBROKER = {"CELERY_BROKERS": {"fast*": "redis://:hunter2@127.0.0.1:1"}, "CELERY_RECORD": True}


@pytest.fixture
def recorder(app, echo, recording):
    """A recorder in this process, without threads."""
    recorder = Recorder(app, "w@test", [], None)
    recorder.writers["default"] = Writer("default", "w@test", lambda: None)
    yield recorder
    redrive.consumed_queues.clear()


@pytest.fixture
def writer(recorder):
    return recorder.writers["default"]
