"""Inside ``tenant()``, nothing of another tenant is found, even without ``TENANCY`` or row-level security."""

from types import SimpleNamespace

import pytest
from django.apps import apps
from django.urls import reverse

import django_pgbroker as broker
from django_pgbroker import JobFilter, JobHandle, JobState, RunGroupHandle, all_tenants, tenant
from django_pgbroker.models import ArchivedJob, Job, JobPayload
from django_pgbroker.testing import run_jobs
from tests.worker.workers import QUICK


@pytest.fixture(params=[False, True], ids=["default", "tenancy"], autouse=True)
def tenancy(request, settings, broker_database):
    settings.PGBROKER = {**QUICK, "TENANCY": request.param}


def nightly(work):
    return {"cron": "0 3 * * *", "job": work.name}


@pytest.fixture
def acme(declare):
    @declare(max_attempts=1)
    def work(ctx, fails=False):
        ctx.progress(1, 2)
        ctx.run_step("first", lambda: "private")
        if fails:
            raise ValueError("private")
        return "private"

    with tenant("acme"):
        with broker.run_group("import") as group:
            done = group.enqueue(work)
        dead = work.enqueue(fails=True)
    run_jobs(raise_errors=False)
    with tenant("acme"):
        waiting = work.using(tags=["order:7"]).enqueue()
        unsealed = broker.open_group("unsealed")
        broker.create_schedule("nightly", nightly(work), actor="test")
    with tenant("globex"):
        own = work.enqueue()
    return SimpleNamespace(work=work, done=done, dead=dead, waiting=waiting, group=group, unsealed=unsealed, own=own)


def test_a_handle_finds_no_job_of_another_tenant(acme):
    for job in (acme.done, acme.dead, acme.waiting):
        for method in ("status", "job_type", "result", "progress", "wait", "cancel"):
            with tenant("globex"), pytest.raises(broker.JobNotFound):
                getattr(JobHandle(job.id), method)()
    with tenant("acme"):
        assert (acme.done.result(), acme.waiting.status()) == ("private", JobState.PENDING)


def test_a_handle_finds_no_run_group_of_another_tenant(acme):
    for group in (acme.group, acme.unsealed):
        for method in ("status", "progress", "results", "seal"):
            with tenant("globex"), pytest.raises(broker.GroupNotFound):
                getattr(RunGroupHandle(group.id, "", "globex"), method)()
        for action in (broker.cancel_group, broker.seal_group, broker.redrive_group):
            for reference in (group.id, group.name):
                with tenant("globex"), pytest.raises(broker.GroupNotFound):
                    action(reference, actor="test")
    with tenant("acme"):
        assert acme.unsealed.seal()


def test_new_work_cannot_refer_to_another_tenant(acme):
    forged = RunGroupHandle(acme.unsealed.id, "", "globex")
    with tenant("globex"):
        with pytest.raises(broker.MissingDependency):
            acme.work.using(depends_on=[acme.done]).enqueue()
        with pytest.raises(broker.GroupNotFound):
            forged.enqueue(acme.work)
        with pytest.raises(broker.GroupNotFound):
            broker.open_group("nested", parent=forged)


def test_an_action_by_id_changes_no_job_of_another_tenant(acme):
    with tenant("globex"):
        reports = [
            broker.cancel_jobs([acme.waiting.id], actor="test"),
            broker.redrive_jobs(acme.dead.id, actor="test"),
            broker.edit_job(acme.waiting.id, {"fails": True}, actor="test"),
        ]
        with pytest.raises(broker.JobNotFound):
            broker.clone_job(acme.done.id, actor="test")
    assert [each.refusals[0].kind for each in reports] == [broker.RefusalKind.NOT_FOUND] * 3


@pytest.mark.parametrize("in_background", [False, True])
def test_a_filter_matches_only_the_active_tenant(acme, in_background):
    with tenant("globex"):
        broker.postpone_jobs(JobFilter(queue="default"), delay=3600, actor="test", in_background=in_background)
        with pytest.raises(broker.InvalidOption):
            broker.cancel_jobs(JobFilter(tenant="acme"), actor="test")
    run_jobs()
    with all_tenants():
        assert (acme.own.status(), acme.waiting.status()) == (JobState.SCHEDULED, JobState.COMPLETED)


def test_naming_another_tenant_finds_nothing(acme):
    with tenant("globex"):
        assert broker.jobs_for("order:7", tenant="acme") == []
        with pytest.raises(broker.ScheduleNotFound):
            broker.disable_schedule("nightly", tenant="acme", actor="test")
        with pytest.raises((broker.GroupNotFound, broker.WrongTenant)):
            broker.find_group("import", tenant="acme")


def test_errors_are_those_of_the_active_tenant(acme):
    with tenant("acme"):
        [error] = broker.list_errors().rows
    with tenant("globex"):
        assert not broker.list_errors().rows
        with pytest.raises(broker.ErrorGroupNotFound):
            broker.find_error(error.fingerprint)


def test_a_queryset_has_the_rows_of_the_tenant_that_is_active_when_it_runs(acme):
    jobs = Job.objects.values_list("pk", flat=True)
    with tenant("globex"):
        assert list(jobs.all()) == list(JobPayload.objects.values_list("pk", flat=True)) == [acme.own.id]
    with tenant("acme"):
        assert (list(jobs.all()), ArchivedJob.objects.count()) == ([acme.waiting.id], 2)
    owned = [
        model
        for model in apps.get_app_config("django_pgbroker").get_models()
        if {"tenant_id", "job_id", "schedule_id"} & {field.attname for field in model._meta.fields}
    ]
    with tenant("initech"):
        assert [model for model in owned if model.objects.exists()] == []


def test_without_tenancy_code_can_create_work_for_another_tenant(acme, settings):
    settings.PGBROKER = QUICK
    with tenant("globex"), broker.run_group("theirs", tenant="acme") as group:
        first = group.enqueue(acme.work)
        second = acme.work.using(tenant="acme", depends_on=[first]).enqueue()
        broker.create_schedule("theirs", nightly(acme.work), tenant="acme", actor="test")
    run_jobs()
    assert second.result() == "private"


def test_without_tenancy_staff_see_all_tenants(acme, settings, admin_client):
    settings.PGBROKER = QUICK
    with tenant("globex"):
        page = admin_client.get(reverse("admin:django_pgbroker_job_change", args=[acme.waiting.id]))
    assert page.status_code == 200
