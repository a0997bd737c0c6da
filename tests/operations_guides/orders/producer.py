"""Producers that the tests run with ``manage.py shell``."""

import os
import signal
import sys
import time
from secrets import token_hex

from django.db import Error, connection, transaction

from .jobs import charge, email, noop, pack, record


def place_orders(pause=0.02, jobs=(email, charge)):
    """Print each order and its duration after its commit, until SIGTERM or the end of the test process."""
    signals, parent = [], os.getppid()
    signal.signal(signal.SIGTERM, lambda *_: signals.append(1))
    while not signals and os.getppid() == parent:
        order, started = token_hex(16), time.time()
        try:
            with transaction.atomic():
                record("orders", order)
                for job in jobs:
                    job.enqueue(order=order)
        except Error as error:
            sys.stdout.write(f"ERROR at {time.time():.3f}: {error}\n")
            connection.close()
        else:
            sys.stdout.write(f"committed {order} in {time.time() - started:.3f}\n")
        time.sleep(pause)


def place_orders_with_packing():
    """Keep a few handlers running at all times, so that every fault interrupts some."""
    place_orders(0.05, (email, charge, pack))


def enqueue_noops(count, argument_bytes):
    for _ in range(count):
        noop.enqueue(text=token_hex((argument_bytes - 20) // 2))  # JSONB needs about 20 bytes for the rest.
