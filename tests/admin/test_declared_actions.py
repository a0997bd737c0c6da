"""One declaration gives an action its button, form, subcommand, permission check and audit entry."""

import inspect
from typing import Any

import pytest
from django.contrib import admin
from django.contrib.auth.models import Permission
from django.test import Client
from django.urls import path

from django_pgbroker import NotPermitted
from django_pgbroker.admin import QueueAdmin
from django_pgbroker.admin.actions.base import with_actions
from django_pgbroker.admin.actions.forms import ActionForm
from django_pgbroker.domain import actions
from django_pgbroker.domain.action_types import Action, Kind, Parameter, Role
from django_pgbroker.models import AuditEntry, Job, Queue
from django_pgbroker.operations.actions.results import load_function
from django_pgbroker.operations.actions.runner import performing
from django_pgbroker.operations.actors import read_actor
from tests import factories
from tests.admin.pages import heading_of, list_url, notices_in
from tests.management.commands import jobs, make_user, run

pytestmark = pytest.mark.django_db

# fmt: off
THROTTLE = Action(
    "queue.throttle", "Throttle", "throttled", "throttle_queue", Role.OPERATOR,
    function=f"{__name__}.throttle_queue", unchanged="%(target)s already has this rate.",
    parameters=(Parameter("rate", Kind.INTEGER, "Jobs per second", "The limit.", required=True, minimum=0),),
    title="Throttle %(target)s", help="Limit the rate of a queue.", examples="mail --rate 5",
)
# fmt: on


def throttle_queue(queue: str, *, rate: int, actor: Any, reason=None, source="code", using=None) -> bool:
    with performing(THROTTLE, read_actor(actor, source, reason), using, "throttle the queue", queue=queue) as action:
        if rate:
            action.audit({"queue": queue}, after={"rate": rate})
        return bool(rate)


@pytest.fixture
def mail(monkeypatch, settings):
    """A queue, and an admin site that is built after the action has been declared."""
    monkeypatch.setattr(actions, "DECLARATIONS", [*actions.DECLARATIONS, THROTTLE])
    site = admin.AdminSite()
    site.register(Queue, with_actions("queue")(type("ThrottledQueueAdmin", (QueueAdmin,), {})))
    settings.ROOT_URLCONF = type("URLs", (), {"urlpatterns": [path("admin/", site.urls)]})
    content_type = Permission.objects.get(codename="pause_queue").content_type
    Permission.objects.create(codename="throttle_queue", content_type=content_type)
    return factories.QueueFactory(name="mail")


def log_in(*codenames: str) -> Client:
    user, client = make_user("ada", "view_queue", *codenames), Client()
    user.is_staff = True
    user.save()
    client.force_login(user)
    return client


def audit_log() -> list[tuple[Any, ...]]:
    return list(AuditEntry.objects.values_list("action", "actor", "source", "reason", "after"))


def test_a_new_action_gets_a_button_a_form_and_an_audit_entry(mail):
    client, page = log_in("throttle_queue"), f"{list_url('queue')}{mail.pk}/"
    assert f'action="{page}throttle/"' in client.get(f"{page}change/").content.decode()

    asked = client.post(f"{page}throttle/")
    assert heading_of(asked.content.decode()) == "Throttle queue mail"
    assert list(asked.context["form"].fields) == ["rate", "reason"]
    assert list(client.post(f"{page}throttle/", {"confirmed": "1", "rate": "-1"}).context["form"].errors) == ["rate"]

    done = client.post(f"{page}throttle/", {"confirmed": "1", "rate": "5", "reason": "busy"}, follow=True)
    assert notices_in(done.content.decode(), "success") == ["Queue mail was throttled."]
    assert audit_log() == [("queue.throttle", "ada", "ui", "busy", {"rate": 5})]


def test_a_new_action_gets_a_subcommand_and_an_audit_entry(mail):
    make_user("ada", "throttle_queue")
    throttle = ("pgbroker_queues", "throttle", "mail", "--as", "ada")

    assert "--rate" in run(*throttle).error
    assert run(*throttle, "--rate", "0").status == 5
    assert run(*throttle, "--rate", "5", "--dry-run", "--json").json["changed"] == 1
    assert audit_log() == []

    assert run(*throttle, "--rate", "5", "--reason", "busy", terminal=True).out == "Queue 'mail' was throttled.\n"
    assert audit_log() == [("queue.throttle", "ada", "command", "busy", {"rate": 5})]


def test_a_new_action_requires_its_permission(mail):
    client, page = log_in("pause_queue"), f"{list_url('queue')}{mail.pk}/"

    assert "throttle" not in client.get(f"{page}change/").content.decode()
    assert client.post(f"{page}throttle/", {"confirmed": "1", "rate": "5"}).status_code == 403
    ran = run("pgbroker_queues", "throttle", "mail", "--rate", "5", "--as", "ada")
    assert (ran.status, type(ran.cause)) == (4, NotPermitted)
    assert audit_log() == []


def test_every_declaration_matches_its_function():
    for action in actions.DECLARATIONS:
        if action.title or action.help:
            names = ["actor", "reason", "source", "using", *["in_background"] * action.can_run_in_background]
            for parameter in action.parameters:
                names += ["delay", "run_at"] if parameter.kind is Kind.START else [parameter.name]
            inspect.signature(load_function(action)).bind_partial(**dict.fromkeys(names))


@pytest.mark.parametrize("kind", Kind)
def test_every_kind_of_parameter_has_a_field_and_an_option(kind, monkeypatch):
    parameters = (Parameter("value", kind, "Value"),)
    action = Action("queue.probe", "Probe", "probed", "probe", Role.ADMIN, parameters=parameters, help="Probe.")
    monkeypatch.setattr(actions, "DECLARATIONS", [action])

    assert len(ActionForm(action=action).fields) > 1
    assert run("pgbroker_queues", "list").status == 0


@pytest.mark.parametrize(("text", "priority"), [("backfill", -50), ("-7", -7), ("101", 0), ("urgentest", 0)])
def test_the_form_and_the_command_accept_the_same_priorities(operator: Client, settings, text, priority):
    settings.PGBROKER = {**settings.PGBROKER, "PRIORITY_LEVELS": {"backfill": -50}}
    by_form, by_command = factories.JobFactory.create_batch(2, priority=0)

    response = operator.post(f"{list_url('job')}{by_form.pk}/set_priority/", {"confirmed": "1", "priority": text})
    ran = jobs("priority", str(by_command.pk), "--to", text)

    assert [job.priority for job in Job.objects.all()] == [priority, priority]
    assert (response.status_code, ran.status) == ((302, 0) if priority else (200, 1))


def test_cancelling_a_running_job_twice_reports_no_negative_count(operator: Client):
    url = f"{list_url('job')}{factories.JobFactory(running=True).pk}/cancel/"
    for _ in range(2):
        page = operator.post(url, {"confirmed": "1", "reason": "stuck"}, follow=True).content.decode()

    assert notices_in(page, "success") == ["1 running job was already asked to stop."]
