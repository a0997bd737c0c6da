"""Code that reads the values of many jobs holds one batch of bytes at a time."""

import json

import pytest

from django_pgbroker import JobState, redrive_jobs
from django_pgbroker.models import ArchivedJob, AuditEntry, Job, JobPayload
from django_pgbroker.operations.setup.deploy_check import check_stored
from django_pgbroker.runtime.key_holders import update_older_keys
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.testing import run_jobs
from tests import factories
from tests.large_values.values import BATCH, MAKERS, SIZE, make_repeated
from tests.management.commands import run

pytestmark = pytest.mark.usefixtures("broker_database", "small_batches")

JOBS = 12
TEXT = make_repeated(SIZE)


def assert_read_in_batches(received):
    assert SIZE < max(received) < BATCH + 2 * SIZE


def echo(user_id, text):
    return text


def enqueue_all(job):
    return job.enqueue_many({"user_id": number, "text": TEXT} for number in range(JOBS))


@pytest.mark.parametrize("make", MAKERS)
def test_only_the_result_reads_the_result(declare, received, make):
    handle = declare()(echo).enqueue(1, make(SIZE))
    run_jobs()
    received.clear()

    assert (handle.status(), handle.job_type(), handle.progress()) == (JobState.COMPLETED, "tests.echo", None)
    assert sum(received) < 1_000
    assert handle.wait() == make(SIZE)
    assert sum(received) < 1.1 * SIZE


def test_the_deploy_check(declare, received):
    enqueue_all(declare()(echo))

    report = check_stored("default")

    assert (report.jobs, report.problems) == (JOBS, [])
    assert_read_in_batches(received)


def test_a_redrive_of_unique_jobs(declare, received):
    handles = enqueue_all(declare(unique=True)(echo))
    for handle in handles:
        handle.cancel()
    received.clear()

    redrive_jobs([each.id for each in handles], actor="ops")

    assert Job.objects.count() == JOBS
    assert_read_in_batches(received)


def test_the_update_of_older_keys(declare, received):
    job = declare(unique=True, version=2, upcasters={1: lambda old: old | {"user_id": old["user_id"] + 100}})(echo)
    first, *_ = enqueue_all(job)
    JobPayload.objects.update(version=1)

    update_older_keys(CallerGateway(), job)

    assert_read_in_batches(received)
    assert job.enqueue(100, TEXT).id == first.id


def test_export_and_erasure(declare, received, tmp_path):
    job, value = declare()(echo), {"user_id": 7, "text": TEXT}
    job.enqueue_many([value] * JOBS)
    run_jobs()
    for handle in job.enqueue_many([value] * JOBS):
        factories.JobStepFactory(job_id=handle.id, result=TEXT)
        factories.SignalFactory(payload=value)
        factories.AuditEntryFactory(target={"jobs": [handle.id]}, before={"arguments": value})
    received.clear()

    assert run("pgbroker_export", "--match", "user_id=7", "--output", str(tmp_path / "export")).status == 0
    assert run("pgbroker_erase", "--match", "user_id=7", "--yes").status == 0

    assert_read_in_batches(received)
    assert (tmp_path / "export").read_text().count(TEXT) == 6 * JOBS
    assert Job.objects.count() == ArchivedJob.objects.count() == 0
    assert not AuditEntry.objects.filter(before__icontains="xxx").exists()


@pytest.mark.parametrize(("command", "key"), [(["pgbroker_audit"], "entries"), (["pgbroker_signals", "list"], "sent")])
def test_a_page_of_a_command_ends_after_a_batch(received, command, key):
    for _ in range(JOBS):
        factories.SignalFactory(payload=TEXT)
        factories.AuditEntryFactory(before=None, after=TEXT)
    received.clear()

    pages = [run(*command, "--json").json]
    while after := pages[-1]["next_after"]:
        pages.append(run(*command, "--json", "--after", str(after)).json)

    assert_read_in_batches(received)
    assert len({each["id"] for page in pages for each in page[key] if TEXT in json.dumps(each)}) == JOBS
