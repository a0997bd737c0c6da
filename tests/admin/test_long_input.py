"""No admin page repeats an overlong search, filter, ID or field."""

import pytest

from django_pgbroker.domain.job_search import MAX_SEARCH_LENGTH
from django_pgbroker.models import AuditEntry, Job, JobPayload
from tests import factories
from tests.admin.action_urls import ACTION_URLS, VALUES
from tests.admin.pages import list_url, url_of

pytestmark = pytest.mark.django_db

HUGE = "x" * 1_000_000
MODELS = sorted({each.model for each in ACTION_URLS} | {"auditentry", "execution", "schedulerun"})


def assert_refused(response, limit):
    page = response.content.decode()
    assert response.status_code == 200
    assert limit in page
    assert "x" * 100 not in page


@pytest.mark.parametrize("model", MODELS)
def test_a_long_search_filter_or_id_is_refused(operator, model):
    for rest in (f"?q={HUGE}", f"?q={HUGE[:1_001]}", f"?queue={HUGE}", f"?{HUGE}=1", f"{HUGE}/change/"):
        assert_refused(operator.get(list_url(model) + rest, follow=True), "1,000")


def test_the_longest_search_leads_to_a_page_and_back(operator):
    search = operator.get(list_url("job"), {"q": "🦊" * MAX_SEARCH_LENGTH})
    page = operator.get(url_of("job", factories.JobFactory()), {"_changelist_filters": search.request["QUERY_STRING"]})
    assert (search.status_code, page.status_code) == (200, 200)


@pytest.mark.parametrize("url", ACTION_URLS, ids=str)
def test_a_long_field_changes_nothing(operator, url):
    data = VALUES.get(url.action.name, {}) | {"confirmed": "1", "reason": HUGE}
    assert_refused(operator.post(url.of(url.make_row()), data, follow=True), "10,000")
    assert not AuditEntry.objects.exists()


@pytest.mark.usefixtures("receipts")
@pytest.mark.parametrize("action", ["job.edit", "job.clone"])
def test_a_form_takes_large_arguments(operator, action):
    [url] = [each for each in ACTION_URLS if (each.model, each.action.name) == ("job", action)]
    job = url.make_row()
    operator.post(url.of(job), {"argument.order_id": "8", "argument.note": HUGE, "confirmed": "1", "reason": "test"})
    assert JobPayload.objects.get(job_id=Job.objects.latest("id").id).arguments["note"] == HUGE
