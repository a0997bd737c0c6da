"""Jobs for the worker processes. Tests don't import this module."""

import os
import signal

from django.db import transaction

from django_pgbroker import job
from django_pgbroker.operations.enqueue import forwarder


@job("primaries.bounce")
def bounce(queues, number=0):
    if queues:
        with transaction.atomic():
            bounce.using(queue=queues[0]).enqueue(queues[1:])


def store_and_die(jobs, store=forwarder.store_as_tenants):
    store(jobs)
    os.kill(os.getpid(), signal.SIGKILL)


if os.environ.get("DIE_AFTER_FORWARDING"):
    forwarder.store_as_tenants = store_and_die
