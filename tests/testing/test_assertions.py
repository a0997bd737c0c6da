"""assert_enqueued() and assert_not_enqueued()."""

from decimal import Decimal
from unittest.mock import ANY
from uuid import uuid4

import pytest

from django_pgbroker import InvalidArguments, JobState, UnknownJobType, job
from django_pgbroker.testing import assert_enqueued, assert_not_enqueued, run_jobs

pytestmark = [pytest.mark.django_db, pytest.mark.oldest]


@pytest.fixture
def send():
    return job("t.send")(lambda order, to=None, copies=1: None)


def test_given_arguments_must_match(send):
    first = send.using(queue="mail", delay=60).enqueue(7, to=["a"])
    second = send.enqueue(8, copies=2)

    [found] = assert_enqueued(send, 7, to=[ANY], copies=1)

    assert (found.id, found.queue, found.state) == (first.id, "mail", JobState.SCHEDULED)
    assert [each.id for each in assert_enqueued("t.send")] == [first.id, second.id]
    assert_not_enqueued(send, order=7, copies=2)
    with pytest.raises(AssertionError, match="order=8"):
        assert_not_enqueued(send, copies=2)


def test_typed_arguments_are_compared_as_passed(send):
    order = uuid4()
    send.enqueue(order, copies=Decimal("1.50"))

    assert_enqueued(send, order, copies=Decimal("1.5"))
    assert_not_enqueued(send, str(order))
    with pytest.raises(AssertionError, match=r"Decimal\('1.50'\)"):
        assert_enqueued(send, copies="1.50")


def test_finished_jobs_do_not_count(send):
    send.enqueue(7)
    with pytest.raises(AssertionError, match="order=7"):
        assert_not_enqueued()

    run_jobs()

    assert_not_enqueued()
    with pytest.raises(AssertionError):
        assert_enqueued(send)


def test_a_failure_shows_a_bounded_printable_list_of_other_jobs(send):
    send.enqueue_many({"order": n, "to": "\x1b[2J" * 2000} for n in range(50))

    with pytest.raises(AssertionError, match=r"(?s)order='1'.*order=1,.*40") as raised:
        assert_enqueued(send, order="1")
    assert "\x1b" not in str(raised.value)
    assert len(str(raised.value)) < 4000
    with pytest.raises(AssertionError, match="t.send"):
        assert_enqueued(job("t.other")(lambda: None))


@pytest.mark.parametrize(
    ("args", "kwargs", "error"),
    [
        (["t.sned"], {}, UnknownJobType),
        (["t.send"], {"ordre": 1}, InvalidArguments),
        (["t.send"], {"queue": "mail"}, InvalidArguments),
        (["t.send", 1, 2, 3, 4], {}, InvalidArguments),
        (["t.send", 1], {"order": 1}, TypeError),
        ([], {"order": 1}, TypeError),
    ],
)
def test_a_typo_does_not_pass(send, args, kwargs, error):
    with pytest.raises(error):
        assert_not_enqueued(*args, **kwargs)
