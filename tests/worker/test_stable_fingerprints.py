"""Operators mute and quarantine errors by fingerprint, so changing one of these needs an upgrade step."""

import asyncio
from importlib.util import find_spec

import pytest
from asgiref.sync import sync_to_async
from django.db import connection

from django_pgbroker import JobFailed
from django_pgbroker.domain.failures.fingerprint import HANDLER_CALLERS
from django_pgbroker.domain.validation import write_fingerprint
from django_pgbroker.models import DeadLetter
from django_pgbroker.worker.pools.process.child import MainRegion


def open_transaction():
    connection.cursor().execute("begin")


async def open_transaction_in_async_handler():
    await sync_to_async(open_transaction)()


def open_transaction_under_asyncio_run():
    asyncio.run(open_transaction_in_async_handler())


def return_generator():
    return (number for number in range(3))


def read_failed_result():
    raise JobFailed(7, "dead", "ValueError", "No such order.")


def lose_payload():
    pass


@pytest.mark.parametrize(
    ("handler", "fingerprint"),
    [
        (open_transaction, "24e86dd5400f6a34"),
        (open_transaction_in_async_handler, "4710582b7bef5298"),
        (open_transaction_under_asyncio_run, "2a5768c84bc4d2cb"),
        (return_generator, "04386ac9d2bbf1e8"),
        (read_failed_result, "408229edaec09dda"),
        (lose_payload, "36056b306a45b714"),
    ],
)
def test_fingerprint_is_unchanged(declare, run_until_empty, handler, fingerprint):
    handle = declare(max_attempts=1)(handler).enqueue()
    if handler is lose_payload:
        connection.cursor().execute("delete from pgbroker.job_payload")

    run_until_empty()

    assert write_fingerprint(DeadLetter.objects.get(pk=handle.id).fingerprint) == fingerprint


@pytest.mark.parametrize("module", HANDLER_CALLERS)
def test_the_modules_that_call_handlers_exist(module):
    assert find_spec(module)


def test_the_signal_handler_of_a_child_process_is_not_a_caller():
    """Its frame is the innermost one of an interrupted handler, so as a caller it would hide the handler's frames."""
    assert not MainRegion.__module__.startswith(HANDLER_CALLERS)
