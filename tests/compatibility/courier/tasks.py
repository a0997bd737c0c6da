"""Celery tasks."""

from mailroom.celery import app
from mailroom.tasks import record, wait_until_fixed


@app.task(name="retry_and_wait", bind=True)
def retry_and_wait(self, label):
    """The test kills the worker between ``retry()`` and the end of the first attempt."""
    if self.request.retries:
        return record(label)
    try:
        raise self.retry(countdown=0)
    finally:
        wait_until_fixed("first attempt")


@app.task(name="unrecorded", keep="failures")
def unrecorded(label):
    return record(label)
