"""``set_limit()`` and ``reset_limit()``."""

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from django.db import connection, transaction

from django_pgbroker.domain.errors import InvalidOption, NotPermitted, UnknownLimit
from django_pgbroker.models import AuditEntry, Limit, LimitJobType, LimitKey
from django_pgbroker.operations.limits import actions
from django_pgbroker.operations.limits.actions import reset_limit, set_limit
from django_pgbroker.runtime.declarations import sync_limits
from tests.limit_management.helpers import EXPORT, pending, shop, values  # noqa: F401
from tests.maintenance.waiting import wait_until
from tests.management.commands import make_user
from tests.messages import mentions

pytestmark = [pytest.mark.django_db, pytest.mark.usefixtures("shop")]


def test_an_override_survives_a_deploy_until_it_is_reset():
    assert set_limit(EXPORT, concurrency=0, actor="ada", reason="incident")
    assert not set_limit(EXPORT, concurrency=0, actor="bob")
    sync_limits("default")
    limit = Limit.objects.get(name=EXPORT)
    assert (limit.maximum, limit.declared_maximum, limit.overridden_by) == (0, 2, "ada")

    assert reset_limit(EXPORT, actor="bob")
    assert not reset_limit(EXPORT, actor="bob")
    assert values(EXPORT) == {"concurrency": (2, None, None)}
    assert list(AuditEntry.objects.order_by("pk").values_list("action", "actor", "reason", "before", "after")) == [
        ("limit.set", "ada", "incident", {"concurrency": 2}, {"concurrency": 0}),
        ("limit.reset", "bob", None, {"concurrency": 0}, {"concurrency": 2}),
    ]


def test_a_rate_keeps_the_parts_that_are_not_given():
    set_limit("stripe", rate=5, actor="ada")
    assert values("stripe") == {"rate": (5, 3_600, 3)}
    set_limit("stripe", per=timedelta(minutes=1), actor="ada")
    set_limit("stripe", burst=2, actor="ada")
    assert values("stripe") == {"rate": (5, 60, 2)}


def test_a_tenants_new_rate_starts_from_the_rate_of_every_tenant():
    set_limit("tenant:*", rate=100, per=60, burst=5, actor="ada")
    set_limit("tenant:acme", rate=200, actor="ada")
    assert values("tenant:acme") == {"rate": (200, 60, 5)}


@pytest.mark.parametrize("name", ["shop.plain", "queue:default", "tenant:default", "tenant:*"])
def test_a_new_limit_counts_running_jobs_and_is_removed_by_a_reset(name):
    row = pending("shop.plain", running=True)
    links = LimitJobType.objects.count()

    set_limit(name, concurrency=1, rate=7, actor="ada")
    sync_limits("default")

    assert values(name) == {"concurrency": (1, None, None), "rate": (7, 1, 1)}
    assert list(LimitKey.objects.get(limit__name=name).job_ids) == [row.pk]
    assert reset_limit(name, kind="rate", actor="ada")
    assert list(values(name)) == ["concurrency"]
    assert reset_limit(name, actor="ada")
    assert (values(name), LimitJobType.objects.count()) == ({}, links)
    assert not reset_limit(name, actor="ada")


@pytest.mark.parametrize(
    ("name", "suggestion"),
    [("strip", "stripe"), ("queue:mial", "queue:mail"), ("tenant:acne", "tenant:acme"), ("shop.plian", "shop.plain")],
)
def test_an_unknown_name_gets_a_suggestion(name, suggestion):
    with pytest.raises(UnknownLimit) as caught:
        set_limit(name, concurrency=1, actor="ada")
    assert mentions(caught.value, name, suggestion)
    with pytest.raises(UnknownLimit):
        reset_limit(name, actor="ada")


@pytest.mark.parametrize(
    ("name", "options"),
    [
        ("stripe", {}),
        ("stripe", {"rate": 0}),
        ("stripe", {"rate": True}),
        ("stripe", {"per": 0}),
        ("stripe", {"per": float("nan")}),
        ("stripe", {"burst": 10**10}),
        ("stripe", {"concurrency": 1}),
        ("queue:mail", {"concurrency": -1}),
        ("queue:mail", {"concurrency": 10_001}),
        ("queue:mail", {"concurrency": 1, "weight": 1}),
        ("queue:mail", {"per": 60}),
        ("tenant:acme", {"weight": 0}),
        ("queue:\x00", {"concurrency": 1}),
        (None, {"concurrency": 1}),
    ],
)
def test_invalid_values_change_nothing(name, options):
    before = list(Limit.objects.values())
    with pytest.raises(InvalidOption):
        set_limit(name, actor="ada", **options)
    assert list(Limit.objects.values()) == before
    assert not AuditEntry.objects.exists()


def test_an_unknown_kind_is_refused():
    with pytest.raises(InvalidOption, match="speed"):
        reset_limit("stripe", kind="speed", actor="ada")


def only_acme_and_mail(user, action, *, queue, tenant):
    return queue in (None, "mail") and tenant in (None, "acme")


def test_the_permission_hook_gets_the_queue_or_tenant(settings):
    settings.PGBROKER = {"PERMISSION_HOOK": f"{__name__}.only_acme_and_mail"}
    ada = make_user("ada", "set_limit")
    assert set_limit("queue:mail", concurrency=1, actor=ada)
    assert set_limit("tenant:acme", weight=5, actor=ada)
    assert AuditEntry.objects.latest("pk").tenant.name == "acme"
    for name in ("queue:default", "tenant:default", "tenant:*"):
        with pytest.raises(NotPermitted):
            set_limit(name, concurrency=1, actor=ada)
        with pytest.raises(NotPermitted):
            reset_limit(name, actor=ada)


def test_the_workers_of_a_queue_are_notified(monkeypatch):
    notified = []
    monkeypatch.setattr(actions, "notify_each_on_commit", lambda gateway, queues: notified.extend(queues))
    set_limit("queue:mail", concurrency=1, actor="ada")
    reset_limit("queue:mail", actor="ada")
    assert notified == ["mail", "mail"]


@pytest.mark.django_db(transaction=True)
def test_concurrent_changes_of_one_rate_keep_each_others_values():
    def set_burst():
        try:
            return set_limit("stripe", burst=9, actor="bob")
        finally:
            connection.close()

    def is_waiting():
        with connection.cursor() as cursor:
            cursor.execute("select from pg_locks where not granted and pg_backend_pid() = any (pg_blocking_pids(pid))")
            return cursor.rowcount

    with ThreadPoolExecutor(1) as pool, transaction.atomic():
        set_limit("stripe", rate=5, actor="ada")
        other = pool.submit(set_burst)
        wait_until(is_waiting, "the other change to wait")
    assert other.result()
    assert values("stripe") == {"rate": (5, 3_600, 9)}
