"""Registering and validating job types. Each name or alias belongs to one handler."""

import pytest

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError, DuplicateJobType, InvalidArguments, UnknownJobType
from django_pgbroker.domain.failures.backoff import Constant
from django_pgbroker.registry import JobType, Registry
from tests.messages import mentioning


def send(order_id: int) -> None: ...


async def fetch(url: str) -> None: ...


class AsyncCallable:
    async def __call__(self, x): ...


@pytest.fixture
def registry():
    return Registry()


def test_a_job_type_is_found_by_its_name_and_by_each_alias(registry):
    job_type = registry.register(JobType("shop.send", send, aliases=("shop.old", "shop.older")))

    assert registry.get("shop.send") is registry.get("shop.old") is registry.get("shop.older") is job_type
    assert registry.names() == ["shop.old", "shop.older", "shop.send"]
    assert registry.all() == [job_type]


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (JobType("a", send), JobType("a", fetch)),
        (JobType("a", send), JobType("b", fetch, aliases=("a",))),
        (JobType("a", send, aliases=("b",)), JobType("b", fetch)),
        (JobType("a", send, aliases=("c",)), JobType("b", fetch, aliases=("c",))),
    ],
)
def test_duplicate_name_error_names_both_handlers(registry, first, second):
    registry.register(first)

    with pytest.raises(DuplicateJobType) as raised:
        registry.register(second)

    assert "test_registry.send" in str(raised.value)
    assert "test_registry.fetch" in str(raised.value)
    assert __file__ in str(raised.value)
    assert registry.all() == [first]


def test_a_name_repeated_in_its_own_aliases_is_an_error(registry):
    with pytest.raises(DuplicateJobType, match=mentioning("'a'", "aliases")):
        registry.register(JobType("a", send, aliases=("a",)))


def test_unknown_name_error_suggests_closest_name(registry):
    registry.register(JobType("shop.send_receipt", send))

    with pytest.raises(UnknownJobType, match=mentioning("shop.send_reciept", "shop.send_receipt")):
        registry.get("shop.send_reciept")


@pytest.mark.parametrize("name", ["os.system", "builtins.eval", "subprocess.call"])
def test_unregistered_dotted_path_is_never_imported(registry, name):
    with pytest.raises(UnknownJobType):
        registry.get(name)


@pytest.mark.parametrize(("handler", "is_async"), [(send, False), (fetch, True), (AsyncCallable(), True)])
def test_async_handlers_are_recognised(handler, is_async):
    assert JobType("a", handler).is_async is is_async


@pytest.mark.parametrize(
    "options",
    [
        {"name": "two words"},
        {"name": ""},
        {"name": "a", "aliases": ("b c",)},
        {"name": "a", "version": 0},
        {"name": "a", "version": 40_000},
        {"name": "a", "version": True},
        {"name": "a", "retry_policy": 30},
    ],
)
def test_invalid_job_type_is_rejected(options):
    with pytest.raises(ConfigurationError):
        JobType(handler=send, **options)


def test_default_retry_policy_is_that_of_the_settings():
    assert JobType("a", send).retry_policy == get_settings().default_retry
    assert JobType("a", send, retry_policy=Constant(5)).retry_policy == Constant(5)


def test_binding_error_names_the_job_type():
    with pytest.raises(InvalidArguments, match=mentioning("shop.send", "order_id")):
        JobType("shop.send", send).bind((), {})


@pytest.mark.parametrize("handler", [dict, 5], ids=str)
def test_handler_without_readable_signature_is_rejected(handler):
    with pytest.raises(ConfigurationError, match=mentioning(repr(handler), "signature")):
        JobType(name="shop.strange", handler=handler)


def produce():
    yield 1


async def stream():
    yield 1


@pytest.mark.parametrize("handler", [produce, stream])
def test_generator_function_is_rejected_as_handler(handler):
    with pytest.raises(ConfigurationError, match=mentioning(handler.__name__, "yield")):
        JobType(name="shop.strange", handler=handler)


@pytest.mark.parametrize("handler", [lambda ctx, jobs: 0, lambda jobs, ctx=None: 0, lambda jobs, more: 0, lambda: 0])
def test_chunked_handler_must_take_only_jobs(handler):
    with pytest.raises(ConfigurationError, match=mentioning("crm.push", "(jobs)", ".ctx")):
        JobType("crm.push", handler, chunk=10, arguments=dict)
