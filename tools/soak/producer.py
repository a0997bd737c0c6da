"""The producer process, which enqueues as fast as the backlog and the rate cap allow."""

import ctypes
import time
import traceback

from django.db import Error, connection

from django_pgbroker import enqueue_many
from tools.soak.jobs import TENANTS, make_arguments, register

_BATCH = 1000
_SINGLES_PER_BATCH = 5


class Counters(ctypes.Structure):
    """Shared memory. The controller writes ``limit`` and ``should_stop``, and the producer writes the rest."""

    _fields_ = (
        ("limit", ctypes.c_int64),
        ("should_stop", ctypes.c_bool),
        ("enqueued", ctypes.c_int64),
        ("failed", ctypes.c_int64),
        ("busy_seconds", ctypes.c_double),
    )


def produce(counters: Counters, rate: float | None) -> None:
    """Enqueue the serial numbers below ``counters.limit`` in order."""
    work = register()
    tenants = [work.using(tenant=name) for name in TENANTS]
    batch = min(int(rate / 5) + 2, _BATCH) if rate else _BATCH
    calls = 0
    while not counters.should_stop:
        calls += 1
        first, started = counters.enqueued, time.monotonic()
        serials = range(first, min(first + (1 if calls % (_SINGLES_PER_BATCH + 1) else batch), counters.limit))
        if not serials:
            time.sleep(0.02)
            continue
        try:
            if len(serials) == 1:
                tenants[first % len(tenants)].enqueue(**make_arguments(first))
            else:
                enqueue_many(tenants[serial % len(tenants)].s(**make_arguments(serial)) for serial in serials)
        except Error:
            traceback.print_exc()
            counters.failed += len(serials)
            connection.close()
            time.sleep(1)
            continue
        seconds = time.monotonic() - started
        counters.busy_seconds += seconds
        counters.enqueued = serials.stop
        if rate:
            time.sleep(max(len(serials) / rate - seconds, 0))
