"""Let a request wait for a connection where the site and its worker share a tight limit.

PostgreSQL counts a closed connection until its process has exited. So even a site that fits its limit would fail a
request now and then. Django has no hook for a refused connection, so such a request connects before its view runs.
"""

import math
import sys
import time
from contextlib import closing, suppress

from django.core.signals import got_request_exception
from django.db import DEFAULT_DB_ALIAS, Error, connections

from django_pgbroker.runtime.clocks import BackoffTimer
from django_pgbroker.runtime.db.connections import is_out_of_connections
from django_pgbroker.runtime.db.shared_sessions import read_limits

#: How long a request waits for the server to have a free connection.
WAIT_SECONDS = 5.0

#: A limit of at most this many connections is always tight. A higher one is tight for a while after a refusal.
_TIGHT_LIMIT = 30
_TIGHT_SECONDS = 60.0


class ConnectionWait:
    """Knows whether the limit of the ``default`` database is tight. It counts as tight until it has been read."""

    def __init__(self) -> None:
        self._is_low = True
        self._refused_at = -math.inf
        got_request_exception.connect(self._note_refusal)

    def read_limit(self) -> None:
        """Call this in a background thread."""
        connection, limits = connections[DEFAULT_DB_ALIAS], []
        with suppress(Exception), closing(connection):  # The worker starts next, and reports what is wrong.
            if self.wait():
                limits = [each.allowed for each in read_limits(DEFAULT_DB_ALIAS)[1]]
        self._is_low = any(each <= _TIGHT_LIMIT for each in limits)

    def wait(self) -> bool:
        """Connect if the limit is tight, and return whether that worked. The view may not need the database."""
        if not self._is_low and time.monotonic() > self._refused_at + _TIGHT_SECONDS:
            return False
        connection = connections[DEFAULT_DB_ALIAS]
        if connection.vendor != "postgresql" or connection.settings_dict["OPTIONS"].get("pool"):
            return False
        until, backoff = time.monotonic() + WAIT_SECONDS, BackoffTimer(first_seconds=0.02, cap_seconds=0.2)
        while True:
            try:
                connection.ensure_connection()
                return True
            except Error:
                if not self._note_refusal() or time.monotonic() >= until:
                    return False
            time.sleep(backoff.next_seconds())

    def _note_refusal(self, **_: object) -> bool:
        """Return whether the exception that is being handled is a refusal for the limit."""
        if (error := sys.exception()) is None or not is_out_of_connections(error):
            return False
        self._refused_at = time.monotonic()
        return True
