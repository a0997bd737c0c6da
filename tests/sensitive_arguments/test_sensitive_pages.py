"""The admin and the commands show a sensitive argument only when it is revealed."""

import json

import pytest
from django.contrib.auth.models import Permission, User
from django.core.management import CommandError

from django_pgbroker import create_schedule, edit_job, run_schedule_now
from django_pgbroker.admin.actions.confirmation import CONFIRMED
from django_pgbroker.models import AuditEntry, Job
from django_pgbroker.testing import run_jobs
from tests.sensitive_arguments.keys import CARD, MARKER, NEW
from tests.sensitive_arguments.leaks import command

pytestmark = [pytest.mark.usefixtures("broker_database"), pytest.mark.slow]

ADMIN = "/admin/django_pgbroker/"
SUBMIT = {CONFIRMED: "1", "reason": "ticket"}
SCHEDULE = {"job": "shop.charge", "arguments": {"order": 1, "card": CARD}, "every": 86400}


def only_acme(user, action, queue, tenant):
    return (queue, tenant) in {(None, None), ("default", "acme")}


@pytest.fixture(autouse=True)
def user(broker_database, client):
    user = User.objects.create_user("alice", is_staff=True)
    user.user_permissions.set(Permission.objects.all())
    client.force_login(user)
    return user


@pytest.mark.parametrize("stored_as", [["card"], []], ids=["encrypted", "plain"])
def test_displays(declare, client, stored_as):
    def handler(order: int, card: str, note: str = ""):
        raise ValueError(f"bad {card}")

    charge = declare(handler, sensitive=stored_as, max_attempts=1)
    dead = charge.enqueue(1, CARD).id
    live, large, edited = (charge.using(delay=900).enqueue(1, CARD, note).id for note in ("", "x" * 2000, ""))
    edit_job(live, {"order": 1, "card": CARD}, actor="ops")
    schedule = create_schedule("nightly", SCHEDULE, actor="ops")
    declare(handler)
    run_jobs(raise_errors=False)
    edit_job(edited, {"order": 2, "card": "[redacted]"}, actor="ops")
    jobs = [f"job/{live}/", f"job/{large}/", f"job/{edited}/", f"deadletter/{dead}/"]
    pages = [
        "job/",
        "deadletter/",
        "archivedjob/",
        "execution/",
        f"schedule/{schedule}/change/",
        *(f"{each}change/" for each in jobs),
    ]
    shown = {page: client.get(ADMIN + page).text for page in pages}
    for flags in ([], ["--json"]):
        shown |= {f"{pk}{flags}": command("jobs", "show", pk, *flags) for pk in (live, large, edited, dead)}
        shown[f"schedule{flags}"] = command("schedules", "show", "nightly", *flags)
    assert [name for name, text in shown.items() if "[redacted]" not in text] == []
    shown["form"] = client.post(f"{ADMIN}schedule/{schedule}/edit/").text
    shown |= {
        each + form: client.post(ADMIN + each + form).text for each in jobs for form in ("edit/", "clone/", "reveal/")
    }
    shown |= {name: command(name, "list", "--json") for name in ("jobs", "schedules", "errors")}
    shown["audit"] = command("audit", "--json")
    shown |= {
        pk: client.get(f"{ADMIN}auditentry/{pk}/change/").text for pk in AuditEntry.objects.values_list("pk", flat=True)
    }
    assert [name for name, text in shown.items() if MARKER in text or "gAAAA" in text] == []


def test_job_forms(declare, client, seen, no_leaks):
    declare()
    form = {**SUBMIT, "job_type": "shop.charge", "argument.order": "1", "argument.card": CARD}
    client.post(f"{ADMIN}job/enqueue/", form)
    page = f"{ADMIN}job/{Job.objects.get().pk}/"
    invalid = client.post(f"{page}edit/", {**form, "argument.order": "x"})
    assert MARKER not in invalid.text
    assert "argument.card" in invalid.context["form"].errors
    for action, card in (("edit", ""), ("clone", ""), ("clone", MARKER)):
        assert client.post(f"{page}{action}/", {**form, "argument.card": card}).status_code == 302
    run_jobs()
    assert seen == [CARD, CARD, MARKER]


def test_schedule_form(declare, client, seen, no_leaks):
    declare()
    page = f"{ADMIN}schedule/{create_schedule('nightly', SCHEDULE, actor='ops')}/edit/"
    form = {field.name: field.value() for field in client.post(page).context["form"] if field.value()}
    assert client.post(page, {**form, **SUBMIT, "priority": "5"}).status_code == 302
    previewed = client.post(page, {**form, "argument.card": MARKER, "preview": "1"})
    assert MARKER not in previewed.text
    assert list(previewed.context["form"].errors) == ["argument.card"]
    assert client.post(page, {**form, **SUBMIT, "argument.order": "2"}).status_code == 302
    run_schedule_now("nightly", actor="ops")
    run_jobs()
    assert seen == [CARD]


def test_reveal(declare, client, no_leaks):
    pk = declare().using(tenant="acme").enqueue(1, CARD, "x" * 2000).id
    page = f"{ADMIN}job/{pk}/reveal/"
    assert page in client.get(f"{ADMIN}job/{pk}/change/").text
    assert client.get(page, SUBMIT).status_code == 405
    assert MARKER not in client.post(page, {CONFIRMED: "1"}).text
    response = client.post(page, {**SUBMIT, "_submission": "token"})
    assert MARKER in response.text
    assert "no-store" in response["Cache-Control"]
    run_jobs()
    output = command("jobs", "reveal", pk, "--json", "--as", "alice", "--reason", "ticket")
    assert json.loads(output) == {"id": pk, "arguments": {"card": CARD}}
    entries = AuditEntry.objects.values_list("action", "actor", "reason", "tenant__name", "after")
    assert list(entries) == [("job.reveal", "alice", "ticket", "acme", {"revealed": ["card"]})] * 2


@pytest.mark.parametrize(("cause", "status", "code"), [("permission", 403, 4), ("hook", 403, 4), ("key", 200, 1)])
def test_reveal_is_refused(declare, client, configure, user, *, cause, status, code):
    pk = declare().using(tenant="bolt").enqueue(1, CARD).id
    if cause == "permission":
        user.user_permissions.remove(Permission.objects.get(codename="reveal_job"))
    else:
        configure(**{"PERMISSION_HOOK": f"{__name__}.only_acme"} if cause == "hook" else {"ENCRYPTION_KEYS": [NEW]})
    response = client.post(f"{ADMIN}job/{pk}/reveal/", SUBMIT)
    with pytest.raises(CommandError) as caught:
        command("jobs", "reveal", pk, "--as", "alice")
    assert (response.status_code, caught.value.returncode, AuditEntry.objects.count()) == (status, code, 0)
    assert MARKER not in response.text


def test_reveal_has_no_dry_run(declare):
    with pytest.raises(CommandError, match="--dry-run"):
        command("jobs", "reveal", declare().enqueue(1, CARD).id, "--dry-run")
