"""Run a job on the test's thread and connections as if on a worker, and restore their state afterwards."""

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

from django.conf import settings
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.utils import timezone, translation

from django_pgbroker.runtime.db.django_connections import leave_tenant_schema
from django_pgbroker.testing.savepoints import simulate_autocommit
from django_pgbroker.worker.handlers.hygiene import replace_asyncio_thread

# The role comes first, because it decides which of the other settings may be changed.
_READ_SETTINGS = """
select 'role', current_setting('role')
union all
select name, setting from pg_settings where context in ('user', 'superuser')
"""


@contextmanager
def worker_environment() -> Iterator[None]:
    """Run the block in autocommit mode and with the default language and time zone, as a worker would."""
    wrappers = [each for each in connections.all(initialized_only=True) if each.connection is not None]
    in_transaction = [each for each in wrappers if each.in_atomic_block]
    with ExitStack() as stack:
        stack.enter_context(translation.override(settings.LANGUAGE_CODE))
        stack.enter_context(timezone.override(None))
        for wrapper in wrappers:
            if wrapper.vendor == "postgresql":
                stack.enter_context(preserve_settings(wrapper))
            if restore := leave_tenant_schema(wrapper):
                stack.callback(restore)
        for wrapper in in_transaction:
            stack.enter_context(simulate_autocommit(wrapper))
        stack.enter_context(_share_with_asyncio(in_transaction))
        yield


@contextmanager
def preserve_settings(wrapper: BaseDatabaseWrapper) -> Iterator[None]:
    """Undo SET, and also SET LOCAL, which outlives a savepoint."""
    raw = wrapper.connection
    before = raw.execute(_READ_SETTINGS).fetchall()
    try:
        yield
    finally:
        if wrapper.connection is raw and not raw.closed:
            after = dict(raw.execute(_READ_SETTINGS).fetchall())
            for name, value in before:
                if after.get(name, value) != value:
                    raw.execute("select set_config(%s, %s, false)", [name, value])


@contextmanager
def _share_with_asyncio(wrappers: Sequence[BaseDatabaseWrapper]) -> Iterator[None]:
    """Share the connections with the thread that runs queries under ``asyncio.run()``.

    A connection of its own would wait for the test's locks.
    """
    is_started = False

    def start() -> None:
        nonlocal is_started
        is_started = True
        for wrapper in wrappers:
            wrapper.inc_thread_sharing()
            connections[wrapper.alias] = wrapper

    def stop() -> None:
        for wrapper in wrappers:
            wrapper.dec_thread_sharing()
            del connections[wrapper.alias]
        connections.close_all()

    with ThreadPoolExecutor(1, initializer=start) as thread, replace_asyncio_thread(thread):
        try:
            yield
        finally:
            if is_started:
                thread.submit(stop).result()
