"""Validating queue, job type and tenant names, and suggesting close matches for unknown names."""

import pytest

from django_pgbroker.domain.errors import InvalidName
from django_pgbroker.domain.names import check_job_type_name, check_queue_name, check_tenant_name, suggest
from tests.messages import mentioning

HOSTILE = [
    "a'b",
    'a"b',
    "x; DROP TABLE y--",
    "%s",
    "%(x)s",
    "two words",
    "🚀",
    "\\",
    "",
    "a\x00",
    "a\n",
    "-x",
    None,
    7,
    "é",
]


@pytest.mark.parametrize("name", [*HOSTILE, "a" * 101, "a:5", "a,b"])
def test_unsafe_or_long_queue_name_is_rejected(name):
    with pytest.raises(InvalidName, match=mentioning("queue", 100)):
        check_queue_name(name)


@pytest.mark.parametrize("name", [*HOSTILE, "a" * 201])
def test_unsafe_or_long_job_type_name_is_rejected(name):
    with pytest.raises(InvalidName, match=mentioning("job type", 200)):
        check_job_type_name(name)


@pytest.mark.parametrize("name", ["", " a", "a ", "a\x00", "a\n", "\ud800", "a" * 101, None, 7])
def test_unprintable_padded_or_long_tenant_name_is_rejected(name):
    with pytest.raises(InvalidName, match=mentioning("tenant", 100)):
        check_tenant_name(name)


@pytest.mark.parametrize("name", ["default", "a.b-c_9", "0", "a" * 100])
def test_ordinary_names_are_kept(name):
    assert check_queue_name(name) == check_job_type_name(name) == check_tenant_name(name) == name


def test_a_job_type_may_have_a_colon_and_two_hundred_characters():
    assert check_job_type_name("shop:send." + "x" * 190)


@pytest.mark.parametrize("name", ["a'b", 'a"b', "x; DROP TABLE y--", "%s", "two words", "🚀", "\\"])
def test_tenant_name_can_be_any_printable_text(name):
    assert check_tenant_name(name) == name


def test_a_suggestion_names_the_closest_known_names():
    suggestion = suggest("shop.send_reciept", ["shop.send_receipt", "shop.other"])
    assert "shop.send_receipt" in suggestion
    assert "shop.other" not in suggestion


def test_suggestion_ignores_case():
    suggestion = suggest("queues", ["QUEUES", "LISTEN"])
    assert "QUEUES" in suggestion
    assert "LISTEN" not in suggestion


def test_without_a_close_name_a_short_list_is_shown_and_a_long_one_is_not():
    assert "'a', 'b'" in suggest("zzz", ["b", "a"])
    assert suggest("zzz", map(str, range(11))) == ""
