"""A value that ``argsrepr`` or ``kwargsrepr`` hides counts as a credential. Celery's default reprs hide nothing."""

import json
from collections import OrderedDict
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from celery import chain, chord, group
from celery.utils.saferepr import saferepr
from django.utils.translation import gettext_lazy

import django_pgbroker as broker
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.domain.celery_arguments import REPRS_OK, Call
from django_pgbroker.domain.celery_reprs import find_masked
from django_pgbroker.domain.errors import ActionRefused, PgbrokerError
from django_pgbroker.models import ArchivedJob, Job, JobPayload
from django_pgbroker.operations.actions.reveal import reveal_job
from django_pgbroker.runtime.hidden_arguments import find_hidden
from django_pgbroker.testing import run_jobs
from tests.admin.pages import detail_url, list_url
from tests.celery_broker.conftest import app
from tests.celery_broker.helpers import declare, job_of
from tests.maintenance.connections import rows
from tests.management.commands import jobs
from tests.sensitive_arguments.keys import MARKER
from tests.sensitive_arguments.test_hidden_arguments import default_settings, search

__all__ = ["app", "default_settings", "rows"]

pytestmark = pytest.mark.usefixtures("broker_database")

MASKED = {"argsrepr": "('alice', '<card>')"}


@dataclass
class Card:
    number: str
    note: str = field(default="", repr=False)


@pytest.fixture
def charge(app):
    app.conf.accept_content = ["json", "pickle"]

    @app.task(name="shop.charge", shared=False)
    def charge(user, card, *more):
        raise ValueError(f"{user} can't pay with {card}")

    return charge


def show(pk):
    return jobs("show", str(pk), "--json").json["arguments"]


def error():
    run_jobs(raise_errors=False)
    return ArchivedJob.objects.latest("pk").error_message


@pytest.mark.parametrize(
    "value",
    [
        42,
        "word " * 400,
        "x" * 2_000,
        "Bearer " + "x" * 2_000,
        "it's \\ " * 400,
        list(range(500)),
        [[[[1]]]] * 200,
        {1: "a", 2: "b" * 2_000},
        OrderedDict(a=(1,), b={"c": {"d": "deep"}}),
        [UUID(int=1), Decimal("1.50"), datetime(2030, 1, 2, tzinfo=ZoneInfo("America/Argentina/Salta"))] * 20,
        [gettext_lazy("it's"), b"\xff" * 900],
    ],
    ids=range(11),
)
def test_a_default_repr_hides_nothing(charge, value):
    pk = job_of(charge.delay(value, MARKER)).id

    assert search(MARKER) == {pk}
    assert show(pk) == JobPayload.objects.get().arguments
    with pytest.raises(ActionRefused):
        reveal_job(pk, actor="ops", reason="ticket")
    assert "[redacted]" not in error()


@pytest.mark.parametrize(
    ("args", "text", "hidden"),
    [
        (["alice", 4111], "user alice, card ****", [4111]),
        (["alice", 4111], "card 4111 of alice", []),
        (["alice", 4111], "malice", ["alice", 4111]),
        (["4111 1234"], "('**** 1234',)", ["4111 1234"]),
        ([True, None, "", []], "()", []),
        ([{"user": "alice", "card": "4111"}], "({'user': 'alice', 'card': '***'},)", ["4111"]),
        ([{"card": "4111"}], "({...},)", [{"card": "4111"}]),
        ([{"a@example.com": 7}], "({'***': 7},)", [{"a@example.com": 7}]),
        ([[[["4111"]]]], "([[['***']]],)", [[[["4111"]]]]),
        (["x" * 2_000], "('...',)", ["x" * 2_000]),
        (["x" * 2_000], "('xxxx...',)", ["x" * 2_000]),
        (["4111", "a " * 999], saferepr(("***", "a " * 999), 1024), ["4111", "a " * 999]),
        ([UUID(int=1), "4111", *[7] * 999], saferepr((UUID(int=1), "***", *[7] * 999), 1024), ["4111"]),
        ([Card("4111")], "(Card(number='4111'),)", []),
        ([Card("4111")], "(Card(number='***'),)", [Card("4111")]),
        ([{"__type__": "user", "__value__": 7}], "(<User: alice>,)", []),
        (["4111"], None, []),
    ],
    ids=range(17),
)
def test_a_repr_hides_the_values_that_it_does_not_show(args, text, hidden):
    assert [value for _, value in find_masked(Call("shop.any", args, {}, 0, text))] == hidden


@pytest.mark.parametrize("options", [{}, {"serializer": "pickle"}, {"compression": "gzip"}])
def test_a_value_that_the_repr_shows_stays_public(charge, options):
    pk = job_of(charge.apply_async(("alice", MARKER), **MASKED, **options)).id

    assert (search("alice"), search(MARKER)) == ({pk}, set())
    assert error() == "alice can't pay with [redacted]"


def test_a_pickled_object_is_hidden_by_a_repr(charge):
    charge.apply_async(("alice", Card(MARKER)), serializer="pickle", argsrepr="('alice', Card(number='***'))")
    assert MARKER not in error()
    charge.apply_async(("alice", Card(MARKER)), serializer="pickle")
    assert MARKER in error()


def test_a_value_is_revealed_under_its_name(charge):
    pk = job_of(charge.apply_async(("alice", MARKER, "more"), **MASKED)).id

    assert reveal_job(pk, actor="ops", reason="ticket") == {"card": MARKER, "*args[2]": "more"}


@pytest.mark.parametrize(
    "send",
    [
        lambda first, step: first.apply_async(link=step),
        lambda first, step: first.apply_async(link_error=step),
        lambda first, step: chain(first.s(), first.s(), step).delay(),
        lambda first, step: chain(first.s(), group(step, first.s())).delay(),
        lambda first, step: first.apply_async(link=group(step.type.si(*step.args), first.s()).set(**MASKED)),
        lambda first, step: group(step.type.si(*step.args), step).apply_async(**MASKED),
        lambda first, step: chord([first.s(), first.s()], step).delay(),
        lambda first, step: first.delay(step),
        lambda first, step: first.apply_async([step], serializer="pickle"),
    ],
)
def test_a_later_step_hides_its_arguments(app, charge, admin_client, send):
    send(declare(app, name="shop.first")(lambda *args: None), charge.si("alice", MARKER).set(**MASKED))
    ids = list(Job.objects.values_list("pk", flat=True))

    pages = [admin_client.get(each).text for each in (list_url("job"), *(detail_url("job", pk) for pk in ids))]
    assert MARKER not in str([pages, list(map(show, ids))])
    assert search(MARKER) == set()


def test_a_later_step_without_a_repr_is_public(app, charge):
    chain(charge.s("alice", 1), charge.si("bob", MARKER)).delay()

    assert search(MARKER) == {Job.objects.get().pk}


@pytest.mark.parametrize("reprs", [MASKED, {}])
def test_a_retry_keeps_only_the_reprs_that_hide_something(app, reprs):
    @app.task(name="shop.retried", bind=True, shared=False)
    def retried(self, user, card):
        raise self.retry(args=[], kwargs={"user": user, "card": card}, priority=3, countdown=60)

    retried.apply_async(("alice", MARKER), **reprs)
    run_jobs(raise_errors=False)
    pk = Job.objects.get().pk

    assert (MARKER in str(show(pk)), pk in search(MARKER)) == (not reprs, not reprs)


def test_a_task_can_change_its_arguments(app):
    @app.task(name="shop.collect", shared=False)
    def collect(names):
        names.append("bob")
        raise ValueError(names)

    collect.delay(["alice"])

    assert error() == "['alice', 'bob']"


def test_a_message_without_reprs_hides_nothing():
    body = json.dumps([[MARKER], {"to": MARKER}, {}])
    stored = TaskMessage("celery", body, "application/json", "utf-8", {"task": "a", "id": "1"}, {}).to_arguments()

    assert list(find_hidden(stored)) == []


@pytest.mark.parametrize("reprs", [MASKED, {}])
def test_a_task_of_an_earlier_release_is_searched_by_its_reprs(charge, admin_client, rows, reprs):
    pk = job_of(charge.apply_async(("alice", MARKER), **reprs)).id
    stored = JobPayload.objects.get().arguments
    envelope = {name: value for name, value in json.loads(stored["envelope"]).items() if name != REPRS_OK}
    rows.run(
        "update pgbroker.job_payload set arguments = %s::jsonb", json.dumps(stored | {"envelope": json.dumps(envelope)})
    )

    assert (search("alice"), search(MARKER)) == ({pk}, set() if reprs else {pk})
    assert (MARKER in admin_client.get(detail_url("job", pk)).text) == (not reprs)


def test_an_edit_keeps_a_hidden_body_only_with_its_envelope(charge):
    pk = job_of(charge.apply_async(("alice", MARKER), **MASKED)).id
    shown = show(pk)

    with pytest.raises(PgbrokerError) as caught:
        broker.edit_job(pk, shown | {"envelope": shown["envelope"].replace("argsrepr", "other")}, actor="ops")
    assert caught.value.path == "arguments.envelope"
    broker.clone_job(pk, arguments=shown, actor="ops")
    assert [MARKER in each.arguments["body"] for each in JobPayload.objects.all()] == [True, True]
