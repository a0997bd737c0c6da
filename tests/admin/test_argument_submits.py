"""The enqueue, clone and edit forms report what happened, whatever is submitted and whenever."""

from datetime import date, datetime, time, timedelta
from decimal import Decimal

import pytest

import django_pgbroker as broker
from django_pgbroker.admin import job_views
from django_pgbroker.models import JobPayload
from tests.admin.pages import list_url
from tests.admin.test_celery_forms import read_form, url_of
from tests.celery_broker.conftest import app
from tests.celery_broker.helpers import job_of
from tests.maintenance.connections import rows

__all__ = ["app", "rows"]


def handler(  # noqa: PLR0917
    count: int = 1, share: float = 1, text: str = "", total: Decimal | None = None, at: datetime | None = None,
    day: date | None = None, hour: time | None = None, wait: timedelta | None = None, data=None, **more,
): ...  # fmt: skip


@pytest.fixture
def pk(app):
    return broker.job("shop.pack")(handler).enqueue(count=2, data={"second": 1, "a": 2}).id


def change_during_submit(monkeypatch, function, change, *, is_before):
    original = getattr(job_views, function)

    def replacement(*args, **kwargs):
        if is_before:
            change()
        result = original(*args, **kwargs)
        if not is_before:
            change()
        return result

    monkeypatch.setattr(job_views, function, replacement)


@pytest.mark.parametrize(("action", "function"), [("edit", "edit_unchanged_job"), ("clone", "clone_job")])
@pytest.mark.parametrize("when", ["before", "during", "after"])
@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_job_can_end_at_any_time(operator, pk, rows, monkeypatch, action, function, when, is_deleted):  # noqa: PLR0917
    def end():
        broker.cancel_jobs([pk], actor="ops")
        if is_deleted:
            rows.run("delete from pgbroker.archived_job")

    values = read_form(operator, url_of(pk, action)) | {"confirmed": "1"}
    if when == "before":
        end()
    else:
        change_during_submit(monkeypatch, function, end, is_before=when == "during")
    page = operator.post(url_of(pk, action), values, follow=True)
    [notice] = map(str, page.context["messages"])

    is_done = when == "after" or (action, when, is_deleted) == ("clone", "during", False)
    assert ("Nothing was changed" not in notice) == is_done
    assert is_done or is_deleted or "cancelled" in notice
    assert page.redirect_chain[-1][0] == (list_url("job") if is_deleted else f"{list_url('archivedjob')}{pk}/change/")


def test_an_edit_does_not_overwrite_one_that_commits_during_the_submit(operator, pk, monkeypatch):
    values = read_form(operator, url_of(pk, "edit")) | {"confirmed": "1", "argument.count": "3"}
    change_during_submit(
        monkeypatch, "edit_unchanged_job", lambda: broker.edit_job(pk, {"count": 4}, actor="ops"), is_before=True
    )

    assert "Nothing was changed" in operator.post(url_of(pk, "edit"), values, follow=True).text
    assert JobPayload.objects.get().arguments == {"count": 4}


NUMBERS = ["1e308", "-1e308", "1e999", "nan", "inf", str(10**30), "9" * 5_000, "1e999999999999999999999"]
TIMES = ["9999-12-31T23:59", "0001-01-01T00:00", "9999-12-31T23:59:59-23:00", "0001-01-01T00:00:00+23:00", "0001-01-01"]
TEXTS = ["\0", r'"\u0000"', r'"\ud800"', r'{"\u0000": 1}', "[" * 5_000 + "]" * 5_000, '{"a":' * 300 + "1" + "}" * 300]
EXTREMES = {
    **dict.fromkeys(["argument.count", "argument.share", "argument.total", "argument.wait", "delay"], NUMBERS),
    **dict.fromkeys(["argument.at", "argument.day", "run_at"], TIMES),
    **dict.fromkeys(["argument.text", "reason", "queue", "tenant", "priority"], ("\0", str(10**30))),
    "argument.data": [*NUMBERS, *TEXTS],
    "argument.other-arguments": TEXTS,
}


@pytest.mark.parametrize(("kind", "action"), [("job", "enqueue"), ("task", "edit")])
def test_no_extreme_value_is_a_server_error(operator, app, kind, action):
    if kind == "job":
        pk = broker.job("shop.pack")(handler).enqueue().id
    else:
        pk = job_of(app.task(name="shop.pack", shared=False)(handler).delay()).id
    url = f"{list_url('job')}enqueue/" if action == "enqueue" else url_of(pk, action)
    values = read_form(operator, url, job_type="shop.pack") | {"confirmed": "1"}
    values.pop("stored", None)
    statuses = {
        operator.post(url, values | {name: text}).status_code
        for name in EXTREMES.keys() & values.keys()
        for text in EXTREMES[name]
    }

    assert statuses == {200, 302}
