"""Test how a worker process reacts to its supervisor's control pipe."""

import os

import pytest

from django_pgbroker.runtime.stopping import Stopping
from django_pgbroker.worker.supervisor import ABORT, DRAIN, follow_control_pipe


@pytest.fixture
def control_pipe():
    """Yield the write end of a pipe and the Stopping object that follows its read end."""
    reader, writer = os.pipe()
    os.set_inheritable(reader, True)
    stopping = Stopping()
    follow_control_pipe(reader, stopping)
    assert not os.get_inheritable(reader), "what handlers start must not have it"
    yield writer, stopping
    if not stopping.drain.is_set():
        os.close(writer)


def test_drain_and_abort_commands_set_their_flags(control_pipe):
    writer, stopping = control_pipe
    assert not stopping.drain.wait(0.05)
    os.write(writer, DRAIN)
    assert stopping.drain.wait(60)
    assert not stopping.abort.is_set()
    os.write(writer, ABORT)
    assert stopping.abort.wait(60)
    os.close(writer)


def test_closed_pipe_triggers_drain(control_pipe):
    writer, stopping = control_pipe
    os.close(writer)
    assert stopping.drain.wait(60)
    assert not stopping.terminate.is_set()


def test_bad_file_descriptor_raises():
    reader, writer = os.pipe()
    os.close(reader)
    os.close(writer)
    with pytest.raises(OSError, match="Bad file descriptor"):
        follow_control_pipe(reader, Stopping())
