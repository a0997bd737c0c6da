"""A value that ``argsrepr`` or ``kwargsrepr`` hides counts as a credential. Celery's default reprs hide nothing."""

import json
import pickle
from collections import OrderedDict
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from enum import Enum
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from celery import chain, chord, group, signals
from celery.app.amqp import AMQP
from celery.utils.saferepr import saferepr
from django.utils.translation import gettext_lazy

import django_pgbroker as broker
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.domain.celery_arguments import OWN_REPRS, REPRS_OK, Call
from django_pgbroker.domain.celery_reprs import find_masked, find_own_reprs
from django_pgbroker.domain.errors import ActionRefused, PgbrokerError
from django_pgbroker.models import ArchivedJob, Job, JobPayload
from django_pgbroker.operations.actions.reveal import reveal_job
from django_pgbroker.operations.enqueue.argument_fields import list_fields, read_arguments
from django_pgbroker.registry import registry
from django_pgbroker.runtime.hidden_arguments import find_hidden
from django_pgbroker.testing import run_jobs
from tests.admin.pages import detail_url, list_url
from tests.celery_broker.conftest import app, echo
from tests.celery_broker.helpers import declare, job_of
from tests.maintenance.connections import rows
from tests.management.commands import jobs
from tests.sensitive_arguments.keys import MARKER
from tests.sensitive_arguments.test_hidden_arguments import default_settings, search

__all__ = ["app", "default_settings", "echo", "rows"]

pytestmark = pytest.mark.usefixtures("broker_database")

MASKED = {"argsrepr": "('alice', '<card>')"}


@dataclass
class Card:
    number: str
    note: str = field(default="", repr=False)


class Level(int, Enum):
    HIGH = 5


class Order:
    def __json__(self):
        return {"id": 77}


@pytest.fixture
def charge(app):
    app.conf.accept_content = ["json", "pickle"]

    @app.task(name="shop.charge", shared=False)
    def charge(user, card, *more):
        raise ValueError(f"{user} can't pay with {card}")

    return charge


def show(pk):
    return jobs("show", str(pk), "--json").json["arguments"]


def edit(pk, old, new):
    shown = show(pk)
    assert old in shown["body"]
    broker.edit_job(pk, shown | {"body": shown["body"].replace(old, new)}, actor="ops")


def stored_values(pk):
    return json.loads(JobPayload.objects.get(pk=pk).arguments["body"])[:2]


def remove_mark(rows):
    stored = JobPayload.objects.get().arguments
    envelope = {key: each for key, each in json.loads(stored["envelope"]).items() if key not in (REPRS_OK, OWN_REPRS)}
    rows.run(
        "update pgbroker.job_payload set arguments = %s::jsonb", json.dumps(stored | {"envelope": json.dumps(envelope)})
    )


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
        Level.HIGH,
        Order(),
        {i: str(i) for i in range(150)},
        [*[[]] * 300, [1]],
    ],
    ids=range(15),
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
    own = find_own_reprs({"headers": {"argsrepr": text}}, args, {})  # Without a mark

    assert [value for _, value in find_masked(Call("shop.any", args, {}, 0, **own))] == hidden


def test_the_size_of_the_default_repr_can_change(app, charge):
    app.amqp.argsrepr_maxsize = 256
    pk = job_of(charge.delay(list(range(500)), MARKER)).id

    assert search(MARKER) == {pk}
    assert "[redacted]" not in error()


def test_a_receiver_can_add_an_argument(echo):
    signals.before_task_publish.connect(lambda body, **_: body[1].update(request_id=MARKER), weak=False)
    pk = job_of(echo.delay(order=5)).id

    assert search(MARKER) == {pk}
    assert MARKER in show(pk)["body"]


@pytest.mark.parametrize("way", ["option", "headers", "receiver", "earlier release"])
def test_a_cut_repr_hides_the_values_after_the_cut(charge, rows, way):
    kwargs = {"user": "lorem ipsum " * 100, "card": MARKER}
    reprs = {"kwargsrepr": saferepr(kwargs | {"card": "***"}, maxlen=1024)}
    if way == "receiver":
        signals.before_task_publish.connect(lambda headers, **_: headers.update(reprs), weak=False)
    pk = job_of(charge.apply_async((), kwargs, **{"receiver": {}, "headers": {"headers": reprs}}.get(way, reprs))).id
    if way == "earlier release":
        remove_mark(rows)

    assert search(MARKER) == set()
    assert MARKER not in str([show(pk), error()])


def test_a_projects_own_message_format_can_hide_values(app, charge):
    class Masking(AMQP):
        def as_task_v2(self, *args, **options):
            return super().as_task_v2(*args, **options | MASKED)

    app.amqp = Masking(app)

    assert MARKER not in str([show(job_of(charge.delay("alice", MARKER)).id) for _ in range(2)])


def test_an_app_that_django_did_not_know_marks_its_later_messages(app, charge):
    app.amqp = AMQP(app)
    charge.delay("alice", 1)
    pk = job_of(charge.delay(Level.HIGH, MARKER)).id

    assert show(pk) == JobPayload.objects.get(pk=pk).arguments


def test_the_app_can_still_be_pickled(app):
    assert app.conf.task_protocol == 2  # Configure the app.
    assert type(pickle.loads(pickle.dumps(app.amqp_cls))(app=app)) is AMQP


def test_a_credential_is_hidden_in_the_copy_of_a_repr(echo):
    kwargs = {"password": MARKER}

    assert MARKER not in str(show(job_of(echo.apply_async((), kwargs, kwargsrepr=repr(kwargs))).id))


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

    assert MARKER in show(Job.objects.get().pk)["body"]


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
    remove_mark(rows)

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


@pytest.mark.parametrize("is_marked", [True, False])
def test_an_edited_value_is_public(charge, admin_client, rows, is_marked):
    pk = job_of(charge.delay("typo@exmaple.com", card=4711)).id
    if not is_marked:
        remove_mark(rows)
    edit(pk, "typo@exmaple", "right@example")
    edit(pk, "4711", "4712")

    pages = admin_client.get(detail_url("job", pk)).text, admin_client.get(list_url("job")).text
    assert ["right@example.com" in each for each in pages] == [True, True]
    assert "typo@" not in str([show(pk), pages[1]])
    assert search("right@example.com") == {pk}
    assert error() == "right@example.com can't pay with 4712"


def test_a_cloned_value_is_public(charge):
    shown = show(pk := job_of(charge.delay("alice", 100)).id)
    broker.clone_job(pk, arguments=shown | {"body": shown["body"].replace("100", "200")}, actor="ops")

    assert error() == "alice can't pay with 200"


HIDING_CALLS = [
    lambda task: task.apply_async(("alice", MARKER), **MASKED),
    lambda task: task.apply_async((), {"user": "alice", "card": MARKER}, kwargsrepr="{'user': 'alice'}"),
    lambda task: task.delay("alice", password=MARKER, at=datetime(2030, 1, 2), data=b"\xff"),
    lambda task: task.delay([{"user": "bob", "password": "other"}, {"user": "alice", "password": MARKER}]),
    lambda task: task.apply_async(["alice"], link=task.si("bob", MARKER).set(argsrepr="('bob',)")),
]


@pytest.mark.parametrize("send", HIDING_CALLS)
def test_an_edit_keeps_the_hidden_values(echo, admin_client, send):
    pk = job_of(send(echo)).id
    body = JobPayload.objects.get().arguments["body"]
    edit(pk, "alice", "carol")
    edit(pk, "carol", "it's \\\\ dave")

    assert JobPayload.objects.get().arguments["body"] == body.replace("alice", "it's \\\\ dave")
    assert "dave" in show(pk)["body"]
    assert MARKER not in str([show(pk), admin_client.get(detail_url("job", pk)).text])
    assert search(MARKER) == set()


@pytest.mark.parametrize("send", HIDING_CALLS)
@pytest.mark.parametrize(
    ("part", "old", "new"), [("body", "[[", "[[,"), ("body", "[[", "[7, ["), ("envelope", "{", "")]
)
def test_an_edit_with_a_typo_changes_nothing(echo, send, part, old, new):
    shown = show(pk := job_of(send(echo)).id)
    before = JobPayload.objects.get().arguments

    with pytest.raises(PgbrokerError) as caught:
        broker.edit_job(pk, shown | {part: shown[part].replace(old, new, 1)}, actor="ops")

    assert (caught.value.path, JobPayload.objects.get().arguments) == (f"arguments.{part}", before)


@pytest.mark.parametrize("send", HIDING_CALLS)
def test_the_form_has_the_body_without_the_hidden_values(echo, send):
    pk = job_of(send(echo)).id
    stored = JobPayload.objects.get().arguments
    fields = list_fields(registry.get("shop.echo"), stored)
    texts = {each.name: each.initial or "" for each in fields}
    assert MARKER not in str(texts)

    broker.edit_job(pk, read_arguments(fields, texts | {"body": texts["body"].replace("alice", "carol")}), actor="ops")
    assert JobPayload.objects.get().arguments["body"] == stored["body"].replace("alice", "carol")


def test_a_value_in_the_place_of_a_hidden_one_is_hidden(charge):
    pk = job_of(charge.apply_async(("alice", "4111"), **MASKED)).id
    edit(pk, "[redacted]", MARKER)

    assert stored_values(pk) == [["alice", MARKER], {}]
    assert MARKER not in str([show(pk), error()])


def test_a_moved_item_keeps_its_own_credential(echo):
    items = [{"user": "alice", "password": "first"}, {"user": "bob", "password": "second"}]
    shown = show(pk := job_of(echo.delay(items)).id)
    body = json.loads(shown["body"])
    body[0][0].reverse()
    broker.edit_job(pk, shown | {"body": json.dumps(body)}, actor="ops")

    assert stored_values(pk) == [[items[::-1]], {}]


@pytest.mark.parametrize(
    ("call", "part", "old", "new"),
    [
        (0, "body", '"alice", "[redacted]"', '"[redacted]", "alice"'),
        (0, "body", '"alice"', f'"{MARKER} or another"'),
        (0, "envelope", '"own_reprs":["argsrepr"]', '"reprs_ok":1'),
        (2, "body", '"password"', '"word"'),
        (4, "body", '"argsrepr"', '"other"'),
    ],
)
def test_an_edit_cannot_reveal_a_hidden_value(echo, call, part, old, new):
    shown = show(pk := job_of(HIDING_CALLS[call](echo)).id)
    assert old in shown[part]
    shown[part] = shown[part].replace(old, new)

    with pytest.raises(PgbrokerError) as caught:
        broker.edit_job(pk, shown | {"body": shown["body"].replace("alice", "carol")}, actor="ops")
    assert caught.value.path.startswith(f"arguments.{part}")
