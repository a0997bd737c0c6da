"""An edit or a clone of a message is validated like a new message."""

from decimal import Decimal
from uuid import uuid4

import pytest

from django_pgbroker import InvalidArguments, InvalidPayload, clone_job, edit_job, outbox
from django_pgbroker.testing import assert_enqueued
from tests.outbox.sending import JOB_TYPE, deliver

pytestmark = pytest.mark.usefixtures("db", "broker_clock")


def edit(job, **changes):
    return edit_job(job.id, job.arguments | changes, actor="test")


def clone(job, **changes):
    return clone_job(job.id, arguments=job.arguments | changes, actor="test")


def store(payload, key=None):
    handle = outbox.publish("orders", payload, key=key)
    return next(each for each in assert_enqueued(JOB_TYPE) if each.id == handle.id)


@pytest.mark.parametrize("change", [edit, clone])
def test_invalid_changes_are_refused(endpoint, change):
    keyed, unkeyed = store(1, "a"), store(2)
    for job, name, value in [
        (keyed, "key", "b"),
        (keyed, "key", None),
        (unkeyed, "key", "a"),
        (keyed, "message_id", "a\nb"),
        (keyed, "message_id", ""),
        (keyed, "message_id", f"{uuid4()}\n"),
    ]:
        with pytest.raises(InvalidArguments) as raised:
            change(job, **{name: value})
        assert raised.value.argument == name
    with pytest.raises(InvalidPayload):
        change(keyed, payload={"total": Decimal(1)})

    assert deliver() == [None, None]
    assert sorted(endpoint.payloads) == [1, 2]


def test_edit_rejects_invalid_celery_task(configure):
    configure(url="dummy://", celery=True)
    with pytest.raises(InvalidPayload):
        edit(store({"task": "shop.add"}), payload={"args": []})


def test_an_edited_message_keeps_its_place(endpoint):
    first, second, _ = (store(number, "a") for number in range(3))
    new_id = str(uuid4())

    edit(second, payload="edited", message_id=new_id)
    clone(first, payload="cloned")
    deliver()

    assert endpoint.payloads == [0, "edited", 2, "cloned"]
    assert endpoint.ids[1] == new_id
