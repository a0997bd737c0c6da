"""IDs of the wrong type, endless iterators, and ambiguous times at the end of daylight saving time."""

from datetime import UTC, datetime, timedelta
from itertools import count
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest

import django_pgbroker as broker
from django_pgbroker import GroupNotFound, InvalidOption, JobHandle, JobNotFound, PgbrokerError, RunGroupHandle
from django_pgbroker.models import Job
from django_pgbroker.testing import assert_enqueued, assert_not_enqueued
from tests.worker.handlers import declare  # noqa: F401

pytestmark = pytest.mark.usefixtures("broker_database")

#: The ID of a Celery task. About one UUID in 40 has only digits before its first hyphen.
TASK_ID = "13059144-7c1e-4b0a-9f3d-5e2a8c6b1d47"

LOOKUPS = [
    lambda value: JobHandle(value).status(),
    lambda value: JobHandle(value).progress(),
    lambda value: RunGroupHandle(value, "import").status(),
    lambda value: RunGroupHandle(value, "import").progress(),
    lambda value: RunGroupHandle(value, "import").results(),
    lambda value: RunGroupHandle(value, "import").seal(),
    lambda value: broker.open_group("child", parent=RunGroupHandle(value, "import")),
]


@pytest.fixture
def remind(declare):  # noqa: F811
    return declare("tests.remind")(lambda at=None: None)


def test_handle_rejects_non_integer_ids():
    for look_up in LOOKUPS:
        for value in (TASK_ID, UUID(TASK_ID), None, True, 1.5):
            with pytest.raises(InvalidOption, match="integer"):
                look_up(value)
        for value in (2**70, -1, "9" * 30):
            with pytest.raises((JobNotFound, GroupNotFound)):
                look_up(value)


@pytest.mark.parametrize("text", ["{:08}-7c1e-4b0a-9f3d-5e2a8c6b1d47", "{}-01-08", "{}-9", "{}-" + "f" * 33])
def test_text_that_only_starts_with_an_id_reaches_no_job(remind, text):
    handle = remind.enqueue()

    with pytest.raises(InvalidOption):
        JobHandle(text.format(handle.id)).cancel(actor="test")
    assert handle.status() is broker.JobState.PENDING


def test_an_id_can_be_a_string_of_digits(remind):
    handle, group = remind.enqueue(), broker.open_group("import")

    assert JobHandle(str(handle.id)).status() == handle.status()
    assert RunGroupHandle(str(group.id), group.name).seal()


def test_an_iterator_is_refused_without_reading_all_of_it(remind):
    for use in (
        lambda items: remind.using(tags=items).enqueue(),
        lambda items: broker.enqueue(remind, tags=items),
        lambda items: broker.job("tests.other", aliases=items)(lambda: None),
        lambda items: broker.JobFilter(states=items),
        broker.chain,
        broker.group,
        lambda items: broker.chord(items, remind.s()),
    ):
        read = count()
        with pytest.raises(PgbrokerError):
            use("dead" for _ in zip(range(100_000), read, strict=False))
        assert next(read) < 2_000


def repeated_hour(minute, fold):
    return datetime(2036, 11, 2, 1, minute, tzinfo=ZoneInfo("America/Toronto"), fold=fold)


@pytest.mark.parametrize("option", ["expires", "deadline"])
def test_run_at_and_expiry_are_compared_in_utc(remind, option):
    remind.using(run_at=repeated_hour(45, fold=0), **{option: repeated_hour(30, fold=1)}).enqueue()

    job = Job.objects.get()
    assert job.expires_at - job.available_at == timedelta(minutes=45)
    with pytest.raises(InvalidOption, match=option):
        remind.using(run_at=repeated_hour(30, fold=1), **{option: repeated_hour(45, fold=0)})


def test_assert_enqueued_compares_datetimes_in_utc(remind):
    remind.enqueue(repeated_hour(30, fold=1))

    assert_enqueued(remind, repeated_hour(30, fold=1).astimezone(UTC))
    assert_not_enqueued(remind, repeated_hour(30, fold=0))
