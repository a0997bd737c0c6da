"""Test default job names, decorated handlers, and the Celery-style delay() and apply_async()."""

import inspect
from datetime import UTC, datetime
from functools import partial, update_wrapper, wraps

import pytest
from django.db import transaction

from django_pgbroker import ConfigurationError, InvalidArguments, InvalidOption, JobState, job
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import Execution, Job
from django_pgbroker.operations.setup.deploy_check import check_stored
from django_pgbroker.registry import registry
from django_pgbroker.testing import assert_enqueued
from tests.maintenance.waiting import wait_until


def send(client, order_id: int, note=""):
    return [client, order_id, note]


@pytest.mark.parametrize(
    ("decorator", "queue"), [(job, None), (job(), None), (job(queue="mail"), "mail"), (partial(job, queue="a"), "a")]
)
def test_the_name_defaults_to_the_dotted_path(decorator, queue):
    declared = decorator(send)

    assert registry.forget(f"{__name__}.send") is declared
    assert declared.queue == queue


@pytest.mark.parametrize("handler", [lambda: None, partial(send, "client")])
def test_an_anonymous_handler_needs_a_name(handler):
    with pytest.raises(ConfigurationError):
        job(handler)


def supplies_first(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return function("client", *args, **kwargs)

    return wrapper


def supplies_keyword(function):
    @wraps(function)
    async def wrapper(*args, **kwargs):
        return function(*args, client="client", **kwargs)

    return wrapper


def explicit(function):
    @wraps(function)
    def wrapper(order_id):
        return function("client", order_id)

    return wrapper


def consumes_context(function):
    @wraps(function)
    def wrapper(ctx, order_id, *args, **kwargs):
        return function("client" * ctx.attempt, order_id, *args, **kwargs)

    return wrapper


def consumes_keyword(function):
    @wraps(function)
    def wrapper(*args, account, **kwargs):
        return function(account, *args, **kwargs)

    return wrapper


def changes_kwargs(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        kwargs["client"] = kwargs.pop("account")
        return function(*args, **kwargs)

    return wrapper


class WrapperClass:
    def __init__(self, function):
        update_wrapper(self, function)

    def __call__(self, account, **kwargs):
        return self.__wrapped__(account, **kwargs)


def stacked(function):
    return transaction.atomic(supplies_first(transaction.atomic(function)))


def changes_args(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        args = ("client", *args)
        return function(*args, **kwargs)

    return wrapper


def unpacks_others(function, others=("client",)):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return function(*others, *args, **kwargs)

    return wrapper


def passes_on(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs)

    return wrapper


def supplies_to_unknown(function):
    return supplies_first(unpacks_others(function, others=()))


SUPPLYING = [supplies_first, supplies_keyword, explicit, consumes_context, stacked]


def test_a_decorator_can_supply_or_consume_arguments(declare, run_until_empty):
    def send_by_position(client, /, order_id, note=""):
        return send(client, order_id, note)

    handles = [declare(f"tests.{each.__name__}")(each(send)).enqueue(7) for each in (explicit, declares_signature)]
    handles += [
        declare(f"tests.keyword.{each.__name__}")(each(send)).enqueue(order_id=7)
        for each in (*SUPPLYING, changes_args, unpacks_others)
    ]
    handles += [
        declare(f"tests.position.{each.__name__}")(each(send_by_position)).enqueue(7, "")
        for each in (supplies_first, stacked, changes_args, unpacks_others, supplies_to_unknown)
    ]
    handles.append(declare("tests.consumes")(consumes_keyword(send)).enqueue(order_id=7, account="client"))

    run_until_empty()

    assert [each.result() for each in handles] == [["client", 7, ""]] * 15


@pytest.mark.parametrize("decorator", [supplies_first, supplies_keyword, stacked, passes_on, WrapperClass])
def test_a_call_that_leaves_out_an_argument_needs_keywords(declare, decorator):
    """Otherwise, the note could be stored unencrypted as ``order_id``."""
    declared = declare(sensitive=["note"])(decorator(send))

    for call in (declared.s, partial(assert_enqueued, declared)):
        with pytest.raises(InvalidArguments, match="keyword"):
            call(7, 8)
    assert declared.s("a", 7, note="b").arguments == {"client": "a", "order_id": 7, "note": "b"}


def test_a_context_manager_changes_no_check(declare):
    declared = declare()(transaction.atomic(send))

    assert declared.s("a", 7).arguments == {"client": "a", "order_id": 7}
    with pytest.raises(InvalidArguments):
        declared.s(order_id=7)


@pytest.mark.parametrize("decorator", [changes_kwargs, WrapperClass])
def test_a_stored_job_with_an_undeclared_argument_waits_until_it_is_declared(declare, start, decorator):
    stored = declare("tests.send", at_most_once=True)(lambda **_: None).enqueue(order_id=7, account="client")
    registry.forget("tests.send")
    declared = declare("tests.send", at_most_once=True)(wrapper := decorator(send))

    with pytest.raises(InvalidArguments, match="__signature__"):
        declared.enqueue(order_id=7, account="client")
    assert [each.level for each in check_stored("default").problems] == ["error"]
    worker = start()
    wait_until(lambda: Execution.objects.filter(outcome=Outcome.SNOOZED).exists(), "the job is postponed")
    assert worker.drain() == 0

    registry.forget("tests.send")
    wrapper.__signature__ = inspect.signature(lambda order_id, account: None)
    declare("tests.send", at_most_once=True)(wrapper)
    start()
    assert stored.wait(60) == ["client", 7, ""]


def test_the_deploy_check_warns_of_an_argument_that_only_a_decorator_could_supply(declare, broker_database):
    declared = declare()(passes_on(send))
    incomplete, _ = declared.enqueue(order_id=7), declared.enqueue("client", 7, "")

    assert [(each.level, each.job_ids) for each in check_stored("default").problems] == [("warning", [incomplete.id])]


def declares_signature(function):
    wrapper = supplies_first(function)
    wrapper.__signature__ = inspect.signature(partial(function, "client"))
    return wrapper


@pytest.mark.parametrize("decorator", [supplies_first, consumes_context, stacked, passes_on, declares_signature])
@pytest.mark.parametrize("arguments", [{"order_id": "7"}, {"order_id": 7, "nite": ""}])
def test_the_other_arguments_are_still_checked(declare, decorator, arguments):
    with pytest.raises(InvalidArguments):
        declare()(decorator(send)).s(**arguments)


def test_the_unique_key_of_a_wrapped_handler_leaves_out_none(declare, broker_database):
    """Stored keys depend on this."""
    declared = declare(unique=True)(passes_on(send))

    assert declared.enqueue(None, 7, "").id == declared.enqueue(order_id=7).id


def test_an_argument_that_a_decorator_takes_out_of_kwargs_keeps_its_position(declare):
    @wraps(send)
    def converts(**kwargs):
        return send(kwargs.pop("client").upper(), **kwargs)

    assert declare()(converts).s("a", 7, "").arguments == {"client": "a", "order_id": 7, "note": ""}


def test_delay_and_apply_async(declare, broker_database):
    declared, eta = declare()(send), datetime(2090, 1, 1, tzinfo=UTC)

    assert declared.delay("a", 1).status() is JobState.PENDING
    assert declared.apply_async(["a", 1], countdown=600).status() is JobState.SCHEDULED
    stored = Job.objects.get(pk=declared.apply_async(("a",), {"order_id": 2}, eta=eta, queue="mail").id)

    assert (stored.available_at, stored.queue.name) == (eta, "mail")
    assert stored.payload.arguments == {"client": "a", "order_id": 2}
    with pytest.raises(InvalidArguments):
        declared.apply_async("a1")
    with pytest.raises(InvalidOption):
        declared.apply_async(["a", 1], serializer="pickle")
