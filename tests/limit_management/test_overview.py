"""``pgbroker_limits``, the admin pages for limits, and the reason that a job is waiting."""

import pytest
from django.contrib.auth import get_user_model
from django.contrib.auth.models import Permission
from django.db import connection

from django_pgbroker import job
from django_pgbroker.domain.states import JobState, ParkedReason
from django_pgbroker.models import Job, Limit, LimitKey, Queue
from django_pgbroker.models.clock import Clock
from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.runner import CHECKS
from django_pgbroker.operations.limits.actions import reset_limit, set_limit
from django_pgbroker.registry import registry
from django_pgbroker.runtime.names import declare_names
from django_pgbroker.store.limits import usage
from tests.admin.pages import detail_url, list_url
from tests.limit_enforcement.claimers import Claimer
from tests.limit_management.helpers import EXPORT, key_of, parked, pending, running, shop, values  # noqa: F401
from tests.management.commands import MALICIOUS_TEXTS, has_control_characters, jobs, run, run_suggested_commands
from tests.management.test_command_reference import keys_of, section_of
from tests.messages import mentions

pytestmark = [pytest.mark.django_db, pytest.mark.usefixtures("shop")]


def noop():
    pass


def limits(*arguments, **options):
    return run("pgbroker_limits", *arguments, **options)


def listed(name):
    [found] = [each for each in limits("list", "--json").json["limits"] if each["name"] == name]
    return found


def waits(row):
    assert jobs("show", str(row.pk)).status == 0
    return jobs("show", str(row.pk), "--json").json["limited_by"]


def page_of(name):
    return detail_url("limit", Limit.objects.get(name=name).pk)


def test_the_command_sets_previews_and_resets():
    assert limits("set", "stripe", "--rate", "5", "--per", "0.5", "--dry-run").status == 0
    assert values("stripe") == {"rate": (10, 3_600, 3)}
    assert limits("set", "stripe", "--rate", "5", "--per", "0.5").status == 0
    assert limits("set", "stripe", "--rate", "5").status == 5
    found = listed("stripe")
    assert found["value"] == {"maximum": 5, "per_seconds": 0.5, "burst": 3}
    assert found["declared"] == {"maximum": 10, "per_seconds": 3_600, "burst": 3}
    assert found["overridden_by"]
    assert [limits("reset", "stripe").status for _ in range(2)] == [0, 5]
    assert [each["action"] for each in limits("show", "stripe", "--json").json["audit"]] == ["limit.reset", "limit.set"]
    assert limits("show", "strip").code == "unknown_limit"


def test_the_busiest_keys_come_first_and_finished_jobs_do_not_count():
    running(account="quiet")
    running(account="gone").delete()
    for make in (running, running, parked, parked, parked):
        make(account="busy")

    [found] = limits("show", EXPORT, "--json").json["limits"]

    assert [(each["key"], each["running"], each["parked"]) for each in found["keys"]] == [
        ("busy", 2, 3),
        ("quiet", 1, 0),
        ("gone", 0, 0),
    ]
    assert (found["key_count"], found["parked"], found["is_exact"], found["job_types"]) == (3, 3, True, ["shop.export"])
    assert [each["key"] for each in listed(EXPORT)["keys"]] == ["busy"]


def test_counts_are_capped(monkeypatch):
    monkeypatch.setattr(usage, "MAX_PARKED", 2)
    for _ in range(5):
        parked()
    found = listed(EXPORT)
    assert not found["is_exact"]
    assert 2 <= found["parked"] < 5


def test_reading_keeps_the_planner_settings_of_the_callers_transaction():
    listed(EXPORT)
    with connection.cursor() as cursor:
        cursor.execute("show enable_seqscan")
        assert cursor.fetchone() == ("on",)


def test_keys_cannot_control_the_terminal():
    rows = [parked(account=text) for text in MALICIOUS_TEXTS]
    outputs = [limits("show", EXPORT, terminal=True), *(jobs("show", str(row.pk), terminal=True) for row in rows)]
    assert not [ran for ran in outputs if ran.status or has_control_characters(ran.out)]


def test_the_reference_has_every_json_key():
    row = parked()
    assert not [key for key in keys_of(waits(row)) if f"`{key}`" not in section_of("pgbroker_jobs")]
    shown = limits("show", EXPORT, "--json").json
    assert not [key for key in keys_of(shown) if f"`{key}`" not in section_of("pgbroker_limits")]


def test_a_job_shows_its_full_key_until_it_has_room():
    first, _ = running(), running()
    _, row = parked(), parked()

    [wait] = waits(row)
    assert (wait["name"], wait["key"], wait["running"], wait["maximum"]) == (EXPORT, "a", 2, 2)
    assert (wait["is_full"], wait["parked_ahead"]) == (True, 1)
    run_suggested_commands(wait["next_step"])
    assert waits(pending(account="other")) == waits(first) == []

    first.delete()
    assert [wait["is_full"] for wait in waits(row)] == [False]


@pytest.mark.django_db(transaction=True)
def test_a_released_job_is_parked_again():
    worker = Claimer("default")
    try:
        *_, last = [pending() for _ in range(3)]
        assert len(worker.claim()) == 2
        assert jobs("release", str(last.id)).status == 0
        assert worker.claim() == []
    finally:
        worker.session.close()
    row = Job.objects.get(pk=last.id, state=JobState.PARKED)
    assert [(wait["key"], wait["running"], wait["is_full"]) for wait in waits(row)] == [("a", 2, True)]


def test_a_job_shows_when_the_next_token_comes():
    row = parked("stripe", ParkedReason.RATE, job_type="shop.charge")
    LimitKey.objects.update(tokens=0.5, used_at=Clock())
    [wait] = waits(row)
    assert (wait["kind"], wait["is_full"]) == ("rate", True)
    assert wait["next_token_seconds"] == pytest.approx((1 - wait["tokens"]) * 360, rel=0.001)


def test_a_job_links_to_the_first_job_of_its_sequence(admin_client):
    pending("shop.plain", sequence_id=6)
    head = pending("shop.plain", sequence_id=7, scheduled=True)
    _, row = [parked(None, ParkedReason.SEQUENCE, job_type="shop.plain", sequence_id=7) for _ in range(2)]

    assert [(wait["kind"], wait["earlier_job"]) for wait in waits(row)] == [("sequence", head.pk)]
    assert detail_url("job", head.pk) in admin_client.get(detail_url("job", row.pk)).text


def test_the_first_job_of_a_sequence_waits_for_a_later_job_that_is_running():
    row = parked(None, ParkedReason.SEQUENCE, job_type="shop.plain", sequence_id=7)
    assert [wait["is_full"] for wait in waits(row)] == [False]
    later = running(None, job_type="shop.plain", sequence_id=7)
    assert [wait["earlier_job"] for wait in waits(row)] == [later.pk]


def test_a_pending_job_and_its_queue_link_to_the_queues_limit(admin_client):
    row = pending("shop.plain")
    set_limit("queue:default", concurrency=0, actor="ada")
    assert [wait["name"] for wait in waits(row)] == ["queue:default"]
    for url in (detail_url("job", row.pk), detail_url("queue", row.queue_id)):
        assert page_of("queue:default") in admin_client.get(url).text


def test_a_job_can_be_shown_after_its_limit_was_removed():
    set_limit("shop.plain", concurrency=0, actor="ada")
    row = parked("shop.plain", job_type="shop.plain")
    reset_limit("shop.plain", actor="ada")
    assert waits(row) == []


@pytest.mark.parametrize("name", ["shop.plain", "queue:default"])
def test_the_doctor_reports_jobs_behind_a_limit_of_zero(name):
    def run_check():
        return CHECKS["limits"](CheckContext("default", None))

    set_limit(name, concurrency=0, actor="ada")
    assert run_check().level is Level.OK
    if name == "shop.plain":
        parked(name, job_type=name)
    else:
        Queue.objects.update(pending_count=1)
    finding = run_check()
    assert (finding.level, finding.figures) == (Level.WARNING, {"limits": [name]})
    run_suggested_commands(finding.remedy)
    assert run_check().level is Level.OK


def test_only_users_who_can_view_jobs_see_keys(client):
    parked(account="ada@example.com")
    user = get_user_model().objects.create_user("eve", is_staff=True)
    client.force_login(user)
    for codename, is_shown in (("view_limit", False), ("view_job", True)):
        user.user_permissions.add(Permission.objects.get(codename=codename))
        assert ("ada@example.com" in client.get(page_of(EXPORT)).text) is is_shown
        assert "ada@example.com" not in client.get(list_url("limit")).text


def test_the_admin_adds_sets_and_resets_one_kind(admin_client):
    add = f"{list_url('limit')}set/"
    assert admin_client.post(add, {"confirmed": 1, "name": "tenant:acne", "weight": 5}).context["form"].errors
    admin_client.post(add, {"confirmed": 1, "name": "tenant:acme", "weight": 5, "rate": 3, "per": 60})
    url = f"{list_url('limit')}{Limit.objects.get(name='tenant:acme', burst=1).pk}/"

    fields = admin_client.post(f"{url}set/").context["form"].fields
    assert {name: each.initial for name, each in fields.items()} == {"rate": 3, "per": 60, "burst": 1, "reason": None}
    admin_client.post(f"{url}set/", {"confirmed": 1, "rate": 4, "per": 60, "burst": 2})
    assert values("tenant:acme") == {"rate": (4, 60, 2), "weight": (5, None, None)}

    assert admin_client.post(f"{url}reset/", {"confirmed": 1, "kind": "rate"}).url == list_url("limit")
    assert list(values("tenant:acme")) == ["weight"]
    assert len(admin_client.get(list_url("limit"), {"q": "ACME"}).context["cl"].result_list) == 1


def test_enqueueing_a_duplicate_names_the_existing_job(admin_client):
    job("shop.once", unique=True)(noop)
    declare_names("default")
    try:
        [created] = jobs("enqueue", "shop.once", "--json").json["created"]
        again = jobs("enqueue", "shop.once", "--json").json
        rows = jobs("enqueue", "shop.once").rows
        sent = {"confirmed": 1, "job_type": "shop.once"}
        [message] = admin_client.post(f"{list_url('job')}enqueue/", sent, follow=True).context["messages"]
    finally:
        registry.forget("shop.once")
    assert (again["ids"], again["created"], rows) == ([created], [], [[str(created), "duplicate", ""]])
    assert mentions(message, created, "exists")
