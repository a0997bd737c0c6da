"""The admin pages of circuit breakers and job types, and the links to them from parked jobs."""

import re

import pytest
from django.test import Client
from django.utils import timezone

from django_pgbroker import open_breaker, quarantine_job_type
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.states import JobState, ParkedReason
from django_pgbroker.models import AuditEntry, Breaker
from tests import factories
from tests.admin.pages import detail_url, list_url, sections_of
from tests.messages import numbers_in

pytestmark = pytest.mark.django_db


@pytest.fixture
def job_type():
    return factories.JobTypeFactory(name="shop.charge")


@pytest.fixture
def breaker(job_type):
    return factories.BreakerFactory(name="type:shop.charge", job_type_ids=[job_type.pk])


def read(browser: Client, address: str) -> str:
    response = browser.get(address)
    assert response.status_code == 200
    return response.content.decode()


def test_open_breakers_are_listed_first_with_actor_and_reason(operator: Client, breaker):
    factories.BreakerFactory(name="resource:bank")
    open_breaker("type:shop.charge", actor="ada", reason="<b>maintenance</b>")
    page = read(operator, list_url("breaker"))
    assert page.index("type:shop.") < page.index("resource:bank")
    assert 'pgb-open">open</span>' in page
    assert "ada: &lt;b&gt;maintenance&lt;/b&gt;" in page
    assert re.search(r'field-trial">[A-Za-z]', page), "text instead of the time of the next probe"


def test_breaker_page_shows_rules_probes_and_history(operator: Client, breaker, job_type):
    open_breaker("type:shop.charge", actor="ada", reason="maintenance")
    job = factories.JobFactory(job_type=job_type)
    Breaker.objects.update(state=2, probe_ids=[job.pk], window_failures=3, before_successes=1)
    page = read(operator, detail_url("breaker", breaker.pk))
    assert detail_url("job", job.pk) in page
    assert detail_url("jobtype", job_type.pk) in page
    facts = [
        value for section in sections_of(operator, detail_url("breaker", breaker.pk)) for _, value in section.facts
    ]
    assert [3, 4] in [numbers_in(value)[:2] for value in facts]
    assert {"5", "50%"} <= set(map(str, facts))
    assert "closed</span> → <span" in page
    assert "breaker.open" in page


def test_buttons_open_and_close_a_breaker(client: Client, admin_user, breaker):
    client.force_login(admin_user)
    page = detail_url("breaker", breaker.pk)
    assert page.replace("change/", "close/") not in read(client, page)
    sent = {"confirmed": "1", "reason": "maintenance"}
    client.post(page.replace("change/", "open/"), sent)
    breaker.refresh_from_db()
    assert (breaker.state, breaker.changed_by) == (1, admin_user.get_username())
    assert page.replace("change/", "close/") in read(client, page)
    client.post(page.replace("change/", "close/"), {"confirmed": "1", "reason": ""})
    breaker.refresh_from_db()
    assert breaker.state == 0
    assert AuditEntry.objects.count() == 2


def test_a_job_type_shows_its_quarantine_and_its_breakers(operator: Client, breaker, job_type):
    quarantine_job_type("shop.charge", actor="ada", reason="it charges twice")
    listing = read(operator, list_url("jobtype"))
    assert 'pgb-quarantined">quarantined</span>' in listing
    assert "it charges twice" in listing
    page = read(operator, detail_url("jobtype", job_type.pk))
    assert detail_url("breaker", breaker.pk) in page
    assert "it charges twice" in page


def test_button_quarantines_a_job_type(client: Client, admin_user, job_type):
    client.force_login(admin_user)
    address = detail_url("jobtype", job_type.pk).replace("change/", "quarantine/")
    client.post(address, {"confirmed": "1", "reason": "it charges twice"})
    job_type.refresh_from_db()
    assert (job_type.quarantined_by, job_type.quarantine_reason) == (admin_user.get_username(), "it charges twice")


def test_parked_job_links_to_its_breaker_or_quarantine(operator: Client, breaker, job_type):
    Breaker.objects.update(state=1)
    error = factories.ErrorGroupFactory(fingerprint=42, quarantined_at=timezone.now())
    addresses = {
        (ParkedReason.BREAKER, -job_type.pk): detail_url("breaker", breaker.pk),
        (ParkedReason.QUARANTINE, -job_type.pk): detail_url("jobtype", job_type.pk),
        (ParkedReason.QUARANTINE, -error.fingerprint): detail_url("errorgroup", error.fingerprint),
    }
    for (reason, key), address in addresses.items():
        job = factories.JobFactory(job_type=job_type, state=JobState.PARKED, parked_reason=reason, parked_on=key)
        page = read(operator, detail_url("job", job.pk))
        assert [each in page for each in addresses.values()] == [each == address for each in addresses.values()]


def test_queue_pages_show_an_open_breaker(operator: Client):
    held = factories.QueueFactory(name="held")
    Breaker.objects.all().delete()
    breaker = factories.BreakerFactory(name="queue:held", queue=held, job_type_ids=[], state=1)
    page = read(operator, list_url("queue"))
    assert "pgb-held-by-breaker" in page
    page = read(operator, detail_url("queue", held.pk))
    assert detail_url("breaker", breaker.pk) in page
    assert "queue:held: open" in page


def test_open_button_is_hidden_only_after_a_manual_open(operator: Client, breaker):
    Breaker.objects.update(state=BreakerState.OPEN, probes_at=timezone.now())
    assert f"/{breaker.pk}/open/" in read(operator, detail_url("breaker", breaker.pk))

    open_breaker(breaker.name, actor="ada", reason="maintenance")
    assert f"/{breaker.pk}/open/" not in read(operator, detail_url("breaker", breaker.pk))
