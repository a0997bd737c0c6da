"""Pages and commands agree on which workers and handlers are alive, even if no maintenance has run."""

from datetime import timedelta

import pytest
from django.utils import timezone
from django.utils.html import strip_tags

from django_pgbroker import drain_worker, pause_queue_on_worker, resize_worker, resume_queue_on_worker, stop_worker
from django_pgbroker.domain.errors import WorkerNotFound
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import AuditEntry
from django_pgbroker.operations.queries.status import read_status
from django_pgbroker.operations.queries.tenants import read_tenant_statuses
from tests import factories
from tests.admin.pages import detail_url, list_url, sections_of
from tests.admin.test_dashboard import URL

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


def test_a_queue_that_is_paused_on_its_worker_is_to_be_resumed_there(operator):
    job = factories.JobFactory()
    worker = factories.WorkerFactory(paused_queues=["default"], job_type_ids=[job.job_type_id])

    [problem] = read_status("default").problems
    assert problem.command == f"pgbroker_workers resume-queue default {worker.pk}"

    factories.WorkerFactory(job_type_ids=[job.job_type_id])
    assert read_status("default").problems == []
    assert "paused on 1 worker" in strip_tags(operator.get(URL).text)
