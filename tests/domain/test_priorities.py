"""Priorities by number and by name."""

import pytest

from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.options import resolve_priority
from tests.messages import mentioning

LEVELS = {"user": 50, "normal": 0}


@pytest.mark.parametrize(("given", "number"), [(-100, -100), (0, 0), (100, 100), ("user", 50), ("normal", 0)])
def test_in_range_numbers_and_known_levels_are_accepted(given, number):
    assert resolve_priority(given, LEVELS) == number


@pytest.mark.parametrize("given", [-101, 101, 10**9, 1.0, True, None, float("nan")])
def test_non_integer_or_out_of_range_priority_is_rejected(given):
    with pytest.raises(InvalidOption, match=mentioning(repr(given), -100, 100)):
        resolve_priority(given, LEVELS)


def test_error_does_not_mention_levels_if_none_are_configured():
    with pytest.raises(InvalidOption, match=mentioning(101, -100, 100)) as refused:
        resolve_priority(101, {})
    assert "level" not in str(refused.value).lower()


def test_unknown_level_error_suggests_closest_level():
    with pytest.raises(InvalidOption, match=mentioning("usr", "user")):
        resolve_priority("usr", LEVELS)
