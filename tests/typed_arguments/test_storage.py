"""Oversize arguments in ``PAYLOAD_STORAGE``."""

from contextlib import suppress
from decimal import Decimal

import pytest
from django.db import transaction

from django_pgbroker import (
    Concurrency,
    ConfigurationError,
    InvalidPayload,
    JobFailed,
    PayloadTooLarge,
    Unique,
    clone_job,
    edit_job,
    redrive_jobs,
)
from django_pgbroker.conf import read_settings
from django_pgbroker.maintenance.retention import PayloadFilePruner
from django_pgbroker.models import Job, JobPayload
from django_pgbroker.runtime.payloads import read_payload
from tests.maintenance.waiting import wait_until

pytestmark = [pytest.mark.oldest, pytest.mark.usefixtures("broker_database")]

LARGE = "é" * 40_000


def measure(text: str, factor: Decimal = Decimal(1), account: str = ""):
    return len(text) * factor


async def measure_async(text: str, factor: Decimal):
    return measure(text, factor)


@pytest.fixture
def files(settings, tmp_path):
    storage = {"BACKEND": "django.core.files.storage.FileSystemStorage", "OPTIONS": {"location": tmp_path}}
    settings.STORAGES = {**settings.STORAGES, "payloads": storage}
    settings.PGBROKER = {**settings.PGBROKER, "PAYLOAD_STORAGE": "payloads"}
    return lambda: sorted(tmp_path.rglob("*.json"))


@pytest.fixture
def prune(gateway, files):
    def prune():
        pruner = PayloadFilePruner()
        while pruner.tick(gateway, 1).has_more:
            pass
        return files()

    return prune


def test_without_a_storage_the_error_names_the_setting(declare):
    with pytest.raises(PayloadTooLarge, match="PAYLOAD_STORAGE"):
        declare()(measure).enqueue("x" * 2**24)
    with pytest.raises(ConfigurationError, match="STORAGES"):
        read_settings({"PAYLOAD_STORAGE": "nowhere"}, ["default"])


@pytest.mark.parametrize("handler", [measure, measure_async])
def test_only_oversize_arguments_go_to_the_storage(declare, run_until_empty, files, handler):
    handles = declare()(handler).enqueue_many({"text": text, "factor": Decimal(2)} for text in (LARGE, "a"))
    assert len(files()) == 1
    assert [each.arguments.get("text") for each in JobPayload.objects.order_by("pk")] == [None, "a"]

    run_until_empty()

    assert [each.result() for each in handles] == [80_000, 2]


def test_the_row_keeps_short_arguments_and_those_of_limits(declare, files):
    declare(concurrency=Concurrency(1, key="{account}"))(measure).enqueue(LARGE, Decimal(2), "a" * 500)

    assert JobPayload.objects.filter(arguments__account="a" * 500, arguments__factor="2").exists()


def test_a_file_stays_as_long_as_its_own_job(declare, run_until_empty, files, prune, rows):
    assert prune() == []
    original = declare()(measure).enqueue(LARGE)
    [first] = prune()
    run_until_empty()
    assert prune() == [first]
    clone = clone_job(original.id, actor="test")

    rows.run("delete from pgbroker.archived_job")
    wait_until(lambda: first not in prune(), "the file is deleted")

    run_until_empty()
    assert clone.result() == 40_000


def test_cleanup_waits_for_the_transaction_that_enqueues(declare, files, prune):
    job_type = declare()(measure)
    with transaction.atomic():
        job_type.enqueue(LARGE)
        [kept] = files()
        with suppress(KeyError), transaction.atomic():
            job_type.enqueue(LARGE)
            raise KeyError
        assert len(prune()) == 2

    wait_until(lambda: prune() == [kept], "only the rolled back file is deleted")


def test_cleanup_leaves_other_files_alone(declare, files, prune, rows):
    declare()(measure).enqueue(LARGE)
    [own] = files()
    others = [own.with_name("notes.json"), own.parent.with_name("abc123") / own.name]
    for path in others:
        path.parent.mkdir(exist_ok=True)
        path.touch()
    rows.run("delete from pgbroker.job")

    wait_until(lambda: own not in prune(), "the file is deleted")

    assert files() == sorted(others)


def test_a_failed_write_stores_no_job_and_keeps_the_transaction(declare, files, tmp_path):
    job_type = declare()(measure)
    (tmp_path / "pgbroker").touch()
    with transaction.atomic():
        with pytest.raises(NotADirectoryError):
            job_type.enqueue_many([{"text": "a"}, {"text": LARGE}])
        handle = job_type.enqueue("b")

    assert Job.objects.get().pk == handle.id


@pytest.mark.parametrize(("on_conflict", "expected"), [("ignore", (40_000, 1)), ("replace", (40_002, 2))])
def test_duplicates(declare, run_until_empty, files, on_conflict, expected):
    job_type = declare(unique=Unique(key="{account}", on_conflict=on_conflict))(measure)
    job_type.enqueue_many([{"text": LARGE}, {"text": LARGE + "a"}])
    handle = job_type.enqueue(LARGE + "ab")

    run_until_empty()

    assert (handle.result(), len(files())) == expected


@pytest.mark.parametrize("unique", [False, True])
def test_a_job_with_a_missing_file_fails_and_can_be_repaired(declare, run_until_empty, files, unique):
    handle = declare(max_attempts=1, unique=unique)(measure).enqueue(LARGE)
    files()[0].unlink()
    run_until_empty()
    with pytest.raises(JobFailed, match="PAYLOAD_STORAGE"):
        handle.result()

    edit_job(handle.id, {"text": LARGE * 2}, actor="test")
    redrive_jobs([handle.id], actor="test")
    run_until_empty()

    assert (handle.result(), len(files())) == (80_000, 1)


def test_a_payload_cannot_name_another_file(files, tmp_path):
    (tmp_path / "other.json").write_text("{}")

    with pytest.raises(InvalidPayload):
        read_payload('{"pgbroker.file": "other.json"}')
