"""Make a web process that shares a small connection limit with a worker use it sparingly."""

import time
from functools import cache, wraps

import psycopg
from django.db.backends.base.base import BaseDatabaseWrapper

from django_pgbroker.runtime.clocks import BackoffTimer
from django_pgbroker.runtime.connections import is_out_of_connections
from django_pgbroker.runtime.network_timeouts import add_network_timeouts
from django_pgbroker.runtime.notifier import share_connections

#: How long a request waits for the server to have a free connection.
WAIT_SECONDS = 5.0


@cache
def adapt_connections() -> None:
    """Notify workers on the caller's connection, and retry Django's connections while the server has none left.

    PostgreSQL counts a closed connection until its process has exited. So a site that fits its limit exactly would
    still fail a request now and then.
    """
    add_network_timeouts()  # Requests share the settings and pools with jobs, so all processes get them alike.
    share_connections()
    connect = BaseDatabaseWrapper.connect

    @wraps(connect)
    def connect_or_wait(wrapper: BaseDatabaseWrapper) -> None:
        until, backoff = time.monotonic() + WAIT_SECONDS, BackoffTimer(first_seconds=0.02, cap_seconds=0.2)
        while True:
            try:
                return connect(wrapper)
            except psycopg.OperationalError as error:
                if not is_out_of_connections(error) or time.monotonic() >= until:
                    raise
            time.sleep(backoff.next_seconds())

    BaseDatabaseWrapper.connect = connect_or_wait  # type: ignore[method-assign,assignment]
