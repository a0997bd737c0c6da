"""Matching exception classes by class, dotted name or re-export, without importing anything."""

import sys
from types import ModuleType

import pytest

from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.failures.classification import (
    is_named,
    list_classes,
    name_class,
    read_error_name,
    read_error_names,
)
from tests.domain.errors import CardRefused, OpaqueError, Outer, Refused
from tests.messages import mentioning

HERE = "tests.domain.errors"


def test_class_matches_only_itself():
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
def test_dotted_name_matches_defining_or_reexporting_module(kind, name):
    assert is_named(kind, name)


@pytest.mark.parametrize("name", [f"{HERE}.Refused", f"{HERE}.Nothing", f"{HERE}.Outer.Nothing", "nowhere.CardRefused"])
def test_other_dotted_name_does_not_match(name):
    assert not is_named(CardRefused, name)


def test_matching_imports_no_module():
    unloaded = "tabnanny"
    assert unloaded not in sys.modules
    assert not is_named(ValueError, f"{unloaded}.NannyNag")
    assert unloaded not in sys.modules


def test_matching_does_not_trigger_lazy_module_attributes(monkeypatch):
    asked = []
    lazy = ModuleType("lazy_module")
    lazy.__getattr__ = asked.append
    monkeypatch.setitem(sys.modules, "lazy_module", lazy)

    assert not is_named(ValueError, "lazy_module.SomeError")
    assert not asked


def test_mro_is_read_despite_metaclass_that_blocks_introspection():
    assert list_classes(OpaqueError())[1:] == (Exception, BaseException, object)
    assert name_class(list_classes(OpaqueError())[0]).startswith("<"), "a placeholder"


@pytest.mark.parametrize("value", [42, None, int, ValueError(), "ValueError", "a b.c", "", "a..b", ".a", "x." * 200])
def test_value_that_names_no_exception_is_rejected(value):
    with pytest.raises(ConfigurationError, match=mentioning("retry_on", "builtins.ValueError")):
        read_error_name("retry_on", value)


def test_error_names_accept_one_value_or_a_list_of_at_most_100():
    assert read_error_names("retry_on", ValueError) == (ValueError,)
    assert read_error_names("retry_on", "a.B") == ("a.B",)
    assert read_error_names("retry_on", [ValueError, "a.B"]) == (ValueError, "a.B")
    with pytest.raises(ConfigurationError, match=mentioning("retry_on", 101, 100)):
        read_error_names("retry_on", [ValueError] * 101)
