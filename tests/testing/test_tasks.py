"""The helpers accept Django's tasks."""

import pytest

from django_pgbroker import InvalidArguments, UnknownJobType
from django_pgbroker.testing import assert_enqueued, assert_not_enqueued, run_jobs
from tests.django_tasks_backend.api import task
from tests.django_tasks_backend.conftest import configure, sent

__all__ = ["configure", "sent"]

pytestmark = [pytest.mark.django_db, pytest.mark.oldest]


def divide(a, b):
    return a / b


async def total(*numbers):
    return sum(numbers)


def test_assertions():
    dividing, adding = task(divide), task(total)
    dividing.enqueue(6, b=3)
    adding.enqueue(1, 2)

    assert assert_enqueued(dividing, 6, 3) == assert_enqueued(dividing, 6) == assert_enqueued(dividing.module_path, a=6)
    assert_enqueued(adding.using(priority=1), 1, 2)
    assert_not_enqueued(adding, 1, 3)
    assert_not_enqueued(dividing, b=6)
    with pytest.raises(InvalidArguments):
        assert_not_enqueued(dividing, c=1)


def test_results_errors_and_signals(configure, sent):
    configure(max_attempts=1)
    result = task(total).enqueue(1, 2)
    task(divide).enqueue(1, 0)

    with pytest.raises(ZeroDivisionError):
        run_jobs()

    result.refresh()
    assert result.return_value == 3
    assert [status for name, status in sent() if name == "finished"] == ["SUCCESSFUL", "FAILED"]


def test_a_task_of_another_backend_is_refused():
    with pytest.raises(UnknownJobType, match="TASKS"):
        assert_not_enqueued(task(divide, backend="immediate"))
