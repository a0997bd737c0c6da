"""An admin page reads and sends a limited number of bytes, and a form keeps the values that it leaves out."""

import json
from decimal import Decimal

import pytest

from django_pgbroker.domain.schedules.spec import read_schedule
from django_pgbroker.models import ArchivedJob, JobPayload, index_scan
from django_pgbroker.testing import run_jobs
from tests import factories
from tests.admin.pages import MODELS, list_url, url_of
from tests.domain.test_bounded_values import bounded
from tests.large_values.values import BATCH, MAKERS, SIZE, make_repeated

pytestmark = [pytest.mark.django_db, pytest.mark.usefixtures("small_batches", "receipts")]

MAX_PAGE_BYTES = 150_000
LARGE = make_repeated(900_000)


def make_job(**arguments):
    job = factories.JobFactory()
    JobPayload.objects.filter(pk=job.pk).update(arguments={"order_id": 7, **arguments})
    return job


def action_url(job, action):
    return url_of("job", job).replace("/change/", f"/{action}/")


@pytest.mark.parametrize("make", MAKERS)
def test_pages_about_many_rows_read_none_of_their_values(operator, received, make):
    value = {"note": make(SIZE)}
    group, small = factories.RunGroupFactory(), factories.JobFactory()
    for _ in range(3):
        make_job(**value)
        factories.ArchivedJobFactory(arguments=value, result=value, run_group=group)
        factories.ArchivedJobFactory(dead=True, arguments=value, run_group=group)
        factories.SignalFactory(payload=value)
        factories.AuditEntryFactory(target={"jobs": [small.pk], "run_group": group.pk}, before=value, after=value)
    urls = [*map(list_url, MODELS), url_of("job", small), url_of("rungroup", group)]

    for url in [*urls, f"{list_url('auditentry')}?q={small.pk}", f"{list_url('job')}?q=order_id=7"]:
        received.clear()
        page = operator.get(url)

        assert page.status_code == 200, url
        assert sum(received) < SIZE, url
        assert len(page.content) < MAX_PAGE_BYTES, url


def test_a_jobs_page_reads_one_batch_of_steps(operator, received):
    job = make_job()
    factories.JobStepFactory(job_id=job.pk, name="count", result="19.90", result_types={"pgbroker.types": "decimal"})
    for number in range(20):
        factories.JobStepFactory(job_id=job.pk, name=f"page {number}", result=make_repeated(SIZE))
    received.clear()

    page = operator.get(url_of("job", job)).content.decode()

    assert SIZE < sum(received) < BATCH + SIZE
    assert page.count("(too large to show)") == 18
    assert f"pgbroker_jobs show {job.pk}" in page
    assert "19.90" in page
    assert "pgbroker.types" not in page


def test_a_search_counts_the_bytes_before_compression(operator, monkeypatch):
    monkeypatch.setattr(index_scan, "_BYTES_PER_ROW", 10)
    for _ in range(20):
        factories.ArchivedJobFactory(arguments={"note": LARGE, "order_id": 7})

    found = operator.get(list_url("archivedjob"), {"q": "order_id=7"}).context["cl"]

    assert 0 < len(found.result_list) < ArchivedJob.objects.count()
    assert found.older_query


@pytest.mark.parametrize("action", ["edit", "clone"])
@pytest.mark.parametrize(
    ("entered", "saved"), [("", LARGE), ("gift", "gift"), ("a" * 70_000,) * 2], ids=["blank", "replaced", "long"]
)
def test_a_form_leaves_out_a_large_argument(operator, action, entered, saved):
    job = make_job(note=LARGE)

    page = operator.post(action_url(job, action))
    values = {"argument.order_id": "8", "argument.note": entered, "confirmed": "1", "_submission": "once"}
    response = operator.post(action_url(job, action), values | dict(page.context.get("hidden", ())))

    assert len(page.content) < MAX_PAGE_BYTES
    assert page.context["form"]["argument.order_id"].value() == "7"
    assert response.status_code == 302
    assert JobPayload.objects.latest("pk").arguments == {"order_id": 8, "note": saved}


def test_an_omitted_argument_keeps_its_credentials(operator, declare):
    job = declare("tests.sign_up")(lambda order_id, account: None).enqueue(7, {"password": "hunter2", "logo": LARGE})
    url = f"{list_url('job')}{job.id}/edit/"

    page = operator.post(url)
    operator.post(url, {"argument.order_id": "8", "confirmed": "1"})

    assert b"hunter2" not in page.content
    assert JobPayload.objects.get().arguments["account"] == {"password": "hunter2", "logo": LARGE}
    assert JobPayload.objects.get().arguments["order_id"] == 8


def test_a_replaced_large_argument_keeps_a_redacted_credential(operator, declare):
    job = declare("tests.sign_up")(lambda account: None).enqueue({"password": "hunter2", "logo": LARGE})
    entered = json.dumps({"password": "[redacted]", "logo": ""})

    operator.post(f"{list_url('job')}{job.id}/edit/", {"argument.account": entered, "confirmed": "1"})

    assert JobPayload.objects.get().arguments == {"account": {"password": "hunter2", "logo": ""}}


@pytest.mark.parametrize("name", ["rows", "other"])
def test_an_omitted_argument_keeps_its_types_and_order(operator, declare, name):
    value, seen = [{"price": Decimal("1.10"), "id": (1, 2.0)}, {2: LARGE, 1: b"x"}], []
    take = declare("tests.take")(lambda number, rows=None, **rest: seen.extend([number, rows or rest["other"]]))
    job = take.enqueue(7, **{name: value})

    operator.post(f"{list_url('job')}{job.id}/edit/", {"argument.number": "8", "confirmed": "1"})
    run_jobs()

    assert repr(seen) == repr([8, value])


def test_an_edit_does_not_repeat_the_work_for_an_omitted_argument(operator, declare):
    rows = [{"name": f"user {number}" * 5, "id": number} for number in range(5_000)]
    take = declare("tests.take")(lambda number, rows: None)
    small, large = (f"{list_url('job')}{take.enqueue(7, each).id}/edit/" for each in ([], rows))
    entered = {"argument.number": "8", "confirmed": "1"}
    operator.post(small)  # Imports don't count.
    operator.post(small, entered | {"argument.rows": "[]"})

    with bounded(calls=10 * len(rows), memory=50_000_000):
        operator.post(large)
    with bounded(calls=10 * len(rows), memory=50_000_000):
        operator.post(large, entered)

    assert repr(JobPayload.objects.latest("pk").arguments["rows"]) == repr(rows)
    assert JobPayload.objects.latest("pk").arguments["number"] == 8


def test_a_schedules_form_leaves_out_large_arguments(operator):
    given = {"job": "shop.send_receipt", "arguments": {"order_id": 7, "note": LARGE}, "every": 60, "tz": "UTC"}
    schedule = factories.ScheduleFactory(definition=read_schedule(given).as_json(), owner=None)
    url = url_of("schedule", schedule).replace("/change/", "/edit/")

    page = operator.post(url)
    values = {each.name: each.value() for each in page.context["form"] if each.value() is not None}
    response = operator.post(url, values | {"every": "2", "argument.order_id": "8", "confirmed": "1"})

    assert len(page.content) < MAX_PAGE_BYTES
    assert response.status_code == 302, response.context["form"].errors
    schedule.refresh_from_db()
    assert (schedule.definition["every"], schedule.definition["arguments"]["note"]) == (120, LARGE)


def test_a_revealed_value_is_truncated(operator):
    job = make_job(password=LARGE)

    page = operator.post(action_url(job, "reveal"), {"reason": "support", "confirmed": "1"}).content.decode()

    assert len(page) < len(LARGE) / 2
    assert f"pgbroker_jobs reveal {job.pk}" in page
