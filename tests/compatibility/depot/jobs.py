"""Job handlers."""

from pathlib import Path

from mailroom.tasks import record, wait_until_fixed

from django_pgbroker import Snooze, job


@job("depot.pay", queue="jobs", at_most_once=True)
def pay(label):
    return wait_until_fixed(label)


@job("depot.snooze", queue="jobs")
def snooze(label):
    if not Path("fixed").exists():
        raise Snooze(3600)
    return record(label)
