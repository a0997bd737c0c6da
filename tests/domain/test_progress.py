"""Validating job progress and calculating its percentage."""

import math
from decimal import Decimal
from itertools import product

import pytest
from django.utils.translation import gettext_lazy
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.progress import STAGE_LIMIT, Progress, make_progress
from tests.messages import mentioning

AMOUNTS = st.integers(0, 10**300) | st.floats(0, allow_nan=False, allow_infinity=False)


@given(done=AMOUNTS, total=st.none() | AMOUNTS)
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


NOT_AMOUNTS = ["7", b"7", True, [1], object(), 1j]


@pytest.mark.parametrize(("argument", "value"), list(product(["done", "total"], NOT_AMOUNTS)))
def test_invalid_amount_error_names_the_argument(argument, value):
    with pytest.raises(InvalidOption, match=mentioning("progress", argument)) as caught:
        make_progress(**{"done": 1, argument: value})
    assert len(str(caught.value)) < 200


@pytest.mark.parametrize(
    ("done", "total", "percent"),
    [
        (0, 0, 100),
        (3, Decimal(0), 100),
        (None, 4, 0),
        (None, None, None),
        (-1, 4, 0),
        (math.nan, 4, 0),
        (Decimal("sNaN"), 4, 0),
        (math.inf, 4, 100),
        pytest.param(10**400, 4, 100, id="huge"),
        (1, -1, None),
        (1, math.nan, None),
        (1, math.inf, None),
    ],
)
def test_no_number_is_an_error(done, total, percent):
    progress = make_progress(done, total)

    assert progress.percent == percent
    assert math.isfinite(progress.done)


@pytest.mark.parametrize(("stage", "text"), [(2030, "2030"), (gettext_lazy("Loading"), "Loading"), ("", "")])
def test_stage_is_converted_to_text(stage, text):
    stored = make_progress(1, stage=stage).stage

    assert (type(stored), stored) == (str, text)


@given(st.text(st.characters(), max_size=500))
def test_stage_is_sanitised_and_truncated(text):
    stage = make_progress(1, stage=text).stage
    assert len(stage) <= STAGE_LIMIT
    assert "\x00" not in stage
    stage.encode("utf-8")


def test_progress_keeps_given_values():
    assert make_progress(2, 5, "load") == Progress(2.0, 5.0, "load")
