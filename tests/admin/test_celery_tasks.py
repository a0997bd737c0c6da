"""A Celery task is shown as a call, with its retries and its next steps."""

import json
import pickle
import subprocess
import sys
from datetime import UTC, datetime
from decimal import Decimal
from html import unescape
from io import StringIO
from uuid import UUID

import pytest
from celery import chain, chord, group
from django.core.management import call_command
from django.db import connection
from django.test.utils import CaptureQueriesContext

import django_pgbroker as broker
from django_pgbroker.domain.attempt_results import WORKER_LOST
from django_pgbroker.domain.internal_headers import CELERY_HEADER
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.testing import run_jobs
from tests import factories
from tests.admin.pages import detail_url, list_url
from tests.celery_broker.conftest import app
from tests.celery_broker.helpers import declare, job_of

__all__ = ["app"]

SECRET = "hunter2"


@pytest.fixture
def send(app):
    return declare(app, name="shop.send_receipt")(lambda *args, **kwargs: None)


class Pages:
    """The list and the page of one job."""

    def __init__(self, client, job_id, model="job"):
        listed, page = client.get(list_url(model)), client.get(detail_url(model, job_id), follow=True)
        self.markup = listed.content.decode() + page.content.decode()
        changelist = listed.context["cl"]
        [row] = [each for each in changelist.result_list if each.pk == job_id]
        self.preview = unescape(changelist.model_admin.summary(row).rpartition('">')[2].removesuffix("</code></div>"))
        self.attempts = changelist.model_admin.attempts(row)
        self.sections = {each.title: each for each in page.context["sections"]}
        self.facts = {label: unescape(value) for each in self.sections.values() for label, value in each.facts}

    @property
    def call(self):
        return self.sections["Task"].text

    def code(self, label):
        return self.facts[label].removeprefix("<code>").removesuffix("</code>")


@pytest.mark.parametrize(
    ("args", "kwargs", "expected"),
    [
        ((7,), {"language": "de"}, '7, language="de"'),
        ((), {}, ""),
        ([None, True, 1.5], {"to": {"a": ["it's"]}}, """None, True, 1.5, to={"a": ["it's"]}"""),
        (("<b>ü</b>", "a: (b"), {"x": 1}, '"<b>ü</b>", "a: (b", x=1'),
        ((Decimal("9.90"),), {}, None),
        ((UUID(int=1), datetime(2030, 1, 2, tzinfo=UTC), b"bytes", (1,)), {"text": "two\nlines C:\\new"}, None),
    ],
)
def test_a_task_is_shown_as_its_call(operator, send, args, kwargs, expected):
    result = send.apply_async(args, kwargs)
    pages = Pages(operator, job_of(result).id)

    if expected is not None:
        assert pages.preview == pages.call == f"send_receipt({expected})"
    assert pages.facts["Task ID"] == result.id
    assert "<b>ü" not in pages.markup
    assert "/1000" not in pages.markup
    assert "<details><summary>Raw message" in pages.markup
    assert json.loads(pages.sections["Raw message"].text) == Job.objects.get().payload.arguments


@pytest.mark.parametrize(
    "value", [["word " * 400, "last"], ["x" * 2_000, "last"], [*range(500), "last"], [[[[{"a": "last"}]]]]]
)
def test_the_page_shows_what_celery_cut_from_its_repr(operator, send, value):
    pages = Pages(operator, job_of(send.delay(*value, also=value)).id)

    assert pages.call.count('"last"') == 2
    assert len(pages.preview) < 400


@pytest.mark.parametrize(
    ("reprs", "expected"),
    [
        ({"argsrepr": "(7, '***')", "kwargsrepr": "{'key': '***'}"}, '7, "***", key="***"'),
        ({"argsrepr": "<it's Bob's>", "kwargsrepr": "hidden"}, "<it's Bob's>, hidden"),
        ({"argsrepr": "(7, ...)", "kwargsrepr": "{'key': 'hun...'}"}, '7, ..., key="hun..."'),
        ({"argsrepr": "()", "kwargsrepr": "{}"}, ""),
        ({"argsrepr": "", "kwargsrepr": {"key": "***"}}, 'key="***"'),
    ],
)
def test_reprs_hide_arguments(operator, send, reprs, expected):
    pages = Pages(operator, job_of(send.apply_async((7, SECRET), {"key": SECRET}, **reprs)).id)

    assert pages.preview == pages.call == f"send_receipt({expected})"
    assert SECRET not in pages.markup


@pytest.mark.parametrize("length", [940, 2_000])
def test_a_long_repr_hides_arguments(operator, send, length):
    shown = {"text": "x" * length, "key": "..."}
    result = send.apply_async((7,), shown | {"key": SECRET, "more": "y" * 200}, kwargsrepr=repr(shown))

    assert SECRET not in Pages(operator, job_of(result).id).markup


def test_a_string_can_end_in_a_backslash(operator, send):
    pages = Pages(operator, job_of(send.delay("a\\", "b", path="C:\\", to="c")).id)

    assert pages.preview == r"send_receipt('a\', 'b', **{'path': 'C:\', 'to': 'c'})"
    assert pages.call == r'send_receipt("a\\", "b", path="C:\\", to="c")'


def test_a_retry_with_its_own_job_takes_its_own_reprs(operator, app):
    hidden = {"kwargsrepr": "{'key': '***'}"}
    task = declare(app, name="shop.pay", bind=True)(lambda self, key: self.retry(priority=3, **hidden))
    task.apply_async((), {"key": SECRET}, **hidden)
    run_jobs(raise_errors=False)

    assert SECRET not in Pages(operator, Job.objects.get().pk).markup


def test_the_next_steps_are_shown_without_what_their_reprs_hide(operator, send):
    hidden = send.s(SECRET, to="ops").set(argsrepr="('***',)")
    chain(send.s(1), hidden, send.si(3), group(send.s(4), hidden.clone())).delay()
    pages = Pages(operator, Job.objects.get().pk)

    assert pages.code("Next step") == 'shop.send_receipt("[redacted]", to="ops")'
    assert pages.code("Later steps").startswith("shop.send_receipt(3) | group(shop.send_receipt(4), ")
    assert SECRET not in pages.markup


def test_a_chord_body_and_callbacks_are_shown(operator, send):
    chord([send.s(1)], send.s(total=True)).delay()
    assert Pages(operator, Job.objects.get().pk).code("Chord body") == "shop.send_receipt(total=True)"

    pages = Pages(operator, job_of(send.apply_async(link=send.s(2), link_error=send.s(3))).id)
    assert (pages.code("On success"), pages.code("On failure")) == ("shop.send_receipt(2)", "shop.send_receipt(3)")


@pytest.mark.parametrize("model", ["archivedjob", "deadletter"])
def test_retries_are_counted_as_celery_counts_them(operator, app, model):
    seen = []

    @app.task(name="shop.charge", bind=True, max_retries=3)
    def charge(self, key):
        seen.append(self.request.retries)
        if self.request.retries < 3 or model == "deadletter":
            raise self.retry(countdown=60, exc=ConnectionError())

    job_id = job_of(charge.apply_async((SECRET,), argsrepr="(***)", retries=1)).id
    while Job.objects.exists():
        pages = Pages(operator, job_id)
        broker.run_jobs_now([job_id], actor="test")
        run_jobs(raise_errors=False)
        assert pages.facts["Retries"] == pages.attempts.split()[0] == str(seen[-1])
        assert SECRET not in pages.markup

    pages = Pages(operator, job_id, model)
    assert seen == [1, 2, 3]
    assert (pages.facts["Retries"], pages.attempts, pages.preview) == ("3", "3 retries", "charge(***)")
    assert SECRET not in pages.markup


def test_a_retry_with_other_arguments_is_shown(operator, app):
    task = declare(app, name="shop.poll", bind=True)(lambda self, page: self.retry((page + 1,), countdown=60))
    job_id = job_of(task.delay(1)).id
    run_jobs(raise_errors=False)

    pages = Pages(operator, job_id)
    assert (pages.call, pages.code("Retried as")) == ("poll(1)", "poll(2)")


@pytest.mark.parametrize(
    ("fields", "retries"),
    [
        ({"attempt": 3}, 2),
        ({"attempt": 3, "deaths": 1}, 1),
        ({"attempt": 3, "error_class": WORKER_LOST}, 2),  # As recorded from another broker.
        ({"attempt": 3, "deaths": 1, "error_class": WORKER_LOST}, 2),
    ],
)
def test_a_crash_is_no_retry(operator, fields, retries):
    error = factories.ErrorGroupFactory()
    dead = factories.ArchivedJobFactory(dead=True, headers={CELERY_HEADER: 1}, fingerprint=error.pk, **fields)

    attempts = Pages(operator, dead.pk, "deadletter").attempts
    assert attempts.split()[0] == str(retries)
    assert attempts in operator.get(detail_url("errorgroup", error.pk)).content.decode()


@pytest.mark.parametrize("options", [{"serializer": "pickle"}, {"serializer": "yaml"}, {"compression": "zlib"}])
def test_other_bodies_are_not_decoded(operator, app, send, monkeypatch, options):
    if options.get("serializer") == "yaml":
        pytest.importorskip("yaml")
    app.conf.accept_content = ["json", "pickle", "yaml"]
    result = send.apply_async((7,), {"language": "de"}, **options)
    monkeypatch.setattr(pickle, "loads", pytest.fail)

    pages = Pages(operator, job_of(result).id)
    assert pages.preview == pages.call == 'send_receipt(7, language="de")'
    assert "body" not in json.loads(pages.sections["Raw message"].text)


def envelope(**headers):
    return json.dumps({"headers": {"task": "shop.send_receipt", **headers}})


@pytest.mark.parametrize(
    "arguments",
    [
        {},
        [SECRET],
        {"envelope": "{", "body": SECRET},
        {"envelope": "[" * 100_000, "body": 5},
        {"envelope": '{"headers": []}', "body": json.dumps([[SECRET], {}, {}])},
        {"envelope": envelope(retries="x", argsrepr=5, kwargsrepr="{'" * 5_000 + "}", shadow="\ud800\0")},
        {"envelope": envelope(), "body": "[" * 100_000},
        {"envelope": envelope(), "body": json.dumps([[SECRET * 100_000], {}, {}])},
        {
            "envelope": envelope(),
            "body": json.dumps([[], {}, {"chain": [1, {"args": 2, "subtask_type": []}], "chord": 3}]),
        },
        {"envelope": envelope(argsrepr=None), "body": '[[{"__type__": [], "__value__": 1}, "\\ud800"], null, 1]'},
        {"envelope": envelope(argsrepr=f"({SECRET},)"), "pgbroker.encrypted": {"body": "token"}},
        {"task_id": "a", "body": json.dumps([[SECRET], {}, {}]), "pgbroker.file": "payloads/1.json"},
    ],
    ids=range(12),
)
def test_an_unreadable_message_breaks_no_page(operator, arguments):
    dead = factories.ArchivedJobFactory(dead=True, headers={CELERY_HEADER: 2}, arguments=arguments)

    pages = Pages(operator, dead.pk, "deadletter")
    assert pages.call.endswith(")")
    assert SECRET not in pages.markup


def test_another_job_with_the_same_arguments_is_not_a_task(operator):
    job = factories.JobFactory(payload__arguments={"task_id": "a", "body": "[]", "envelope": envelope()})

    pages = Pages(operator, job.pk)
    assert "task_id=" in pages.preview
    assert "Task" not in pages.sections


def test_a_list_needs_no_query_for_a_task(operator, send):
    def count_queries():
        with CaptureQueriesContext(connection) as queries:
            operator.get(list_url("job"))
            operator.get(list_url("archivedjob"))
        return len(queries)

    send.delay(1)
    run_jobs()
    send.delay(2)
    count_queries()
    expected = count_queries()
    group(send.s(number) for number in range(5)).delay()
    run_jobs()
    group(send.s(number) for number in range(5)).delay()

    assert ArchivedJob.objects.count() == 7
    assert count_queries() == expected


def test_the_command_still_prints_the_stored_message(send):
    output = StringIO()
    call_command("pgbroker_jobs", "show", str(job_of(send.delay(7)).id), stdout=output)

    assert '"envelope"' in output.getvalue()
    assert "0/1000" in output.getvalue()


@pytest.mark.slow
def test_a_message_is_read_without_celery():
    code = "import sys; sys.modules.update(celery=None, kombu=None); import django; django.setup()"
    code += "; import django_pgbroker.admin.celery_tasks"
    subprocess.run([sys.executable, "-c", code], check=True)
