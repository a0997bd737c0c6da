"""The ``@job`` decorator: calling and enqueueing the decorated function, and validating its options."""

import asyncio
import inspect
from datetime import timedelta

import pytest

from django_pgbroker import ConfigurationError, Constant, DuplicateJobType, InvalidOption, enqueue, job
from django_pgbroker.models import JobPayload
from django_pgbroker.registry import registry
from operations.jobs import add, note
from tests.messages import mentioning


def test_decorated_function_keeps_its_behaviour_and_metadata():
    assert add(2, right=3) == 5
    assert add.__name__ == "add"
    assert add.__module__.endswith("jobs")
    assert list(inspect.signature(add).parameters) == ["left", "right"]


def test_job_type_is_registered_with_its_name_and_defaults():
    assert registry.get("tests.note") is registry.get("tests.old_note") is note
    assert (note.queue, note.priority, note.max_attempts, note.timeout_seconds, note.version) == (
        "notes", "backfill", 7, 60, 3,
    )  # fmt: skip


def test_decorated_async_function_can_be_awaited():
    @job("tests.job_types.wait", retry=Constant(5))
    async def wait(seconds: int) -> int:
        return seconds

    assert wait.is_async
    assert asyncio.run(wait(3)) == 3
    assert wait.retry_policy == Constant(5)


@pytest.mark.django_db
def test_an_argument_may_have_the_name_of_an_option():
    handle = note.using(queue="elsewhere").enqueue("a", queue="an argument")

    assert JobPayload.objects.get(job_id=handle.id).arguments == {"text": "a", "queue": "an argument"}


@pytest.mark.django_db
def test_using_result_is_reusable_and_does_not_change_job_type():
    later = add.using(delay=timedelta(hours=1))

    assert [later.enqueue(1).status().label, later.enqueue(2).status().label] == ["scheduled", "scheduled"]
    assert add.enqueue(3).status().label == "pending"


def test_using_rejects_contradictory_options():
    with pytest.raises(InvalidOption):
        add.using(delay=10, expires=5)


@pytest.mark.parametrize(
    "options",
    [
        {"queue": "two words"},
        {"priority": 101},
        {"max_attempts": 0},
        {"timeout": 0},
        {"timeout": 0.5},
        {"retry": 30},
        {"version": 0},
        {"aliases": ["a b"]},
    ],
)
def test_invalid_defaults_are_rejected_at_declaration(options):
    with pytest.raises(ConfigurationError, match=r"tests\.job_types\.wrong|'a b'"):
        job("tests.job_types.wrong", **options)(lambda: None)
    assert "tests.job_types.wrong" not in registry.names()


def test_unknown_option_error_suggests_correct_option():
    with pytest.raises(ConfigurationError, match=mentioning("tests.job_types.wrong", "timeout_seconds", "timeout")):
        job("tests.job_types.wrong", timeout_seconds=5)
    with pytest.raises(InvalidOption, match=mentioning("database", "'using'")):
        add.using(database="default")
    with pytest.raises(InvalidOption, match=mentioning("left", "enqueue(")):
        add.using(left=1)


def test_using_option_selects_database_alias(second_alias):
    bound = add.using(using=second_alias).enqueue(1)
    assert (bound.using, enqueue("tests.add", {"left": 1}, using=second_alias).using) == (second_alias, second_alias)


def test_duplicate_name_is_rejected_and_first_job_type_is_kept():
    with pytest.raises(DuplicateJobType, match=r"jobs\.add"):
        job("tests.add")(lambda: None)
    assert registry.get("tests.add") is add


def test_missing_name_error_shows_correct_usage():
    with pytest.raises(ConfigurationError, match=r'@job\("shop\.send_receipt"\)'):
        job(lambda: None)
