"""Every job action checks its Django permission, and calls the permission hook for each queue and tenant."""

import pytest
from django.contrib.auth import get_user_model
from django.contrib.auth.models import AnonymousUser, Permission

from django_pgbroker import ConfigurationError, NotPermitted, cancel_job
from django_pgbroker.domain.action_report import RefusalKind
from django_pgbroker.domain.action_types import Role
from django_pgbroker.domain.actions import ACTIONS, CANCEL_JOB
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.models import ArchivedJob, AuditEntry, Job
from django_pgbroker.operations.actions.jobs import (
    cancel_jobs,
    clone_job,
    edit_job,
    move_jobs,
    redrive_jobs,
    retry_jobs,
)
from django_pgbroker.operations.actions.permissions import user_can
from tests.factories import ArchivedJobFactory, JobFactory, QueueFactory
from tests.messages import mentioning
from tests.operations.job_actions.cases import ACTION_CASES, make_job

pytestmark = pytest.mark.django_db

HOOK_PATH = f"{__name__}.allow_mail"


def allow_mail(user, action, *, queue, tenant):
    """A permission hook that allows only the ``mail`` queue and denies the ``secret`` tenant."""
    return queue in (None, "mail") and tenant != "secret"


@pytest.fixture
def user_with():
    def make(*codenames, **more):
        user = get_user_model().objects.create_user("grace", **more)
        user.user_permissions.set(Permission.objects.filter(codename__in=codenames))
        return user

    return make


@pytest.mark.parametrize("case", ACTION_CASES, ids=lambda case: case.action.name)
def test_action_requires_only_its_own_permission(case, user_with):
    job_id = make_job(min(case.action.states))
    every = {action.permission for action in ACTIONS} | {"change_job", "delete_job", "add_job", "view_job"}
    user = user_with(*every - {case.action.permission})
    before = list(Job.objects.values()), list(ArchivedJob.objects.values())
    with pytest.raises(NotPermitted, match=mentioning(f"django_pgbroker.{case.action.permission}")):
        case.call(job_id, actor=user)
    assert (list(Job.objects.values()), list(ArchivedJob.objects.values())) == before
    assert not AuditEntry.objects.exists()

    user.user_permissions.set([Permission.objects.get(codename=case.action.permission)])
    user = get_user_model().objects.get(pk=user.pk)
    assert case.call(job_id, actor=user).changed == 1
    assert AuditEntry.objects.get().actor == "grace"


def test_every_action_has_a_permission():
    assert {action.permission for action in ACTIONS} <= set(Permission.objects.values_list("codename", flat=True))


@pytest.mark.parametrize("user", [AnonymousUser(), None], ids=["anonymous", "inactive"])
def test_anonymous_and_inactive_users_are_denied(user, user_with):
    user = user or user_with(is_active=False, is_superuser=True)
    with pytest.raises(NotPermitted):
        cancel_job(JobFactory().pk, actor=user)


def test_a_refused_user_does_not_learn_whether_a_job_exists(user_with):
    user = user_with("view_job")
    for job_id in (JobFactory(job_type__name="tests.add").pk, 4711):
        for call in (
            lambda job_id=job_id: edit_job(job_id, {"left": 1}, actor=user),
            lambda job_id=job_id: clone_job(job_id, arguments={"left": 1}, actor=user),
            lambda job_id=job_id: cancel_job(job_id, actor=user),
        ):
            with pytest.raises(NotPermitted):
                call()


def test_hook_checks_queue_and_tenant_of_each_job(settings, user_with):
    settings.PGBROKER = {"PERMISSION_HOOK": HOOK_PATH}
    allowed = JobFactory(queue__name="mail").pk
    elsewhere, secret = JobFactory().pk, JobFactory(queue__name="mail", tenant__name="secret").pk
    user = user_with("cancel_job")

    report = cancel_jobs([allowed, elsewhere, secret], actor=user)
    assert report.ids == (allowed,)
    assert [(refusal.job_id, refusal.kind) for refusal in report.refusals] == [
        (elsewhere, RefusalKind.NOT_PERMITTED), (secret, RefusalKind.NOT_PERMITTED),
    ]  # fmt: skip
    report = cancel_jobs(JobFilter(states=("pending",)), actor=user)
    assert (report.changed, report.refused) == (0, 2)
    with pytest.raises(NotPermitted, match=mentioning("tenant", "'default'")):
        cancel_job(elsewhere, actor=user)
    assert cancel_jobs([elsewhere, secret], actor="code is trusted").changed == 2


def test_hook_checks_target_queue_of_move(settings, user_with):
    settings.PGBROKER = {"PERMISSION_HOOK": HOOK_PATH}
    QueueFactory(name="default")
    job = JobFactory(queue__name="mail")
    with pytest.raises(NotPermitted, match=mentioning("'default'")):
        move_jobs(job.pk, "default", actor=user_with("move_job"))
    assert Job.objects.get().queue.name == "mail"


def test_hook_checks_each_tenant_against_target_queue_of_move(settings, user_with):
    settings.PGBROKER = {"PERMISSION_HOOK": f"{__name__}.allow_by_both"}
    QueueFactory(name="mail")
    one, other = JobFactory(tenant__name="one"), JobFactory(tenant__name="other")
    report = move_jobs([one.pk, other.pk], "mail", actor=user_with("move_job"))
    assert report.ids == (one.pk,)
    assert [refusal.kind for refusal in report.refusals] == [RefusalKind.NOT_PERMITTED]


def allow_by_both(user, action, *, queue, tenant):
    return queue != "mail" or tenant in (None, "one")


def test_edit_checks_permission_before_validating_arguments(settings, user_with):
    settings.PGBROKER = {"PERMISSION_HOOK": HOOK_PATH}
    secret = JobFactory(job_type__name="tests.add")
    [refusal] = edit_job(secret.pk, {"wrong": 1}, actor=user_with("edit_job")).refusals
    assert refusal.kind is RefusalKind.NOT_PERMITTED


def test_dead_internal_job_cannot_be_retried_or_redriven(user_with):
    own = ArchivedJobFactory(dead=True, job_type__name="pgbroker.change_jobs")
    user = user_with("retry_job", "redrive_job")
    for action in (retry_jobs, redrive_jobs):
        [refusal] = action(own.pk, actor=user).refusals
        assert (refusal.job_id, refusal.kind) == (own.pk, RefusalKind.WRONG_STATE)
    waiting = JobFactory(scheduled=True, job_type__name="pgbroker.change_jobs")
    assert retry_jobs(waiting.pk, actor=user).changed == 1


def test_hook_cannot_grant_missing_permission(settings, user_with):
    settings.PGBROKER = {"PERMISSION_HOOK": f"{__name__}.allow_all"}
    assert not user_can(user_with("view_job"), CANCEL_JOB)


def allow_all(user, action, **place):
    return True


@pytest.mark.parametrize("path", ["nowhere.hook", f"{__name__}.HOOK_PATH"])
def test_invalid_hook_raises_configuration_error(path, settings, user_with):
    settings.PGBROKER = {"PERMISSION_HOOK": path}
    with pytest.raises(ConfigurationError, match="PERMISSION_HOOK"):
        cancel_job(JobFactory().pk, actor=user_with("cancel_job"))


def test_roles_are_ordered_and_dangerous_actions_require_admin():
    assert Role.VIEWER < Role.OPERATOR < Role.ADMIN
    by_name = {action.name: action.role for action in ACTIONS}
    for name in ("job.cancel", "job.retry", "queue.pause"):
        assert by_name[name] is Role.OPERATOR
    for name in ("job.redrive", "queue.purge", "job.edit"):
        assert by_name[name] is Role.ADMIN
