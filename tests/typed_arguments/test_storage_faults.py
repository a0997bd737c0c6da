"""A payload storage that hangs, fails or deviates from Django's own storages."""

import threading
import traceback

import pytest
from django.core.files.base import ContentFile
from django.core.files.storage import FileSystemStorage, storages

from django_pgbroker import ConfigurationError, InvalidPayload
from django_pgbroker.maintenance import runner, scheduler
from django_pgbroker.maintenance.base import MaintenanceTask, TickResult
from django_pgbroker.maintenance.retention import PayloadFilePruner
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.payloads import read_payload
from django_pgbroker.store.payloads import find_folder
from tests.fixtures.schedules import JOB, NOON, begin_scheduler, note
from tests.maintenance.test_runner import events, running
from tests.maintenance.waiting import wait_until
from tests.typed_arguments.test_storage import LARGE, files

__all__ = ["files"]

pytestmark = pytest.mark.usefixtures("broker_database", "files")

STORED = '{"pgbroker.file": "pgbroker/a/1-1-a.json"}'


class Hang:
    """A method that doesn't return until the test ends."""

    def __init__(self):
        self.threads, self.released = [], threading.Event()

    def __call__(self, *args):
        self.threads.append(threading.current_thread())
        self.released.wait(60)
        raise ConnectionError


@pytest.fixture
def hang():
    hang = Hang()
    yield hang
    hang.released.set()
    for thread in hang.threads:
        thread.join(60)


def fail_with(error):
    def fail(*args):
        raise error

    return fail


def test_other_maintenance_tasks_run_while_the_storage_hangs(hang, monkeypatch, caplog):
    ticks = []

    class Other(MaintenanceTask):
        name, interval_seconds = "other", 0.01

        def tick(self, gateway, batch):
            ticks.append(len(hang.threads))
            return TickResult(0)

    monkeypatch.setattr("django_pgbroker.maintenance.timing._STAGGER_SECONDS", 0)
    monkeypatch.setattr(FileSystemStorage, "listdir", hang)
    with running(PayloadFilePruner, Other) as maintenance:
        wait_until(lambda: ticks.count(1) > 1, "another task runs")
        assert maintenance.readiness_failure() is None
        monkeypatch.setattr(runner, "STALLED_SECONDS", 0)
        wait_until(lambda: "maintenance.stalled" in events(caplog), "the wait is logged")


@pytest.mark.parametrize("fault", ["hang", "error"])
def test_only_schedules_with_large_arguments_need_the_storage(schedules, gateway, hang, monkeypatch, fault):
    schedules.set_clock(NOON)
    monkeypatch.setattr(scheduler, "SERVICE_TIMEOUT_SECONDS", 0.01)
    monkeypatch.setattr(FileSystemStorage, "save", hang if fault == "hang" else fail_with(OSError()))
    task = begin_scheduler(gateway)
    # Schedules are only stored together once their queue and job type exist.
    schedules.add("first", cron="* * * * *")
    task.tick(gateway, 10)
    large = [schedules.add(name, cron="* * * * *", arguments={"text": LARGE}) for name in "ab"]
    small = schedules.add(cron="* * * * *")

    task.tick(gateway, 10)

    assert schedules.made(small) == [NOON]
    assert [schedules.state(each, "failures") for each in large] == [1, 1]
    assert len(hang.threads) <= 1


def test_the_scheduler_writes_large_arguments(schedules, gateway, files, monkeypatch):
    schedules.set_clock(NOON)
    monkeypatch.setattr(scheduler, "SERVICE_TIMEOUT_SECONDS", 60)
    task = begin_scheduler(gateway)
    schedules.add(cron="* * * * *", arguments={"text": LARGE})
    assert (task.tick(gateway, 10).moved, len(files())) == (1, 1)


def test_a_hanging_key_function_fails_only_its_schedule(schedules, gateway, hang, monkeypatch, settings):
    """The scheduler needs a key if an argument became sensitive after its schedule was stored."""
    schedules.set_clock(NOON)
    monkeypatch.setattr(scheduler, "SERVICE_TIMEOUT_SECONDS", 0.01)
    monkeypatch.setattr("django_pgbroker.runtime.encryption.load_function", lambda *_: hang)
    settings.PGBROKER = {**settings.PGBROKER, "ENCRYPTION_KEYS": "vault.find_keys"}
    registry.forget(JOB)
    registry.register(JobType(JOB, note, sensitive=["text"]))
    task = begin_scheduler(gateway)
    secret, plain = (
        schedules.add("secret", cron="* * * * *", arguments={"text": "card"}),
        schedules.add(cron="* * * * *"),
    )

    task.tick(gateway, 10)

    assert (schedules.state(secret, "failures"), schedules.made(plain)) == (1, [NOON])
    assert threading.current_thread() not in hang.threads


def test_undeletable_file_does_not_block_pruning_of_others(gateway, files, monkeypatch):
    folder, owner, now, _ = find_folder(gateway)
    names = [storages["payloads"].save(f"{folder}/{n}-1-{owner}_{now}_a.json", ContentFile("")) for n in range(3)]
    task = PayloadFilePruner()
    with monkeypatch.context() as patch:
        patch.setattr(FileSystemStorage, "delete", lambda *_: None)
        with pytest.raises(ConfigurationError):
            task.tick(gateway, 10)
    assert task.tick(gateway, 10).moved == len(names) - 1


def test_azures_error_for_a_missing_file(monkeypatch):
    monkeypatch.setattr(FileSystemStorage, "open", fail_with(type("ResourceNotFoundError", (Exception,), {})()))
    with pytest.raises(InvalidPayload):
        read_payload(STORED)


@pytest.mark.parametrize("text", ["wrong key hunter2", "no reply from /a.json?sv=1&sig=hunter3"])
def test_errors_do_not_expose_the_storages_credentials(monkeypatch, text):
    error = RuntimeError("failed")
    error.__cause__ = ValueError(text)
    storages["payloads"].account_key = "hunter2"
    monkeypatch.setattr(FileSystemStorage, "open", fail_with(error))

    with pytest.raises(OSError, match="RuntimeError") as raised:
        read_payload(STORED)

    assert "hunter" not in "".join(traceback.format_exception(raised.value))
