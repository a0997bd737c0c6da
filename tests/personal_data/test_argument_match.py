"""Test which values --match finds, and the Owners mapping that stores the selected IDs."""

import json
from datetime import UTC, date, datetime
from decimal import Decimal
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker.domain.job_search import parse_search
from django_pgbroker.domain.personal_data.match import Match
from django_pgbroker.domain.personal_data.row_owners import Owners
from django_pgbroker.domain.typed.serialization import encode
from tests.personal_data.test_erasure import query

ID = UUID("12345678-abcd-4567-89ab-123456789abc")


@pytest.mark.parametrize(
    ("text", "found", "missed"),
    [
        ("a=42", [42, "42", 42.0, Decimal("42.00"), [1, 42], (42,)], [420, "042", "x42", {"a": 42}, None]),
        ('a="42"', [42, "42"], ['"42"']),
        ("a=1", [1], [True]),
        ("a=true", [True, "true"], [1, False, None]),
        ("a=9007199254740993", [9007199254740993], [9007199254740992]),
        ("a.b=x=y", [{"b": "x=y"}, [{"b": ["x=y"]}]], ["x=y", {"b": "X=Y"}]),
        (f"a={ID.hex.upper()}", [ID, str(ID), ID.hex], [UUID(int=1)]),
        ("a=2030-01-02", [date(2030, 1, 2)], [20300102]),
        ("a=2030-01-02T01:00+01:00", [datetime(2030, 1, 2, tzinfo=UTC)], ["2030-01-02T01:00"]),
    ],
)
def test_a_match_finds_at_least_the_jobs_that_the_admin_finds(db, text, found, missed):
    [term] = parse_search(text)
    for key in ("a", "**a"):
        for value in found:
            assert Match(text).is_in(json.loads(encode({key: value}, "arguments"))), value
        for value in missed:
            stored = encode({key: value}, "arguments")
            assert not Match(text).is_in(json.loads(stored)), value
            assert query("select %s::jsonb @@ %s::jsonpath", stored, term.json_path) == [(False,)]


@given(st.dictionaries(st.integers(0, 9_000) | st.integers(0, 2**63), st.integers(1, 3)))
def test_owners_behave_like_a_dict(expected):
    owners = Owners()
    for pair in expected.items():
        owners.add(*pair)
    for row_id in list(expected)[::3]:
        owners.discard(row_id)
        del expected[row_id]
        assert row_id not in owners
    assert sorted(owners) == sorted(expected.items())
    assert all(owners.get(row_id) == tenant for row_id, tenant in expected.items())
