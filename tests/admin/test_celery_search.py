"""A search finds a Celery task by its arguments, as it finds any other job."""

import json
import re
from decimal import Decimal
from functools import wraps
from uuid import UUID

import pytest
from celery import chain
from django.db import connection, transaction
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

import django_pgbroker as broker
from django_pgbroker.models import Job
from django_pgbroker.operations.queries.job_finder import read_search
from django_pgbroker.operations.queries.json_text import PATTERNS, parse_json
from tests import factories
from tests.celery_broker.conftest import app
from tests.celery_broker.helpers import declare, job_of
from tests.maintenance.connections import rows
from tests.sensitive_arguments.test_celery_reprs import remove_mark

__all__ = ["app", "rows"]

KEY = UUID("12345678-aaaa-bbbb-cccc-ddddeeeeffff")
TASK_ID = "99479947-0000-4000-8000-000000000000"
OPTIONS = {
    "customer": {"country": "DE", "old": {"order_id": 12}, "api_key": "hunter2"},
    "total": Decimal("9.90"),
    "key": KEY,
    "items": [3, 5],
    "gift": True,
    "note": None,
    "text": 'it\'s "a" 🦊 C:\\new',
}
FOUND = [
    "order_id=4711", "4711", "zoë", "ZO", "name=Zoë", "customer.country=DE", "total=9.9", f"key={KEY}", KEY.hex,
    "items=5", "gift=true", "note=None", "🦊", r"C:\new", "it's", "order_id=4711 name=Zoë",
]  # fmt: skip
NOT_FOUND = [
    "order_id=47", "47", "order_id=12", "name=4711", "name=Zo", "country=DE", "order_id", "gift=false", "args=4711",
    "origin", "celery", "reply_to", "u00eb", "decimal", "hunter2", "customer.api_key=hunter2", "order_id=77", "later",
]  # fmt: skip


def search(text):
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("SET LOCAL jit = off")
        return set(Job.objects.filter(read_search(text).condition(True, [])).values_list("pk", flat=True))


@pytest.fixture
def ship(app):
    app.conf.accept_content = ["json", "pickle"]
    return declare(app, name="shop.ship")(lambda order_id, name=None, **options: None)


@pytest.mark.parametrize("way", ["job", "position", "keyword", "0.6.0", "pickle", "compressed"])
def test_a_task_matches_the_same_terms_as_a_job(ship, rows, way):
    if way == "job":
        broker.job("shop.pack")(lambda **arguments: None)
        pk = broker.enqueue("shop.pack", {"order_id": 4711, "name": "Zoë", **OPTIONS}).id
    else:
        args, kwargs = ((), {"order_id": 4711, "name": "Zoë"}) if way == "keyword" else ((4711, "Zoë"), {})
        options = {"pickle": {"serializer": "pickle"}, "compressed": {"compression": "zlib"}}.get(way, {})
        link = ship.si(order_id=77, name="later")
        pk = job_of(ship.apply_async(args, kwargs | OPTIONS, task_id=TASK_ID, link=link, **options)).id
    if way == "0.6.0":
        remove_mark(rows)

    assert [text for text in (*FOUND, *NOT_FOUND) if search(text) == {pk}] == FOUND


def test_a_task_is_found_by_its_id(ship):
    chain(ship.s(1).set(task_id=TASK_ID), ship.si(2)).delay()
    pk, other = job_of(ship.AsyncResult(TASK_ID)).id, job_of(ship.apply_async([3], task_id="inv-7")).id

    assert [search(text) for text in (TASK_ID, TASK_ID[:8], f"task_id={TASK_ID}")] == [{pk}] * 3
    assert search("inv-7") == {other}


@pytest.mark.parametrize("options", [{}, {"serializer": "pickle"}])
def test_a_task_with_a_credential_is_found_by_its_other_arguments(app, options):
    app.conf.accept_content = ["json", "pickle"]
    login = declare(app, name="shop.login")(lambda user, password: None)
    pk = job_of(login.apply_async(("alice", "hunter2"), **options)).id

    assert search("user=alice") == search("alice") == {pk}
    assert search("password=hunter2") == search("hunter") == search("args=hunter2") == set()


@pytest.mark.parametrize("is_marked", [True, False])
def test_only_what_a_repr_shows_is_found(ship, rows, is_marked):
    kwargs = {"cards": {"a@example.com": 7}, "pin": 471, "data": {"vip": True, "code": "x1"}, "word": "Zo"}
    reprs = {"argsrepr": "(4711, '***')", "kwargsrepr": "{'cards': {'***': 7}, 'pin': 4711, 'word': 'Zoë', '\0': 1}"}
    pk = job_of(ship.apply_async((4711, "Ada"), kwargs, **reprs)).id
    if not is_marked:
        remove_mark(rows)

    assert search("order_id=4711") == {pk}
    hidden = ["Ada", "name=Ada", "cards.a@example.com=7", "pin=471", "data.vip=true", "x1", "word=Zo"]
    assert [text for text in hidden if search(text)] == []


def test_a_string_in_a_repr_can_end_in_a_backslash(app, ship):
    pk = job_of(ship.apply_async((7, "dir\\"), compression="gzip")).id
    login = declare(app, name="shop.login")(lambda user, password: None)
    for password in ("hunter2", "hunter2\\", ", 'hunter2", 4711):
        login.apply_async(("al\\", password), compression="gzip")

    assert search("order_id=7") == search("name=dir\\") == {pk}
    assert search("hunter2") == search("4711") == set()


def test_a_position_that_a_decorator_may_change_has_no_name(app):
    def with_shop(function):
        return wraps(function)(lambda *args: function("shop", *args))

    @app.task(name="shop.refund", shared=False)
    @with_shop
    def refund(shop=None, order_id=None): ...

    pk = job_of(refund.delay(4711)).id

    assert (search("shop=4711"), search("4711")) == (set(), {pk})


@pytest.mark.parametrize("value", [float("nan"), "\0", "\ud800", 10**1200, "x" * 300_000], ids=range(5))
def test_a_value_that_jsonb_lacks_does_not_hide_the_others(ship, value):
    pk = job_of(ship.delay(4711, value)).id

    assert search("order_id=4711") == {pk}


@pytest.mark.parametrize(
    "body", ['[[4711], {"a"}]', "[4711" + "[" * 100_000, "[[4711, 1e999999]]", '[[4711, "\n]]'], ids=range(4)
)
def test_a_malformed_task_breaks_no_search(broker_database, body):
    for envelope in ('{"headers": {}}', '{"headers": [4711]}', "{4711"):
        factories.JobFactory(payload__arguments={"task_id": "a", "body": body, "envelope": envelope})

    assert search("4711") == set()


def test_another_job_can_have_arguments_with_these_names(broker_database):
    job = factories.JobFactory(payload__arguments={"task_id": 5, "body": "Hello"})

    assert search("body=Hello") == search("task_id=5") == {job.pk}


_PIECES = [*'[]{},:"\\ \n\x01-.01eé', '""', '"a"', "[]", "true", "NaN", r"\u0000", r"\ud83e", r"\udd8a", r"\u12", r"\\"]
_VALUES = st.recursive(
    st.none() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text('a"\\\n🦊]'),
    lambda inner: st.lists(inner) | st.dictionaries(st.text('a"'), inner),
    max_leaves=5,
)


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture], deadline=None, max_examples=100)
@given(value=_VALUES, pieces=st.lists(st.tuples(st.integers(0, 30), st.sampled_from(_PIECES)), max_size=3))
def test_any_text_is_parsed_without_an_error(broker_database, value, pieces):
    text = json.dumps([value])
    for place, piece in pieces:
        text = text[:place] + piece + text[place:]
    with connection.cursor() as cursor:
        sql = re.sub(r"\{(\w+)\}", r"%(\1)s::text", parse_json("{text}"))
        cursor.execute(f"SELECT {sql}, %(value)s::jsonb", PATTERNS | {"text": text, "value": json.dumps([value])})
        parsed, expected = cursor.fetchone()

    assert pieces or parsed == expected
