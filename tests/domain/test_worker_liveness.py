"""Worker liveness, and formatting a worker's queues."""

import pytest

from django_pgbroker.domain.worker_status import WorkerStatus, decide_worker_status, describe_queues


@pytest.mark.parametrize(
    ("age", "facts", "status"),
    [
        (60, {}, WorkerStatus.ALIVE),
        (60.1, {}, WorkerStatus.LOST),
        (1, {"is_draining": True}, WorkerStatus.DRAINING),
        (61, {"is_draining": True}, WorkerStatus.LOST),
        (1, {"has_stopped": True, "stop_reason": "drained"}, WorkerStatus.STOPPED),
        (1, {"has_stopped": True, "stop_reason": "lost"}, WorkerStatus.LOST),
    ],
)
def test_a_worker_is_lost_after_five_heartbeats(age: float, facts: dict[str, object], status: WorkerStatus):
    assert decide_worker_status(age, 12, **({"has_stopped": False, "is_draining": False} | facts)) is status


@pytest.mark.parametrize(
    ("queues", "expected"),
    [
        ({"default": 1, "critical": 5}, "default, critical:5"),
        (["default", "mail"], "default, mail"),
        ({}, ""),
        ("x", "x"),
    ],
)
def test_queues_are_formatted_as_on_command_line(queues: object, expected: str):
    assert describe_queues(queues) == expected
