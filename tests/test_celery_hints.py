"""Celery's options are rejected with their replacement."""

import re
import traceback

import pytest

from django_pgbroker import (
    ConfigurationError,
    InvalidArguments,
    InvalidOption,
    InvalidSchedule,
    JobHandle,
    RunGroupHandle,
    cron,
    enqueue,
    group,
    job,
)
from django_pgbroker.domain import celery_hints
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
        ("retry_delay", "Constant"),
        ("job_timeout", "'timeout'?"),
        ("max_age", "expires"),
        ("throws", "no_retry_on"),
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


@pytest.mark.parametrize("option", ["retries", "max_retries"])
@pytest.mark.parametrize(
    ("call", "kind"),
    [
        (lambda **options: job("tests.celery", **options), ConfigurationError),
        (add.using, InvalidOption),
        (add.apply_async, InvalidOption),
        (lambda **options: enqueue(add, **options), InvalidOption),
        (lambda **options: add.delay(1, 2, **options), InvalidArguments),
        (add.s(1, 2).using_options, TypeError),
        (lambda **options: cron("@daily", **options), InvalidSchedule),
    ],
)
def test_a_number_of_retries_is_converted_to_attempts(call, kind, option):
    with pytest.raises(kind, match=f"For {option}=3, write max_attempts=4") as raised:
        call(**{option: 3})
    assert "Did you mean" not in str(raised.value)


def test_a_number_is_not_a_retry_policy():
    with pytest.raises(ConfigurationError, match="max_attempts"):
        job("tests.celery", retry=3)(lambda: None)


@pytest.mark.parametrize("option", ["retry", "retry_jitter", "job_id", "max_age"])
def test_a_schedule_does_not_suggest_an_unrelated_option(option):
    with pytest.raises(InvalidSchedule) as raised:
        cron("@daily", **{option: 1})
    assert "Did you mean" not in str(raised.value)


HANDLE, GROUP_HANDLE = JobHandle(1), RunGroupHandle(1, "import")


@pytest.mark.parametrize(
    ("owner", "name", "replacement"),
    [
        (add, "si", ".s(...)"),
        (add, "retry", "raise Retry("),
        (add.using(priority=1), "si", ".s(...)"),
        (add.s(1, 2), "set", ".using(...)"),
        (HANDLE, "get", ".wait(timeout=...)"),
        (HANDLE, "ready", ".status().is_finished"),
        (HANDLE, "successful", "JobState.COMPLETED"),
        (HANDLE, "failed", "JobState.DEAD"),
        (HANDLE, "revoke", ".cancel()"),
        (GROUP_HANDLE, "get", ".results()"),
        (GROUP_HANDLE, "revoke", "cancel_group("),
    ],
)
def test_methods(owner, name, replacement):
    assert not hasattr(owner, name)
    with pytest.raises(AttributeError) as raised:
        getattr(owner, name)
    [shown] = traceback.format_exception_only(raised.value)
    assert replacement in shown
    assert "Did you mean" not in shown


def test_python_still_corrects_a_typo():
    with pytest.raises(AttributeError) as raised:
        HANDLE.cancell()
    assert "cancel'" in traceback.format_exception_only(raised.value)[0]


@pytest.mark.parametrize(
    ("owner", "hints"),
    [(HANDLE, celery_hints.HANDLE_ATTRIBUTE_HINTS), (GROUP_HANDLE, celery_hints.GROUP_HANDLE_ATTRIBUTE_HINTS)],
)
def test_hints_name_methods_that_exist(owner, hints):
    names = re.findall(r"(?:Use|or) \.(\w+)", " ".join(hints.values()))
    assert names
    assert [name for name in names if not hasattr(owner, name)] == []
