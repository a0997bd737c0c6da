"""Test parsing and validation of worker options."""

import pytest

from django_pgbroker.domain.errors import ConfigurationError, InvalidName, InvalidOption
from django_pgbroker.registry import registry
from django_pgbroker.worker.options import QueueShare, WorkerOptions, parse_patterns, parse_queues
from tests.messages import mentioning


@pytest.mark.parametrize(
    ("text", "shares"),
    [
        ("default", [("default", 1)]),
        ("default,critical:5", [("default", 1), ("critical", 5)]),
        (" default , critical:5 ,", [("default", 1), ("critical", 5)]),
        ("a:1000", [("a", 1000)]),
        ("a:007", [("a", 7)]),
    ],
)
def test_parse_queues_keeps_order_and_reads_weights(text, shares):
    assert parse_queues(text) == tuple(QueueShare(name, weight) for name, weight in shares)


@pytest.mark.parametrize("text", ["", " ", ",", " , ,"])
def test_empty_queue_list_is_rejected(text):
    with pytest.raises(InvalidOption, match=mentioning("--queues")):
        parse_queues(text)


@pytest.mark.parametrize("weight", ["0", "-1", "1001", "1.5", "many", "", "٣", "²", "1e2", "99999999999999999999"])
def test_weight_must_be_integer_from_1_to_1000(weight):
    with pytest.raises(InvalidOption, match=mentioning(f"default:{weight}", "1,000")):
        parse_queues(f"default:{weight}")


@pytest.mark.parametrize("text", ["mail,b,mail", "mail:2,mail:3", "mail,mail:1"])
def test_duplicate_queue_is_rejected(text):
    with pytest.raises(InvalidOption, match=mentioning("mail")):
        parse_queues(text)


@pytest.mark.parametrize("name", ["Größe", "with space", ":5", "a:b:5", "x" * 500, "mail*", "a;drop", "\x00"])
def test_invalid_queue_name_is_rejected(name):
    with pytest.raises(InvalidName):
        parse_queues(name)


@pytest.mark.parametrize("concurrency", [0, -1, 1001])
def test_out_of_range_concurrency_is_rejected(concurrency):
    with pytest.raises(InvalidOption, match=mentioning("concurrency", "1,000", concurrency)):
        WorkerOptions(parse_queues("default"), concurrency)


def test_worker_without_queues_is_rejected():
    with pytest.raises(InvalidOption, match=mentioning("--queues")):
        WorkerOptions(())


def test_undeclared_queue_fails_startup_and_lists_declared_queues(settings, start):
    settings.PGBROKER = {"QUEUES": ["default", "mail"]}
    worker = start("default,post")
    with pytest.raises(ConfigurationError, match=mentioning("post", "default", "mail")):
        worker.join()
    worker.error = None


def test_weights_cannot_be_combined_with_strict_order():
    with pytest.raises(InvalidOption, match=mentioning("critical", "--strict")):
        WorkerOptions(parse_queues("default,critical:5"), is_strict=True)


@pytest.mark.parametrize("text", ["", " , "])
def test_empty_pattern_list_is_rejected_with_example(text):
    with pytest.raises(InvalidOption, match=mentioning(".*")):
        parse_patterns(text)


@pytest.fixture
def shop(declare):
    """Declare job types to filter. The last has an alias."""
    for name, aliases in [("mail.send", ()), ("mail.bulk", ()), ("shop.charge", ()), ("shop.refund", ("old.refund",))]:
        declare(name, aliases=aliases)(lambda: 1)
    yield
    registry.forget("old.refund")


def chosen(*types, exclude=()):
    options = WorkerOptions(parse_queues("default"), types=types, exclude_types=exclude)
    return [name for name in options.job_type_names() if name.startswith(("mail.", "shop.", "old."))]


@pytest.mark.parametrize(
    ("types", "exclude", "names"),
    [
        ((), (), ["mail.bulk", "mail.send", "old.refund", "shop.charge", "shop.refund"]),
        (("mail.*",), (), ["mail.bulk", "mail.send"]),
        (("mail.*", "shop.charge"), (), ["mail.bulk", "mail.send", "shop.charge"]),
        (("mail.*",), ("*.bulk",), ["mail.send"]),
        ((), ("shop.*",), ["mail.bulk", "mail.send"]),
        (("old.refund",), (), ["old.refund", "shop.refund"]),
        ((), ("mail.*", "old.*"), ["shop.charge"]),
    ],
)
def test_patterns_select_job_types_with_their_aliases(shop, types, exclude, names):
    assert chosen(*types, exclude=exclude) == names


@pytest.mark.parametrize("options", [{"types": ("mail.sent",)}, {"exclude_types": ("mail.sent",)}])
def test_unmatched_pattern_is_rejected_with_suggestions(shop, options):
    with pytest.raises(InvalidOption, match=mentioning("mail.sent", "mail.send")):
        WorkerOptions(parse_queues("default"), **options)


def test_excluding_all_selected_types_is_rejected(shop):
    with pytest.raises(InvalidOption, match=mentioning("mail.*")):
        WorkerOptions(parse_queues("default"), types=("mail.send",), exclude_types=("mail.*",))
