"""Worker control commands are validated, audited and stored in the row that the worker's heartbeat reads."""

import pytest
from django.contrib.auth.models import Permission, User
from django.db import transaction

from django_pgbroker import BrokerDatabaseError, InvalidName, InvalidOption
from django_pgbroker.domain.errors import NotPermitted, WorkerNotFound
from django_pgbroker.models import AuditEntry, Worker
from django_pgbroker.operations.actions.workers import (
    drain_worker,
    pause_queue_on_worker,
    resize_worker,
    resume_queue_on_worker,
    stop_worker,
)
from django_pgbroker.store.workers import record_heartbeat
from tests.factories import WorkerFactory
from tests.maintenance.waiting import wait_until
from tests.messages import mentioning
from tests.operations.threads import in_thread

pytestmark = pytest.mark.django_db

COMMANDS = {
    "worker.drain": drain_worker,
    "worker.stop": stop_worker,
    "worker.resize": lambda worker, **options: resize_worker(worker, 20, **options),
    "worker.pause_queue": lambda worker, **options: pause_queue_on_worker(worker, "mail", **options),
    "worker.resume_queue": lambda worker, **options: resume_queue_on_worker(worker, "bulk", **options),
}
AUDITED = {
    "worker.drain": ({"drain": False}, {"drain": True}),
    "worker.stop": ({"stop": False}, {"stop": True}),
    "worker.resize": ({"ordered_concurrency": None}, {"ordered_concurrency": 20}),
    "worker.pause_queue": ({"paused_queues": ["bulk"]}, {"paused_queues": ["bulk", "mail"]}),
    "worker.resume_queue": ({"paused_queues": ["bulk"]}, {"paused_queues": []}),
}
PERMISSIONS = {
    "worker.drain": "drain_worker",
    "worker.stop": "stop_worker",
    "worker.resize": "resize_worker",
    "worker.pause_queue": "pause_queue_on_worker",
    "worker.resume_queue": "pause_queue_on_worker",
}

every_command = pytest.mark.parametrize("name", COMMANDS)


@pytest.fixture
def worker():
    return WorkerFactory(name="w1", queues={"mail": 1, "bulk": 5}, paused_queues=["bulk"])


def control_columns():
    return Worker.objects.values_list(
        "drain_requested_at", "stop_requested_at", "ordered_concurrency", "paused_queues"
    ).get()


@every_command
def test_command_is_stored_and_audited_with_its_changes(worker, name):
    before = control_columns()
    assert COMMANDS[name](worker.pk, actor="ada", reason="a deploy", source="command") is True

    assert control_columns() != before
    entry = AuditEntry.objects.get()
    assert (entry.actor, entry.source, entry.action, entry.reason) == ("ada", "command", name, "a deploy")
    assert entry.target == {"worker": worker.pk, "name": "w1"}
    assert (entry.before, entry.after) == AUDITED[name]


@every_command
def test_repeated_command_changes_nothing_and_is_not_audited(worker, name):
    COMMANDS[name](worker.pk, actor="ada")
    before = control_columns()
    assert COMMANDS[name](worker.pk, actor="grace") is False
    assert control_columns() == before
    assert AuditEntry.objects.count() == 1


@every_command
def test_user_without_permission_changes_nothing_and_is_not_audited(worker, name):
    before = control_columns()
    with pytest.raises(NotPermitted, match=f"'django_pgbroker.{PERMISSIONS[name]}'"):
        COMMANDS[name](worker.pk, actor=User.objects.create_user("eve"))
    assert control_columns() == before
    assert not AuditEntry.objects.exists()


@every_command
def test_user_with_permission_can_send_command(worker, name):
    ada = User.objects.create_user("ada")
    ada.user_permissions.add(Permission.objects.get(codename=PERMISSIONS[name]))
    assert COMMANDS[name](worker.pk, actor=User.objects.get(pk=ada.pk)) is True
    assert AuditEntry.objects.get().actor == "ada"


@every_command
def test_stopped_or_unknown_worker_is_not_found(worker, name):
    with pytest.raises(WorkerNotFound, match=mentioning(4711, "pgbroker_workers")):
        COMMANDS[name](4711, actor="ada")
    Worker.objects.update(stopped_at=worker.started_at, stop_reason="lost")
    with pytest.raises(WorkerNotFound, match=mentioning(worker.pk, "w1", "lost")):
        COMMANDS[name](worker.pk, actor="ada")
    assert not AuditEntry.objects.exists()


@pytest.mark.parametrize("command", [pause_queue_on_worker, resume_queue_on_worker])
def test_unserved_queue_error_lists_the_workers_queues(worker, command):
    with pytest.raises(InvalidOption, match=mentioning("mial", "bulk", "mail")):
        command(worker.pk, "mial", actor="ada")
    with pytest.raises(InvalidName):
        command(worker.pk, "two words", actor="ada")
    assert not AuditEntry.objects.exists()


@pytest.mark.parametrize("size", [0, -1, 10_001, 1.5, "3", None, True])
def test_invalid_concurrency_is_rejected(worker, size):
    with pytest.raises(InvalidOption, match=mentioning("concurrency", "10,000")):
        resize_worker(worker.pk, size, actor="ada")
    assert control_columns()[2] is None


@pytest.mark.parametrize("worker_id", [0, "1", None, 2**63, True])
def test_invalid_worker_id_is_rejected(worker_id):
    with pytest.raises(InvalidOption, match="worker_id"):
        drain_worker(worker_id, actor="ada")


@pytest.mark.parametrize("options", [{"actor": ""}, {"actor": "a", "reason": "x" * 201}, {"actor": "a", "source": ""}])
def test_invalid_actor_reason_or_source_is_rejected(worker, options):
    with pytest.raises(InvalidOption):
        drain_worker(worker.pk, **options)
    assert control_columns()[0] is None


def test_rollback_undoes_command_and_audit_entry(worker):
    with transaction.atomic():
        drain_worker(worker.pk, actor="ada")
        transaction.set_rollback(True)
    assert control_columns()[0] is None
    assert not AuditEntry.objects.exists()


def test_command_in_failed_transaction_raises_database_error(worker):
    with transaction.atomic():
        transaction.set_rollback(True)
        with pytest.raises(BrokerDatabaseError) as raised:
            drain_worker(worker.pk, actor="ada")
        assert isinstance(raised.value.__cause__, transaction.TransactionManagementError)


@pytest.mark.django_db(transaction=True)
def test_concurrent_commands_are_both_applied(observer):
    worker = WorkerFactory(queues={"mail": 1, "bulk": 5})
    second_command = in_thread(lambda: pause_queue_on_worker(worker.pk, "bulk", actor="grace"))
    with second_command as (thread, results), transaction.atomic():
        pause_queue_on_worker(worker.pk, "mail", actor="ada")
        thread.start()
        waiting = "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and query like '%no key%'"
        wait_until(lambda: observer.value(waiting), "the second command waits for the row lock")
    assert results == [True]
    assert control_columns()[3] == ["bulk", "mail"]
    assert AuditEntry.objects.latest("id").before == {"paused_queues": ["mail"]}


@pytest.mark.django_db(transaction=True)
def test_uncommitted_command_does_not_block_heartbeat(other_gateway):
    worker = WorkerFactory(queues={"mail": 1})

    def heartbeat():
        return record_heartbeat(other_gateway, worker.pk, running_count=1, concurrency=10, wall_clock=0)

    with transaction.atomic():
        drain_worker(worker.pk, actor="ada")
        assert heartbeat() is None, "the heartbeat skips the locked row"
    assert heartbeat().drain is True
