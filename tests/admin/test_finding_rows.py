"""Every list's search finds any part of a name in any case, and equal names are told apart by their tenant."""

from typing import Any

import pytest
from django.test import Client
from django.utils.html import strip_tags

from django_pgbroker import send_signal
from django_pgbroker.admin.pagination import KeysetChangeList
from django_pgbroker.models import Signal
from tests import factories
from tests.admin.pages import detail_url, heading_of, list_url, notices_in, sections_of
from tests.admin.schedules import act, make, text_of

pytestmark = [pytest.mark.django_db, pytest.mark.usefixtures("receipts")]


def search(browser: Client, model: str, term: str, **filters: str) -> list[Any]:
    return list(browser.get(list_url(model), {"q": term, **filters}).context["cl"].result_list)


@pytest.mark.parametrize(
    ("model", "create"),
    [
        ("schedule", lambda text: factories.ScheduleFactory(name=text)),
        ("signal", lambda text: factories.SignalFactory(name=text)),
        ("limit", lambda text: factories.LimitFactory(name=text)),
        ("tenant", lambda text: factories.TenantFactory(name=text)),
        ("auditentry", lambda text: factories.AuditEntryFactory(reason=text)),
        ("auditentry", lambda text: factories.AuditEntryFactory(actor=text)),
        ("auditentry", lambda text: factories.AuditEntryFactory(target={"schedule": 1, "name": text})),
    ],
)
def test_search_finds_any_part_in_any_case(operator: Client, model: str, create: Any):
    row, _ = create("Morning_Report_90210"), create("Evening")
    for term in ("morning", " REPORT ", "90210", "g_r"):
        assert search(operator, model, term) == [row], term
    assert search(operator, model, "%") == []


def test_a_hash_sign_searches_for_an_id(operator: Client):
    schedule = make()
    make(f"ticket #{schedule.pk}")
    assert search(operator, "schedule", f"#{schedule.pk}") == [schedule]


def test_a_text_search_is_bounded_but_exact_matches_have_no_age_limit(
    operator: Client, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(KeysetChangeList, "window_rows", 2)
    exact, old, *recent = (factories.SignalFactory(name=f"paid-1{suffix}") for suffix in ("", "0", "1", "2"))
    of_job = factories.AuditEntryFactory(target={"jobs": [4711]}, actor="ada")
    _, *mentions = factories.AuditEntryFactory.create_batch(3, reason="ticket 4711", actor="bob", target={})

    first = operator.get(list_url("signal"), {"q": "paid-1"}).context["cl"]

    assert first.result_list == [exact, *recent[::-1]]
    assert operator.get(list_url("signal") + first.older_query).context["cl"].result_list == [old]
    assert search(operator, "auditentry", "4711") == [of_job, *mentions[::-1]]
    assert search(operator, "auditentry", "4711", actor="bob") == mentions[::-1]
    assert search(operator, "auditentry", "#4711") == [of_job]


def test_schedules_of_the_same_name_show_their_tenants(operator: Client):
    rows = [factories.ScheduleFactory(name="daily", tenant__name=name) for name in ("acme", "globex", "default")]
    names = ["daily (tenant acme)", "daily (tenant globex)", "daily"]
    for row, name in zip(rows, names, strict=True):
        occurrence = factories.ScheduleRunFactory(schedule=row)
        assert heading_of(text_of(operator, detail_url("schedule", row.pk))) == f"Schedule {name}"
        assert f"{name}," in heading_of(text_of(operator, detail_url("schedulerun", occurrence.pk)))
        for action in ("edit", "backfill", "delete"):
            assert name in heading_of(operator.post(f"{list_url('schedule')}{row.pk}/{action}/").text)
        assert name in notices_in(act(operator, row, "disable", reason="holidays"), "success")[0]
    chosen = {"action": "enable", "index": "0", "_selected_action": [row.pk for row in rows]}
    assert operator.post(list_url("schedule"), chosen).context["choice"].rows == names
    for model in ("schedule", "schedulerun", "auditentry"):
        listed = strip_tags(text_of(operator, list_url(model)))
        assert [listed.count(f"tenant {name}") for name in ("acme", "globex", "default")] == [1, 1, 0], model


def test_signals_of_the_same_name_show_their_tenants_and_their_own_history(operator: Client):
    for tenant in ("acme", "globex"):
        factories.TenantFactory(name=tenant)
        send_signal("approved", tenant=tenant, actor=f"{tenant} staff")
    url = detail_url("signal", Signal.objects.get(tenant__name="acme").pk)

    assert "tenant globex" in text_of(operator, list_url("signal"))
    assert heading_of(text_of(operator, url)) == "Signal approved (tenant acme)"
    assert [row[1] for row in sections_of(operator, url)[-1].table.rows] == ["acme staff"]
