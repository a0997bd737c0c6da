"""Drop an event that no monitor would receive, so that its sender needs no connection for the relay."""

import math
import time
from contextlib import suppress

import psycopg
from django.db import Error, connections
from psycopg.pq import TransactionStatus

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.connections import use_database
from django_pgbroker.runtime.clocks import read_uptime
from django_pgbroker.runtime.db.django_connections import transaction_status
from django_pgbroker.store.celery_messages import may_have_monitors

#: How long a process relies on one check.
_CHECK_SECONDS = 0.1

_checked_at, _has_monitor = -math.inf, True


def may_have_monitor() -> bool:
    """Check on the connection that has just stored the task. Without one, the relay has to find out."""
    global _checked_at, _has_monitor
    if (now := read_uptime()) - _checked_at >= _CHECK_SECONDS:
        found = True
        with suppress(Error, psycopg.Error):
            found = use_database(_check)
        _has_monitor, _checked_at = found, now
    return _has_monitor


def _check() -> bool:
    wrapper = connections[get_settings().database]
    is_usable = transaction_status(wrapper) in (TransactionStatus.IDLE, TransactionStatus.INTRANS)
    return not is_usable or may_have_monitors(wrapper.connection)


def wait_for_senders() -> None:
    """Call this after subscribing. Every event that is sent once it has returned reaches the monitor."""
    time.sleep(_CHECK_SECONDS)
