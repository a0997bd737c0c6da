"""The pages and views work in a web process that can't import one of Celery's task modules."""

import re
from importlib import import_module

import pytest
from django.template import RequestContext, Template

from django_pgbroker.models import AuditEntry
from django_pgbroker.registry import registry
from tests import factories
from tests.admin.action_urls import ACTION_URLS
from tests.admin.pages import MODELS, list_url, make_row, url_of
from tests.admin.test_action_permissions import confirmation_data


@pytest.fixture(autouse=True)
def broken(operator, settings):
    settings.PGBROKER = {"METRICS_TOKEN": "x" * 40}
    registry.load_later(lambda: import_module("<only_on_workers>"))
    yield
    registry.load_later(None)


@pytest.mark.parametrize("model", MODELS)
def test_pages_open(operator, model):
    for url in (url_of(model, make_row(model)), list_url(model), f"{list_url(model)}?q=a", "/admin/django_pgbroker/"):
        assert operator.get(url).status_code == 200


@pytest.mark.slow
@pytest.mark.parametrize(
    "address", [each for each in ACTION_URLS if each.is_for_row and each.action.name != "job.reveal"], ids=str
)
@pytest.mark.usefixtures("receipts")
def test_actions_work(operator, address):
    response = operator.post(address.of(address.make_row()), confirmation_data(address), follow=True)

    assert (response.status_code, AuditEntry.objects.exists()) == (200, True)


def test_the_error_is_shown_once_and_other_code_still_raises_it(operator):
    url = url_of("job", factories.JobFactory(job_type__name="billing.double"))
    operator.get(url, headers={"X-Pgbroker-Refresh": "1"})

    assert operator.get(url).content.decode().count("&lt;only_on_workers&gt;") == 1
    with pytest.raises(ModuleNotFoundError):
        registry.all()


def test_monitoring_and_progress_views_respond(client, rf):
    context = RequestContext(rf.get("/"), {"id": factories.ArchivedJobFactory(job_type__name="billing.double").pk})
    bar = Template("{% load pgbroker %}{% job_progress id %}").render(context)

    for url in ("/pgbroker/metrics", "/pgbroker/backlog", re.search('data-url="(.*?)"', bar)[1]):
        assert client.get(url, headers={"Authorization": f"Bearer {'x' * 40}"}).status_code == 200
