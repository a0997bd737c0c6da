"""Validating job progress and calculating its percentage."""

import math
from decimal import Decimal
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.progress import STAGE_LIMIT, Progress, make_progress
from tests.messages import mentioning

AMOUNTS = st.integers(0, 10**300) | st.floats(0, allow_nan=False, allow_infinity=False)


@given(done=AMOUNTS, total=st.none() | AMOUNTS.filter(bool))
def test_a_percentage_is_never_below_0_nor_above_100(done, total):
    percent = make_progress(done, total).percent
    assert (percent is None) == (total is None)
    assert percent is None or 0 <= percent <= 100


@pytest.mark.parametrize(
    ("done", "total", "percent"),
    [(0, 7, 0), (1, 4, 25), (7, 7, 100), (9, 7, 100), (5e-324, 1e308, 0), (Decimal("2.5"), 10, 25), (3, None, None)],
)
def test_percentage_is_calculated_from_done_and_total(done, total, percent):
    assert make_progress(done, total).percent == percent


NOT_AMOUNTS = [-1, math.nan, math.inf, 10**400, "7", b"7", True, [1], object(), 1j]


@pytest.mark.parametrize(("argument", "value"), [*product(["done", "total"], NOT_AMOUNTS), ("done", None)])
def test_invalid_amount_error_names_the_argument(argument, value):
    with pytest.raises(InvalidOption, match=mentioning("progress", argument)) as caught:
        make_progress(**{"done": 1, argument: value})
    assert len(str(caught.value)) < 200


def test_zero_total_and_non_string_stage_are_rejected():
    with pytest.raises(InvalidOption, match=mentioning("total", 0)):
        make_progress(0, 0)
    with pytest.raises(InvalidOption, match=mentioning("stage", 7)):
        make_progress(0, stage=7)


@given(st.text(st.characters(), max_size=500))
def test_stage_is_sanitised_and_truncated(text):
    stage = make_progress(1, stage=text).stage
    assert len(stage) <= STAGE_LIMIT
    assert "\x00" not in stage
    stage.encode("utf-8")


def test_progress_keeps_given_values():
    assert make_progress(2, 5, "load") == Progress(2.0, 5.0, "load")
