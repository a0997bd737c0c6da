"""Names of exception classes: as classes, as dotted names, through re-exports, and never by importing anything."""

import sys
from types import ModuleType

import pytest

from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.failures.error_classes import (
    is_named,
    list_classes,
    name_class,
    read_error_name,
    read_error_names,
)
from tests.domain.errors import CardRefused, Odd, Outer, Refused
from tests.messages import mentioning

HERE = "tests.domain.errors"


def test_a_class_names_itself_and_nothing_else():
    assert is_named(CardRefused, CardRefused)
    assert not is_named(CardRefused, Refused)


@pytest.mark.parametrize(
    ("kind", "name"),
    [
        (CardRefused, f"{HERE}.CardRefused"),
        (Outer.Inner, f"{HERE}.Outer.Inner"),
        (ValueError, "builtins.ValueError"),
        (TimeoutError, "asyncio.TimeoutError"),
        (ConfigurationError, "django_pgbroker.ConfigurationError"),
    ],
)
def test_a_dotted_name_fits_by_where_a_class_is_written_or_found(kind, name):
    assert is_named(kind, name)


@pytest.mark.parametrize("name", [f"{HERE}.Refused", f"{HERE}.Nothing", f"{HERE}.Outer.Nothing", "nowhere.CardRefused"])
def test_another_name_does_not_fit(name):
    assert not is_named(CardRefused, name)


def test_no_module_is_imported_to_find_out():
    unloaded = "tabnanny"
    assert unloaded not in sys.modules
    assert not is_named(ValueError, f"{unloaded}.NannyNag")
    assert unloaded not in sys.modules


def test_a_module_that_loads_its_parts_on_demand_is_not_made_to(monkeypatch):
    asked = []
    lazy = ModuleType("lazy_module")
    lazy.__getattr__ = asked.append
    monkeypatch.setitem(sys.modules, "lazy_module", lazy)

    assert not is_named(ValueError, "lazy_module.SomeError")
    assert not asked


def test_a_metaclass_that_hides_everything_hides_nothing_from_the_order_of_classes():
    assert list_classes(Odd())[1:] == (Exception, BaseException, object)
    assert name_class(list_classes(Odd())[0]).startswith("<"), "a placeholder"


@pytest.mark.parametrize("value", [42, None, int, ValueError(), "ValueError", "a b.c", "", "a..b", ".a", "x." * 200])
def test_what_names_no_exception_is_refused(value):
    with pytest.raises(ConfigurationError, match=mentioning("retry_on", "builtins.ValueError")):
        read_error_name("retry_on", value)


def test_one_name_may_stand_alone_and_more_than_a_hundred_are_too_many():
    assert read_error_names("retry_on", ValueError) == (ValueError,)
    assert read_error_names("retry_on", "a.B") == ("a.B",)
    assert read_error_names("retry_on", [ValueError, "a.B"]) == (ValueError, "a.B")
    with pytest.raises(ConfigurationError, match=mentioning("retry_on", 101, 100)):
        read_error_names("retry_on", [ValueError] * 101)
