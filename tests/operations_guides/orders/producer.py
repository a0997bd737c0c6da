"""Producers that the tests run with ``manage.py shell``."""

import os
import signal
import sys
import time
from secrets import token_hex

from django.db import Error, connection, transaction

from .jobs import charge, email, noop, record


def place_orders():
    """Print each order after its commit, until SIGTERM or the end of the test process."""
    signals, parent = [], os.getppid()
    signal.signal(signal.SIGTERM, lambda *_: signals.append(1))
    while not signals and os.getppid() == parent:
        order = token_hex(16)
        try:
            with transaction.atomic():
                record("orders", order)
                email.enqueue(order=order)
                charge.enqueue(order=order)
        except Error as error:
            sys.stdout.write(f"ERROR {error}\n")
            connection.close()
        else:
            sys.stdout.write(f"committed {order}\n")
        time.sleep(0.02)


def enqueue_noops(count, argument_bytes):
    for _ in range(count):
        noop.enqueue(text=token_hex((argument_bytes - 20) // 2))  # JSONB needs about 20 bytes for the rest.
