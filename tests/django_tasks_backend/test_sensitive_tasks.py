"""Tasks with the job option ``sensitive``."""

from functools import wraps

import pytest

from django_pgbroker.testing import run_jobs
from tests.django_tasks_backend.api import task
from tests.sensitive_arguments.keys import CARD, MARKER, OLD
from tests.sensitive_arguments.leaks import find_leaks


def charge(order, card):
    raise ValueError(card == CARD, card)


@wraps(charge)
def with_order(*args, **kwargs):
    return charge(1, *args, **kwargs)


@pytest.fixture(autouse=True)
def sensitive(configure, quick_settings, settings, broker_database):
    settings.PGBROKER = {"ENCRYPTION_KEYS": [OLD]}
    configure(sensitive=["card"], max_attempts=1)


def test_only_the_task_receives_the_value(tmp_path, caplog):
    declared = task(charge)
    result_id = declared.enqueue(1, CARD).id
    run_jobs(raise_errors=False)
    result = declared.get_result(result_id)
    assert result.args == [1, "[redacted]"]
    assert "(True, '[redacted]')" in result.errors[0].traceback
    assert find_leaks(tmp_path) == []
    assert MARKER not in caplog.text


def test_decorator_could_store_the_value_under_another_name():
    with pytest.raises(TypeError, match="keyword"):
        task(with_order).enqueue(CARD)


def charge_any(**details): ...


def test_misspelled_name_is_reported():
    with pytest.warns(RuntimeWarning, match="'crad'.*'card'"):
        task(charge_any).enqueue(crad=CARD)
