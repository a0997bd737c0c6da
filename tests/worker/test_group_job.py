"""Test the background job that cancels or redrives a large run group."""

import pytest
from django.contrib.auth import get_user_model
from django.contrib.auth.models import Permission

from django_pgbroker import JobHandle, cancel_group, redrive_group
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, AuditEntry, Job, RunGroup
from tests import factories
from tests.maintenance.waiting import wait_until
from tests.operations.job_actions.bulk_rows import add_dead_letters, add_waiting_jobs

pytestmark = pytest.mark.slow

#: The queue of the group's members. No worker serves it.
MAIL = "mail"


@pytest.fixture
def group(start):
    return factories.RunGroupFactory(name="daily")


def join(model, group):
    """Add all jobs in the queue to the group and return their count."""
    members = model.objects.filter(queue__name=MAIL).update(run_group=group)
    RunGroup.objects.filter(pk=group.pk).update(member_count=members)
    return members


def test_a_group_with_many_members_is_cancelled_in_the_background(group, start, rows):
    add_waiting_jobs(rows, 2_500, queue=MAIL)
    join(Job, group)

    report = cancel_group("daily", actor="ada", reason="wrong data")
    bulk = JobHandle(report.background_job_id)
    assert Job.objects.filter(run_group=group).count() == 2_500
    start(concurrency=1)
    wait_until(lambda: bulk.status() is JobState.COMPLETED, "it is done", seconds=60)

    assert bulk.result() == {"changed": 2_500, "refused": 0}
    done = ArchivedJob.objects.get(pk=bulk.id)
    assert (done.job_type.name, done.progress["done"]) == ("pgbroker.change_run_group", 2_500)
    assert not Job.objects.filter(run_group=group).exists()
    entries = AuditEntry.objects.filter(target__bulk=bulk.id)
    assert sum(entry.count for entry in entries) == 2_500
    assert {(entry.action, entry.actor, entry.reason, entry.target["run_group"]) for entry in entries} == {
        ("job.cancel", "ada", "wrong data", group.pk)
    }


def test_job_that_dies_after_redrive_request_is_not_redriven(group, start, rows):
    add_dead_letters(rows, 3, queue=MAIL)
    join(ArchivedJob, group)

    report = redrive_group("daily", actor="ada", in_background=True)
    later = factories.ArchivedJobFactory(dead=True, run_group=group, finished_at=factories.timezone.now())
    bulk = JobHandle(report.background_job_id)
    start(concurrency=1)
    wait_until(lambda: bulk.status() is JobState.COMPLETED, "it is done", seconds=30)

    assert bulk.result() == {"changed": 3, "refused": 0}
    assert ArchivedJob.objects.filter(pk=later.pk).exists()


def test_permissions_are_checked_when_group_job_runs(group, start, rows):
    add_waiting_jobs(rows, 3, queue=MAIL)
    join(Job, group)
    grace = get_user_model().objects.create_user("grace")
    grace.user_permissions.add(Permission.objects.get(codename="cancel_run_group"))
    report = cancel_group("daily", actor=grace, in_background=True)
    grace.user_permissions.clear()

    bulk = JobHandle(report.background_job_id)
    start(concurrency=1)
    wait_until(lambda: bulk.status() is JobState.CANCELLED, "it has given up", seconds=30)

    assert Job.objects.filter(run_group=group).count() == 3
