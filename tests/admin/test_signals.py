"""The admin pages of signals, and the form that sends a signal."""

import pytest
from django.test import Client

from django_pgbroker.domain.states import JobState
from django_pgbroker.models import AuditEntry, Job, Signal, Tenant
from tests import factories
from tests.admin.pages import detail_url, list_url, notices_in
from tests.management.commands import make_user

pytestmark = pytest.mark.django_db

SENT = {"confirmed": "1", "name": "approved", "payload": '{"by": "finance"}', "tenant": "default", "reason": "by phone"}


@pytest.fixture
def tenant():
    return factories.TenantFactory()


def send(browser: Client, **changes: str) -> str:
    return browser.post(f"{list_url('signal')}send/", SENT | changes, follow=True).content.decode()


def test_sending_a_signal_unblocks_waiting_jobs(operator: Client, tenant):
    job = factories.JobFactory(state=JobState.BLOCKED, unmet=1)
    factories.JobDependencyFactory(job_id=job.pk, signal="approved", tenant=tenant)

    assert len(notices_in(send(operator), "success")) == 1

    assert Job.objects.get(pk=job.pk).state == JobState.PENDING
    signal = Signal.objects.get()
    page = operator.get(detail_url("signal", signal.pk)).content.decode()
    assert "&quot;by&quot;: &quot;finance&quot;" in page
    assert "by phone" in page
    assert (signal.sent_by, AuditEntry.objects.get().action) == ("root", "signal.send")


def test_signal_cannot_be_sent_twice(operator: Client, tenant):
    send(operator)

    refused = send(operator, payload="")
    assert f"{Signal.objects.get().sent_at:%Y-%m-%d %H:%M:%S} UTC" in refused
    assert not notices_in(refused, "success")
    assert Signal.objects.get().payload == {"by": "finance"}


def test_invalid_input_is_a_field_error(operator: Client, tenant):
    tenants = Tenant.objects.count()
    for field, value in (("payload", "{"), ("tenant", "acme"), ("name", "")):
        page = operator.post(f"{list_url('signal')}send/", SENT | {field: value})
        assert list(page.context["form"].errors) == [field]
    assert not Signal.objects.exists()
    assert Tenant.objects.count() == tenants


def test_awaited_signal_has_a_button_that_prefills_the_form(operator: Client, tenant):
    job = factories.JobFactory(state=JobState.BLOCKED, unmet=1)
    factories.JobDependencyFactory(job_id=job.pk, signal="paid & <packed>", tenant=tenant)
    address = f"{list_url('signal')}send/?name=paid+%26+%3Cpacked%3E&amp;tenant=default"

    for page in (list_url("signal"), detail_url("job", job.pk)):
        text = operator.get(page).content.decode()
        assert "paid &amp; &lt;packed&gt;" in text
        assert f'action="{address}"' in text
    asked = operator.post(address.replace("&amp;", "&")).content.decode()
    assert 'value="paid &amp; &lt;packed&gt;"' in asked
    assert not Signal.objects.exists()


def test_send_button_is_hidden_without_permission(client: Client, tenant):
    job = factories.JobFactory(state=JobState.BLOCKED, unmet=1)
    factories.JobDependencyFactory(job_id=job.pk, signal="paid", tenant=tenant)
    user = make_user("ada", "view_job", "view_signal")
    user.is_staff = True
    user.save()
    client.force_login(user)

    for page in (list_url("signal"), detail_url("job", job.pk)):
        text = client.get(page).content.decode()
        assert "paid" in text
        assert "send/?name" not in text
