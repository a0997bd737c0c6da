"""Every entry point rejects a cyclic, shared, deeply nested or huge value with a short error."""

import pytest

from django_pgbroker import InvalidPayload, PgbrokerError, cancel_group, create_schedule, enqueue_many, send_signal
from django_pgbroker.domain.options import OPTION_NAMES
from django_pgbroker.domain.schedules.spec import SCHEDULE_OPTIONS, read_schedule
from operations.jobs import add
from tests.domain.test_bounded_values import BAD_VALUES
from tests.worker.handlers import declare

__all__ = ["declare"]

pytestmark = pytest.mark.usefixtures("broker_database")


@pytest.mark.parametrize("name", ["cycle", "shared lists", "deep", "repeated string"])
def test_arguments_and_payloads(name, declare):
    @declare()
    def pack(value): ...

    value = BAD_VALUES[name]()
    schedule = {"job": pack.name, "arguments": {"value": value}, "every": 60, "tz": "UTC"}

    with pytest.raises(InvalidPayload):
        pack.enqueue(value)
    with pytest.raises(InvalidPayload):
        enqueue_many([pack.s(1), pack.s(value)])
    with pytest.raises(InvalidPayload):
        send_signal("paid", value)
    with pytest.raises(PgbrokerError, match="arguments.value|JSON"):
        create_schedule("nightly", schedule, actor="test")


@pytest.mark.parametrize("name", ["deep", "huge string"])
def test_options(name):
    value = BAD_VALUES[name]()
    schedule = {"job": "shop.pack", "cron": "* * * * *", "tz": "UTC"}
    calls = {option: lambda option=option: add.using(**{option: value}).enqueue(1) for option in OPTION_NAMES}
    calls |= {
        f"schedule {option}": lambda option=option: read_schedule(schedule | {option: value})
        for option in SCHEDULE_OPTIONS
    }
    calls["group tenant"] = lambda: cancel_group("nightly", tenant=value, actor="test", reason="test")
    del calls["using"]

    for option, call in calls.items():
        with pytest.raises(PgbrokerError) as raised:
            call()
        assert len(str(raised.value)) < 500, option
