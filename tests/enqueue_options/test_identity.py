"""Which arguments count as the same in unique, debounce, idempotency, limit and sequence keys."""

import json
from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum, IntEnum
from hashlib import blake2b
from typing import NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from pydantic import BaseModel

from django_pgbroker import Concurrency, Debounce, IdempotencyKeyReused, JobState, Unique
from django_pgbroker.domain.limits import deduplication
from django_pgbroker.domain.limits.key_template import KeyTemplate
from django_pgbroker.domain.typed.identity import write_flat_identity, write_identity
from django_pgbroker.domain.typed.serialization import encode
from django_pgbroker.models import ArchivedJob, Job, JobKey
from django_pgbroker.operations.setup.installation import prepare_database
from django_pgbroker.registry import registry
from django_pgbroker.store.statement import expand
from django_pgbroker.testing import run_jobs
from tests.enqueue_options.jobs import arguments_of, move_to

pytestmark = pytest.mark.usefixtures("broker_database")


@dataclass
class Created:
    id: object


@dataclass
class Deleted:
    id: object


class Point(NamedTuple):
    x: int


class Offset(NamedTuple):
    x: int


class Order(BaseModel):
    total: Decimal = Decimal(0)
    at: datetime | None = None
    flags: set[int] = set()


class Refund(Order): ...


Color, Shape = Enum("Color", "ONE"), Enum("Shape", "ONE")
Size, Rank = IntEnum("Size", "ONE"), IntEnum("Rank", "ONE")
CreatedElsewhere = make_dataclass("Created", ["id"], module="tests.enqueue_options.jobs")
type Value = Created | CreatedElsewhere | Deleted | Point | Offset | Order | Color | Shape | Size | Rank | object

NOON = datetime(2027, 1, 1, 0, 30, 0, 500, tzinfo=UTC)
LOCAL_NOON = NOON.astimezone(ZoneInfo("America/St_Johns"))

EQUAL = [
    (1, 1.0),
    (Decimal("10"), Decimal("10.00")),
    (Decimal("100"), Decimal("1E+2")),
    (Decimal("0"), Decimal("-0.0")),
    (NOON, LOCAL_NOON),
    ({"a": 2.0, "b": [Decimal("1.50")]}, {"b": [Decimal("1.5")], "a": 2}),
    (Created(NOON), Created(LOCAL_NOON)),
    (Order(total=Decimal("1.50"), at=NOON), Order(total=Decimal("1.5"), at=LOCAL_NOON)),
    (Order(flags={0, 8, 16}), Order(flags=[16, 8, 0])),  # These sets iterate in different orders.
]
OF_DIFFERENT_CLASSES = [
    (Created(1), Deleted(1)),
    (Created(1), CreatedElsewhere(1)),
    (Created(1), {"id": 1}),
    ([Created(Created(1))], [Created(Deleted(1))]),
    (Point(1), Offset(1)),
    (Order(), Refund()),
    (Color.ONE, Shape.ONE),
    (Color.ONE, 1),
    (Size.ONE, Rank.ONE),
    (None, ""),
]
#: Only a key that consists of all arguments distinguishes these.
SPELLED_ALIKE = [(Decimal(1), "1"), (date(2027, 1, 1), "2027-01-01"), (UUID(int=1), str(UUID(int=1))), ((1, 2), [1, 2])]

DECLARED = {
    "unique": {"unique": True},
    "template": {"unique": Unique("{value}")},
    "debounce": {"debounce": Debounce(5)},
    "idempotency": {},
}


def handle(value: Value): ...


@pytest.mark.parametrize("name", DECLARED)
def test_only_equal_values_are_duplicates(declare, name):
    sync = declare("tests.sync", **DECLARED[name])(handle)

    def are_duplicates(number, pair):
        producer = sync.using(tenant=f"t{number}", idempotency_key="key" if name == "idempotency" else None)
        try:
            return producer.enqueue(pair[0]) == producer.enqueue(pair[1])
        except IdempotencyKeyReused:
            return False

    pairs = [*EQUAL, *OF_DIFFERENT_CLASSES, *SPELLED_ALIKE]
    found = [pair for number, pair in enumerate(pairs) if are_duplicates(number, pair)]
    assert found == EQUAL + (SPELLED_ALIKE if name in ("template", "idempotency") else [])


@pytest.mark.parametrize(
    ("template", "one", "other"), [("{a}{b}", (1, 23), (12, 3)), ("{a}:{b}", ("x:y", "z"), ("x", "y:z"))]
)
def test_template_values_do_not_collide_when_concatenated(declare, template, one, other):
    sync = declare("tests.sync", unique=Unique(template))(lambda a, b: None)
    assert [sync.enqueue(*each).is_duplicate for each in (one, other, one, other)] == [False, False, True, True]


def test_another_spelling_of_an_annotated_type_or_a_default_is_the_same(declare):
    @declare(unique=True)
    def sync(ids: tuple[int, ...] | None, account: UUID, share: float = 1.0): ...

    first = sync.enqueue((1,), UUID(int=1))
    with pytest.warns(RuntimeWarning):
        assert sync.enqueue([1], str(UUID(int=1)), 1) == first


def test_equal_values_share_a_limit_and_a_sequence(declare, rows):
    limited = declare("tests.limited", concurrency=Concurrency(1, key="{value}"), sequence_key="{value}")(handle)
    prepare_database("default")
    pairs = [*EQUAL, ("1.10", "1.1"), (Created(Decimal(10)), Created(Decimal(1)))]

    ids = [[limited.enqueue(value).id for value in pair] for pair in pairs]

    statement = expand("select count(distinct key_id) from ({{ job_keys(%s::bigint[]) }}) as keys")
    assert [rows.one(statement, pair) for pair in ids] == [2] * len(EQUAL) + [4, 4]


def test_a_default_has_the_limit_key_of_an_equal_argument(declare, rows):
    @declare(concurrency=Concurrency(1, key="{price} {at} {share}"))
    def limited(price: Decimal = Decimal("1.50"), at: datetime = LOCAL_NOON, share: float = 2.0): ...

    prepare_database("default")
    ids = [limited.enqueue().id, limited.enqueue(Decimal("1.500"), NOON, 2).id]
    assert rows.one(expand("select count(distinct key) from ({{ job_keys(%s::bigint[]) }}) as keys"), ids) == 1


KEY_TEXT = expand(
    "select {{ limit_key_text(given) }} from (select %s::jsonb as given, '%%s' as key_pattern, "
    """'["value"]'::jsonb as key_arguments) as limit_job_type"""
)
offsets = st.integers(-1439, 1439).map(lambda minutes: timezone(timedelta(minutes=minutes)))
scalars = (
    st.integers()
    | st.integers(-999, 999).map(lambda number: number / 4 + 0)
    | st.decimals(-(10**20), 10**20, places=3)
    | st.datetimes(datetime(1001, 1, 1), datetime(8998, 1, 1), timezones=offsets | st.none())
    | st.dates()
    | st.uuids()
    | st.text('0.-E:"\\ ')
)
QUICKLY = settings(max_examples=150, derandomize=True, deadline=None, suppress_health_check=list(HealthCheck))


@QUICKLY
@given(value=scalars)
def test_sql_and_python_write_the_same_key(rows, value):
    expected = KeyTemplate.parse("key", "{value}").render({"value": value}, registry.all()[0].signature)
    assert rows.one(KEY_TEXT, encode({"value": value}, "arguments")) == expected


@pytest.mark.parametrize(
    "text",
    [
        "2027-02-31T29:59:59+29:59",
        "2027-00-00T00:00:00Z",
        "0000-01-01T00:00:00+01:00",
        "1E+999999999",
        "-",
        "1.",
        "\u0661.\u0660",
    ],
)
def test_no_stored_text_breaks_the_key_of_a_limit(rows, text):
    stored = {"value": text, "pgbroker.types": {"value": "datetime"}}
    assert rows.one(KEY_TEXT, json.dumps(stored))


def store_as_in_0_2(job, text):
    """Give a job the key or the request that 0.2.0 computed from this text."""

    def hashed(*parts):
        return UUID(blake2b("\0".join(parts).encode(), digest_size=16).hexdigest())

    keys = JobKey.objects.filter(job_id=job.id)
    keys.filter(request=None).update(id=hashed("default", "tests.sync", text))
    keys.exclude(request=None).update(request=hashed("tests.sync", text, "None"))


@pytest.mark.parametrize("name", DECLARED)
def test_a_key_of_0_2_matches_only_the_arguments_of_its_job(declare, name):
    sync = declare("tests.sync", **DECLARED[name])(handle)
    producer = sync.using(idempotency_key="key" if name == "idempotency" else None)
    store_as_in_0_2(first := producer.enqueue(Created(1)), '{"id": 1}' if name == "template" else '{"value":{"id":1}}')

    assert producer.enqueue(Created(1)) == first
    if name == "idempotency":
        with pytest.raises(IdempotencyKeyReused):
            producer.enqueue(Deleted(1))
    else:
        assert not producer.enqueue(Deleted(1)).is_duplicate


def test_a_key_of_0_2_matches_for_its_period_after_its_job_is_deleted(declare):
    """Only its hash is left, so no migration can compute the current key."""
    sync = declare("tests.sync", keep="failures", unique=Unique(period=600))(handle)
    store_as_in_0_2(first := sync.enqueue(Created(1)), '{"value":{"id":1}}')
    run_jobs()
    prepare_database("default")

    assert not ArchivedJob.objects.exists()
    assert sync.enqueue(Created(1)) == first


@pytest.mark.parametrize("keep", ["all", "failures"])
@pytest.mark.parametrize("name", ["period", "idempotency"])
def test_a_key_survives_a_rename(declare, name, keep):
    options = {"keep": keep, "unique": name == "period" and Unique(period=600)}
    key = "key" if name == "idempotency" else None
    first = declare("tests.old", **options)(handle).using(idempotency_key=key).enqueue(1)
    run_jobs()
    registry.forget("tests.old")

    renamed = declare("tests.new", aliases=["tests.old"], **options)(handle)

    assert renamed.using(idempotency_key=key).enqueue(1) == first


@pytest.mark.parametrize("name", ["unique", "debounce", "idempotency"])
def test_keys_follow_an_upcaster(declare, name):
    key = "key" if name == "idempotency" else None
    first = declare("tests.sync", **DECLARED[name])(lambda amount: None).using(idempotency_key=key).enqueue(5)
    registry.forget("tests.sync")
    upcasters = {1: lambda old: {"amount": old["amount"] * 100}}
    in_cents = declare("tests.sync", version=2, upcasters=upcasters, **DECLARED[name])(lambda amount: None)

    assert not in_cents.enqueue(5).is_duplicate
    assert arguments_of(first) == {"amount": 5}
    prepare_database("default")
    assert in_cents.using(idempotency_key=key).enqueue(500) == first
    assert Job.objects.count() == 2


def test_a_running_job_gets_its_upcast_key_beside_its_next_job(declare, gateway):
    options = {"unique": Unique("{name}", on_conflict="replace")}
    old = declare("tests.sync", **options)(lambda name, number: None)
    move_to(gateway, old.enqueue("A", 1), "running")
    second = old.enqueue("A", 2)
    registry.forget("tests.sync")
    upcasters = {1: lambda given: given | {"name": given["name"].lower()}}
    new = declare("tests.sync", version=2, upcasters=upcasters, **options)(lambda name, number: None)
    prepare_database("default")

    second.cancel()

    assert new.enqueue("a", 3).status() is JobState.BLOCKED


@given(st.dictionaries(st.text(), st.integers() | st.text()))
def test_flat_arguments_have_the_same_identity_on_both_paths(arguments):
    assert write_flat_identity(arguments) == write_identity(arguments)


def test_the_key_of_integers_and_strings_skips_the_general_rules(declare, monkeypatch):
    rule = declare("tests.flat", unique=True)(lambda name, number: None).deduplication
    monkeypatch.delattr(deduplication, "write_canonical")

    key = rule.key_of("acme", {"number": 1, "name": "é"})

    expected = blake2b(b'acme\0tests.flat\0{"name":"\\u00e9","number":1}', digest_size=16).hexdigest()
    assert (key.id, key.former) == (expected, (key.find_kept().id,))
