"""Detail pages truncate long values and offer the rest to the users who may see them."""

import json
import re

import pytest

from django_pgbroker.domain.schedules.spec import read_schedule
from tests import factories
from tests.admin.pages import list_url, url_of

pytestmark = pytest.mark.django_db

LONG = {"text": "<b>ü" * 100_000 + "the end"}


def make_long_rows():
    job = factories.JobFactory()
    type(job.payload).objects.filter(pk=job.pk).update(arguments=LONG, headers=LONG)
    for name in ("fetch", ""):
        factories.JobStepFactory(job_id=job.pk, name=name, result=LONG)
    target, when = {"job": "shop.send_receipt", "arguments": LONG}, {"every": 60, "tz": "UTC"}
    definitions = [read_schedule(each | when).as_json() for each in (target, {"run_group": {"jobs": {"a": target}}})]
    return [
        ("job", job, 4),
        ("archivedjob", factories.ArchivedJobFactory(arguments=LONG, result=LONG), 2),
        ("deadletter", factories.ArchivedJobFactory(dead=True, arguments=LONG), 1),
        ("signal", factories.SignalFactory(payload=LONG), 1),
        ("auditentry", factories.AuditEntryFactory(before=LONG, after=LONG), 2),
        *(("schedule", factories.ScheduleFactory(definition=each), 1) for each in definitions),
    ]


def find_downloads(response):
    return re.findall(r'href="(\?download=[^"]+)"', response.content.decode())


def test_pages_stay_small_and_each_long_value_can_be_downloaded_in_full(operator):
    for model, row, count in make_long_rows():
        page = operator.get(url_of(model, row))

        assert len(page.content) < 150_000, model
        assert len(operator.get(list_url(model)).content) < 50_000, model
        assert b"<b>" not in page.content
        assert len(set(find_downloads(page))) == count, model
        for query in find_downloads(page):
            download = operator.get(url_of(model, row) + query)
            assert download["Content-Type"].startswith("text/plain")
            assert download["Content-Disposition"].startswith("attachment")
            text = download.content.decode()
            assert json.loads(text[text.index("{") :]) == LONG


def test_short_values_have_no_download(operator):
    url = url_of("archivedjob", factories.ArchivedJobFactory(result={"a": 1}))

    assert find_downloads(operator.get(url)) == []
    assert operator.get(url, {"download": "result"}).status_code == 404


def test_a_download_needs_the_permissions_of_its_page_and_its_section(operator, staff_with):
    dead = factories.ArchivedJobFactory(dead=True)
    factories.ExecutionFactory(failed=True, job_id=dead.pk, traceback=LONG["text"])
    url = url_of("archivedjob", dead)
    [query] = find_downloads(operator.get(url))

    assert staff_with("view_archivedjob", "view_execution").get(url + query).status_code == 200
    assert staff_with("view_archivedjob").get(url + query).status_code == 404
    assert staff_with("view_execution").get(url + query).status_code == 403


def test_forms_report_deeply_nested_json_at_its_field(operator, receipts):
    nested = "[" * 200_000 + "]" * 200_000
    forms = [
        (f"{list_url('signal')}send/", {"name": "paid"}, "payload"),
        (f"{list_url('job')}enqueue/", {"job_type": "shop.send_receipt"}, "argument.order_id"),
    ]

    for url, values, field in forms:
        response = operator.post(url, {**values, field: nested, "confirmed": "1"})
        [message] = response.context["form"].errors[field]
        assert len(message) < 200
