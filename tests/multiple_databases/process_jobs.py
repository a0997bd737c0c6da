"""Jobs for the worker processes. Tests don't import this module."""

import os
import signal

from django.db import transaction

from django_pgbroker import job
from django_pgbroker.models import Worker
from django_pgbroker.operations.enqueue import forwarder
from tests.maintenance.waiting import wait_until


@job("primaries.bounce")
def bounce(queues, number=0):
    if queues:
        with transaction.atomic():
            bounce.using(queue=queues[0]).enqueue(queues[1:])


@job("primaries.outlast")
def outlast():
    """Forward a job once the other database's worker has exited."""
    wait_until(Worker.objects.using("jobs").filter(stopped_at__isnull=False).exists, "the other worker exits")
    bounce(["reports", "default"])


def store_and_die(jobs, store=forwarder.store_as_tenants):
    store(jobs)
    os.kill(os.getpid(), signal.SIGKILL)


if os.environ.get("DIE_AFTER_FORWARDING"):
    forwarder.store_as_tenants = store_and_die
