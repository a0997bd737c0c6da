"""Pages and commands agree on which workers and handlers are alive, even if no maintenance has run."""

from datetime import UTC, datetime, timedelta

import pytest
from django.core.management import CommandError, call_command
from django.utils import timezone
from django.utils.html import strip_tags

from django_pgbroker import (
    drain_worker,
    pause_queue_on_worker,
    redrive_jobs,
    resize_worker,
    resume_queue_on_worker,
    stop_worker,
)
from django_pgbroker.domain.errors import WorkerNotFound
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.worker_status import name_abandoned
from django_pgbroker.models import AuditEntry, Worker
from django_pgbroker.operations.queries.job_detail import read_job
from django_pgbroker.operations.queries.overview import list_queues
from django_pgbroker.operations.queries.status import read_status
from django_pgbroker.operations.queries.tenants import read_tenant_statuses
from django_pgbroker.operations.queries.wait_causes import WaitCause
from tests import factories
from tests.admin.pages import detail_url, list_url, sections_of
from tests.admin.test_dashboard import URL
from tests.management.commands import run

pytestmark = pytest.mark.django_db


def worker_silent_for(seconds, **fields):
    return factories.WorkerFactory(heartbeat_at=timezone.now() - timedelta(seconds=seconds), **fields)


@pytest.fixture
def orphan():
    """An atomic job's lease is long, so it can outlast its worker."""
    worker = worker_silent_for(120, running_count=1)
    return factories.JobFactory(running=True, worker=worker, started_at=timezone.now())


def test_the_filter_agrees_with_the_badge(operator, orphan):
    alive = worker_silent_for(10)

    running, lost = (operator.get(f"{list_url('worker')}?stopped={each}") for each in "01")

    assert (running.context["cl"].result_list, lost.context["cl"].result_list) == ([alive], [orphan.worker])
    assert "1 awaiting recovery" in lost.text
    assert "0/10" in lost.text


def test_a_lost_workers_page_has_no_running_jobs_and_no_control_commands(operator, orphan):
    address = detail_url("worker", orphan.worker_id)

    tables = {each.title: each.table for each in sections_of(operator, address)}

    assert (len(tables["Awaiting recovery"].rows), tables["Running jobs"]) == (1, None)
    assert not any(f"/{slug}/" in operator.get(address).text for slug in ("drain", "stop", "resize"))


@pytest.mark.parametrize(
    ("send", "arguments"),
    [
        (drain_worker, ()),
        (stop_worker, ()),
        (resize_worker, (3,)),
        (pause_queue_on_worker, ("default",)),
        (resume_queue_on_worker, ("default",)),
    ],
)
def test_a_lost_worker_refuses_control_commands(orphan, send, arguments):
    with pytest.raises(WorkerNotFound, match="lost"):
        send(orphan.worker_id, *arguments, actor="ada", reason="test")

    assert not AuditEntry.objects.exists()


def test_jobs_that_await_recovery_are_not_counted_as_running(operator, orphan):
    factories.JobFactory(lease_expired=True)
    factories.JobFactory(running=True, started_at=timezone.now())

    status = read_status("default")
    queue = status.statuses[orphan.queue.name]
    tenant = read_tenant_statuses([orphan.tenant_id], "default")[orphan.tenant_id]

    assert (queue.depths[JobState.RUNNING].jobs, queue.prefetched, queue.unrecovered) == (1, 0, 2)
    assert (tenant.running.jobs, tenant.unrecovered) == (1, 2)
    assert [each.running for each in status.workers if each.id == orphan.worker_id] == [0]
    for address in (URL, list_url("queue"), detail_url("queue", orphan.queue_id), list_url("tenant")):
        assert "2 awaiting recovery" in operator.get(address).text
    assert "2 awaiting recovery" in run("pgbroker_status").out


def test_a_queue_that_is_paused_on_its_worker_is_to_be_resumed_there(operator):
    job = factories.JobFactory()
    worker = factories.WorkerFactory(paused_queues=["default"], job_type_ids=[job.job_type_id])

    [problem] = read_status("default").problems
    assert problem.command == f"pgbroker_workers resume-queue default {worker.pk}"

    factories.WorkerFactory(job_type_ids=[job.job_type_id])
    assert read_status("default").problems == []
    assert "paused on 1 worker" in strip_tags(operator.get(URL).text)
    assert "paused on 1 worker" in run("pgbroker_status").out


def test_the_job_page_shows_that_the_job_awaits_recovery(operator, orphan):
    page = operator.get(detail_url("job", orphan.pk)).text

    assert "awaiting recovery" in page
    assert "awaiting recovery" in operator.get(list_url("job")).text
    assert "awaiting recovery" in run("pgbroker_jobs", "list").out
    assert "Lease age" not in page
    assert "/stack/" not in page
    assert read_job(orphan.pk).wait_causes == (WaitCause.LEASE_EXPIRED,)


@pytest.fixture
def abandoned():
    """A cancelled job whose handler runs on."""
    job = factories.ArchivedJobFactory(state=JobState.CANCELLED)
    worker = factories.WorkerFactory(full_executors=[name_abandoned(7)])
    return factories.ExecutionFactory(job_id=job.pk, lease_token=7, worker=worker, outcome=Outcome.CANCELLED)


@pytest.mark.parametrize("change", [{"full_executors": []}, {"heartbeat_at": datetime(2020, 1, 1, tzinfo=UTC)}])
def test_the_job_page_shows_an_abandoned_handler_until_it_or_its_worker_ends(operator, abandoned, change):
    address = detail_url("archivedjob", abandoned.job_id)
    assert "is still running" in operator.get(address).text
    assert [each.worker_id for each in read_job(abandoned.job_id).abandoned] == [abandoned.worker_id]

    Worker.objects.update(**change)

    assert "is still running" not in operator.get(address).text


def test_a_job_is_only_redriven_after_its_abandoned_handler_has_ended(abandoned):
    [refusal] = redrive_jobs([abandoned.job_id], actor="ada", force=True).refusals
    assert abandoned.worker.name in refusal.reason

    Worker.objects.update(full_executors=[])

    assert redrive_jobs([abandoned.job_id], actor="ada").changed == 1


def test_tabs_confirmations_and_commands_do_not_call_a_lost_job_running(operator):
    lost = factories.JobFactory(
        lease_expired=True, started_at=timezone.now(), queue__name="mail", queue__running_count=1
    )

    assert "Running or lost" in operator.get(list_url("job")).text
    assert "recovered" in operator.post(f"{list_url('job')}cancel/?state=1").context["choice"].remark
    assert {each.name: each.running for each in list_queues("default")}["mail"] == 0
    with pytest.raises(CommandError, match="awaiting recovery"):
        call_command("pgbroker_jobs", "stack", lost.pk)
