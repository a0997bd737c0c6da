"""The package's exceptions have unique codes, and can be pickled."""

import pickle

import pytest

from django_pgbroker.domain import errors
from django_pgbroker.domain.errors import PgbrokerError, show_value
from tests.messages import mentions

CLASSES = sorted(
    {each for each in vars(errors).values() if isinstance(each, type) and issubclass(each, PgbrokerError)},
    key=lambda each: each.__name__,
)


def test_every_exception_class_has_unique_code():
    codes = [each.code for each in CLASSES]

    assert len(set(codes)) == len(codes) >= 14
    assert all("code" in vars(each) for each in CLASSES)


@pytest.mark.parametrize(
    "error",
    [
        errors.InvalidArguments("shop.send", "order_id", "is missing"),
        errors.InvalidPayload("arguments.a", "no"),
        errors.PayloadTooLarge("arguments", "too large"),
        errors.JobFailed(7, "dead", "ValueError", "no such order"),
        errors.InvalidSchedule("minute", "60 is out of bounds; use 0 to 59"),
        errors.UnknownQueue("no such queue"),
    ],
)
def test_exception_is_picklable(error):
    copy = pickle.loads(pickle.dumps(error))

    assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))


def test_job_failed_message_includes_only_known_details():
    assert mentions(
        errors.JobFailed(7, "dead", "ValueError", "no such order"), 7, "dead", "ValueError", "no such order"
    )
    assert mentions(errors.JobFailed(7, "expired"), 7, "expired")
    assert "None" not in str(errors.JobFailed(7, "expired"))


def test_show_value_handles_failing_and_long_repr():
    class Rude:
        def __repr__(self):
            raise RuntimeError

    assert show_value(Rude()) == "a Rude"
    assert show_value(10**5000) == "a int"
    assert len(show_value("x" * 1000)) == 100
