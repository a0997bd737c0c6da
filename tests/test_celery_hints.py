"""Celery's options are rejected with their replacement."""

import pytest

from django_pgbroker import ConfigurationError, InvalidOption, InvalidSchedule, cron, group, job
from tests.messages import mentioning
from tests.operations.jobs import add


@pytest.mark.parametrize(
    ("option", "replacement"),
    [
        ("max_retries", "max_retries + 1"),
        ("autoretry_for", "retry_on"),
        ("retry_backoff", "Exponential"),
        ("default_retry_delay", "Constant"),
        ("soft_time_limit", "timeout="),
        ("time_limit", "'timeout'?"),
        ("ignore_result", "store_result=False"),
        ("acks_late", "Remove"),
        ("bind", "ctx"),
        ("countdown", "delay"),
        ("link", "chain"),
    ],
)
def test_task_options(option, replacement):
    with pytest.raises(ConfigurationError, match=mentioning(option, replacement)):
        job("tests.celery", **{option: True})(lambda: None)
    with pytest.raises(InvalidOption, match=mentioning(option, replacement)):
        add.using(**{option: True})


@pytest.mark.parametrize(
    ("rate", "replacement"), [("10/m", "10, per=60"), ("3/h", "3, per=3600"), ("0.5/s", "1, per=2"), ("7", "7, per=1")]
)
def test_rates(rate, replacement):
    with pytest.raises(ConfigurationError, match=mentioning(f"RateLimit({replacement})")):
        job("tests.celery", rate_limit=rate)(lambda: None)


@pytest.mark.parametrize(("option", "replacement"), [("kwargs", "'arguments'"), ("timezone", "'tz'")])
def test_beat_options(option, replacement):
    with pytest.raises(InvalidSchedule, match=replacement):
        cron("@daily", **{option: "x"})


def test_a_run_group_does_not_suggest_job_options():
    with pytest.raises(InvalidOption) as raised:
        group(max_retries=3)
    assert "max_attempts" not in str(raised.value)
