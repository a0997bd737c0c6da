"""Functions that tests declare as tasks. Django requires them to be at module level."""

import asyncio
from functools import wraps

from django.contrib.auth import get_user_model

from django_pgbroker import JobHandle, Snooze, current_job
from tests.django_tasks_backend.api import signals


def add(a: int, b: int = 1):
    return a + b


def echo(first=None, /, ctx=None, *args, **kwargs):
    return first, ctx, args, kwargs


def größe():  # noqa: PLC2401
    return 1


def supply_client(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return function("client", *args, **kwargs)

    return wrapper


@supply_client
def wrapped(client, url):
    return client, url


received = []


def receive(task_result, **kwargs):
    received.append(task_result)


def connect_receiver(items):
    signals.task_finished.connect(receive)
    items.clear()


def flaky(context, failures):
    if context.attempt <= failures:
        raise ValueError(f"attempt {context.attempt}")
    result = context.task_result
    return result.id, result.status, context.attempt, len(result.errors)


async def async_flaky(context, failures):
    await asyncio.sleep(0)
    return flaky(context, failures)


async def hang():
    await asyncio.Event().wait()


async def cancel_itself():
    await JobHandle(current_job().id).acancel(actor="test")
    await asyncio.Event().wait()


def snooze_once(context):
    if current_job().cursor is None:
        current_job().save_cursor(1)
        return Snooze(1)
    return context.attempt


def return_set():
    return {1}


def find_nobody():
    get_user_model().objects.get(username="nobody")


def send_email(subject):
    raise ConnectionRefusedError
