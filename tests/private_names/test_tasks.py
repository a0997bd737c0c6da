"""The private and undocumented names of Django's Tasks framework that the backend uses."""

from django_pgbroker.backend.framework import TaskResult, TaskResultStatus, has_receivers, signals
from django_pgbroker.backend.results import set_return_value


def test_a_result_returns_the_value_that_was_set():
    result = TaskResult.__new__(TaskResult)
    object.__setattr__(result, "status", TaskResultStatus.SUCCESSFUL)

    set_return_value(result, 7)

    assert result.return_value == 7


def test_a_receiver_is_told_apart_from_those_that_only_log():
    def receive(**_): ...

    assert not has_receivers("task_finished")
    for weak in (True, False):
        signals.task_finished.connect(receive, weak=weak)
        is_found = has_receivers("task_finished")
        signals.task_finished.disconnect(receive)
        assert is_found
