"""Arguments and results that can't be stored as JSON."""

import datetime
import decimal
import uuid

import pytest
from django.contrib.auth.models import Group
from django.db import connection, transaction
from django.test.utils import CaptureQueriesContext

from django_pgbroker import InvalidPayload, ResultNotStored, enqueue
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import ArchivedJob, Execution, Job

#: A value, and the path to its invalid part.
INVALID_VALUES = {
    "NUL": ("x\x00y", ""),
    "NUL in a list": ([1, {"deep": ["x\x00y"]}], "[1].deep[0]"),
    "NUL in a key": ({"a\x00": 1}, ""),
    "NaN": (float("nan"), ""),
    "-inf deep down": ({"x": [float("-inf")]}, ".x[0]"),
    "an object as key": ({object(): "a"}, "["),
    "NaN in a set": ({float("nan")}, "[0]"),
    "a model": (Group(name="x"), ""),
}


@pytest.mark.parametrize("case", INVALID_VALUES)
def test_invalid_argument_is_rejected_with_its_path_before_sql(declare, broker_database, case):
    value, path = INVALID_VALUES[case]
    declare("tests.take")(lambda given: None)
    with transaction.atomic():
        with CaptureQueriesContext(connection) as captured, pytest.raises(InvalidPayload) as raised:
            enqueue("tests.take", {"given": value})
        Group.objects.create(name="after")
    assert len(captured) == 0
    assert f"given{path}" in str(raised.value)
    assert (Group.objects.count(), Job.objects.count()) == (1, 0)


def test_invalid_result_completes_the_job_with_a_reason(declare, run_until_empty):
    values = iter(INVALID_VALUES.values())
    handles = {
        case: declare(f"tests.answer{n}")(lambda: next(values)[0]).enqueue() for n, case in enumerate(INVALID_VALUES)
    }
    after = declare("tests.after")(lambda: "fine").enqueue()

    assert run_until_empty(concurrency=1) == 0

    for case, handle in handles.items():
        done = ArchivedJob.objects.get(pk=handle.id)
        assert (done.state, done.result) == (JobState.COMPLETED, None), case
        assert done.reason, case
        with pytest.raises(ResultNotStored):
            handle.result()
    assert after.result() == "fine"
    assert set(Execution.objects.values_list("attempt", "outcome")) == {(1, Outcome.COMPLETED)}


def test_nul_in_an_error_message_is_stored_escaped(declare, run_until_empty):
    def fail():
        raise ValueError("a\x00b")

    handle = declare("tests.fail", max_attempts=1)(fail).enqueue()
    run_until_empty()
    dead = ArchivedJob.objects.get(pk=handle.id)
    assert (dead.state, dead.error_message) == (JobState.DEAD, r"a\x00b")


def test_dates_uuids_and_decimals_keep_their_types(declare, run_until_empty):
    naive = datetime.datetime(2030, 1, 1)
    values = [
        naive,
        naive.replace(tzinfo=datetime.UTC),
        naive.date(),
        datetime.timedelta(1),
        uuid.UUID(int=7),
        decimal.Decimal("1.10"),
    ]
    handle = declare("tests.echo")(lambda given: given).enqueue(values)

    run_until_empty()

    assert repr(handle.result()) == repr(values)
