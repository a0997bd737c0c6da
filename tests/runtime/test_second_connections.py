"""A call on a second connection runs exactly if its caller gets the result."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext

import pytest

from django_pgbroker.runtime.db import second_connections
from django_pgbroker.runtime.db.second_connections import NoSecondConnection, call_on_second_connection


@pytest.fixture
def call(monkeypatch):
    """The caller's time runs out as soon as the other thread pauses."""
    monkeypatch.setattr(second_connections, "WAIT_SECONDS", 0)
    paused, resumed = threading.Event(), threading.Event()

    def pause(seconds):
        paused.set()
        resumed.wait(seconds)

    def call(connecting, function):
        with ThreadPoolExecutor(1) as thread:
            try:
                return call_on_second_connection(
                    [], connecting, function, lambda run: (thread.submit(run), paused.wait(60))
                )
            finally:
                resumed.set()

    call.pause = pause
    return call


def test_a_connection_that_arrives_late_is_not_used(call):
    calls = []

    @contextmanager
    def connecting():
        call.pause(60)
        yield

    with pytest.raises(NoSecondConnection):
        call(connecting(), calls.append)
    assert calls == []


def test_a_call_that_has_started_is_waited_for(call):
    assert call(nullcontext("sent"), lambda value: call.pause(0.1) or value) == "sent"
