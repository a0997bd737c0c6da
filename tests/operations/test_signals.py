"""Workflow signals: ``send_signal()`` unblocks waiting jobs, and is stored for jobs that are enqueued later."""

from datetime import timedelta

import pytest
from asgiref.sync import async_to_sync
from django.contrib.auth import get_user_model
from django.db import transaction

from django_pgbroker import InvalidOption, InvalidPayload, NotPermitted, PayloadTooLarge, asend_signal, send_signal
from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance.workflows import SignalSweeper
from django_pgbroker.models import AuditEntry, Signal
from django_pgbroker.store.workflows.signals import find_signals_of_job
from operations.jobs import add
from tests.messages import mentioning
from tests.operations.dependency_helpers import edges_of, unmet_of

pytestmark = pytest.mark.usefixtures("broker_database")


def approval(name="approved", **members):
    return {"kind": "signal", "name": name, "deadline": timedelta(days=1), **members}


def test_signal_unblocks_jobs_in_its_tenant_with_no_other_dependencies():
    waiting = add.using(depends_on=approval()).enqueue(1)
    later = add.using(depends_on=approval(), delay=60).enqueue(2)
    both = add.using(depends_on=[approval(), approval("paid")]).enqueue(3)
    other = add.using(depends_on=approval(), tenant="acme").enqueue(4)

    assert send_signal("approved", {"by": "ada"})

    assert [each.status() for each in (waiting, later, both, other)] == [
        JobState.PENDING, JobState.SCHEDULED, JobState.BLOCKED, JobState.BLOCKED,
    ]  # fmt: skip
    assert unmet_of(both) == 1
    send_signal("paid")
    assert both.status() is JobState.PENDING


def test_signal_sent_before_enqueue_satisfies_dependency():
    send_signal("approved")
    child = add.using(depends_on=approval()).enqueue(1)
    assert child.status() is JobState.PENDING
    assert edges_of(child)[0].satisfied


def test_only_first_signal_with_a_name_is_stored(gateway):
    child = add.using(depends_on=[approval(), approval("paid")]).enqueue(1)
    assert send_signal("approved", {"by": "ada"}, actor="ada")
    assert not send_signal("approved", {"by": "bob"}, actor="bob")
    assert send_signal("approved", tenant="acme")

    [sent] = find_signals_of_job(gateway, child.id)
    assert (sent.name, sent.payload) == ("approved", '{"by": "ada"}')
    assert set(Signal.objects.values_list("tenant__name", "sent_by")) == {("default", "ada"), ("acme", None)}
    assert list(AuditEntry.objects.values_list("actor", "action")) == [("ada", "signal.send")]


def test_signal_rolls_back_with_senders_transaction():
    child = add.using(depends_on=approval()).enqueue(1)
    with transaction.atomic():
        send_signal("approved")
        transaction.set_rollback(True)
    assert child.status() is JobState.BLOCKED
    assert send_signal("approved")


@pytest.mark.parametrize(("payload", "error"), [(["x" * 2**24], PayloadTooLarge), (object(), InvalidPayload)])
def test_a_payload_that_cannot_be_stored_is_refused(payload, error):
    with pytest.raises(error, match="payload"):
        send_signal("approved", payload)
    assert not Signal.objects.exists()


@pytest.mark.parametrize("name", ["", "x" * 201, "a\nb", None])
def test_invalid_signal_name_is_rejected(name):
    with pytest.raises(InvalidOption, match=mentioning("name", 200)):
        send_signal(name)


def test_signal_dependency_requires_deadline():
    with pytest.raises(InvalidOption, match=mentioning("approved", "deadline")):
        add.using(depends_on={"kind": "signal", "name": "approved"})


def test_send_signal_requires_permission():
    user = get_user_model().objects.create_user("eve")
    with pytest.raises(NotPermitted, match="signal.send"):
        send_signal("approved", actor=user)
    assert not Signal.objects.exists()


def test_signal_notifies_queues_with_unblocked_jobs(gateway, other_gateway):
    add.using(depends_on=approval(), queue="notes").enqueue(1)
    other_gateway.connection.execute("listen pgbroker_wake")
    send_signal("approved")
    assert any(notice.payload == "notes" for notice in other_gateway.connection.notifies(timeout=60))


def test_sweeper_unblocks_jobs_that_were_locked(gateway, other_gateway):
    busy, free = (add.using(depends_on=approval()).enqueue(number) for number in (1, 2))
    with other_gateway.transaction():
        other_gateway.connection.execute("select from pgbroker.job where id = %s for update", [busy.id])
        assert send_signal("approved")
        assert SignalSweeper().tick(gateway, 10).moved == 0
    assert (busy.status(), free.status()) == (JobState.BLOCKED, JobState.PENDING)
    assert not edges_of(busy)[0].satisfied

    tick_result = SignalSweeper().tick(gateway, 10)

    assert (tick_result.moved, tick_result.woken_queues) == (1, {"default"})
    assert busy.status() is JobState.PENDING


def test_sweeper_skips_unsent_signals_and_cycles_through_all_names(gateway, rows, monkeypatch):
    monkeypatch.setattr("django_pgbroker.maintenance.workflows._SIGNALS_PER_TICK", 2)
    jobs = [add.using(depends_on=approval(f"s{number}")).enqueue(number) for number in range(5)]
    rows.run("insert into pgbroker.signal (tenant_id, name) select id, 's3' from pgbroker.tenant")
    task = SignalSweeper()
    assert [task.tick(gateway, 10).moved for _ in range(4)] == [0, 1, 0, 0]
    rows.run("insert into pgbroker.signal (tenant_id, name) select id, 's0' from pgbroker.tenant")
    assert sum(task.tick(gateway, 10).moved for _ in range(4)) == 1
    assert [job.status() for job in jobs].count(JobState.PENDING) == 2


def test_signal_satisfies_edge_of_cancelled_job_for_later_redrive():
    child = add.using(depends_on=approval()).enqueue(1)
    child.cancel(actor="test")
    send_signal("approved")
    assert edges_of(child)[0].satisfied


def test_async_code_sends_a_signal():
    async def act():
        assert await asend_signal("approved", 1)
        assert not await asend_signal("approved", 2)

    async_to_sync(act)()
