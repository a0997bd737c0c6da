"""Celery tasks. Each appends its label to the file ``finished`` when it succeeds."""

import logging
import time
from pathlib import Path

import django_pgbroker

from .celery import app

logger = logging.getLogger(__name__)
logger.setLevel(logging.INFO)
if hasattr(django_pgbroker, "JobLogHandler"):  # Before 0.7.0, a job's log had the records of every logger.
    logger.addHandler(django_pgbroker.JobLogHandler())


def record(label):
    with Path("finished").open("a") as file:
        file.write(f"{label}\n")
    return label


@app.task(name="echo")
def echo(label, value=None):
    record(label)
    return value


@app.task(name="double")
def double(value, label):
    record(label)
    return 2 * value


@app.task(name="retry", bind=True)
def retry(self, label, page=1):
    """Retry with other arguments, which the job's cursor stores."""
    if not self.request.retries:
        raise self.retry(kwargs={"page": page + 1}, countdown=3600)
    record(label)
    return {"page": page, "retries": self.request.retries}


@app.task(name="broken")
def broken(label, error):
    logger.info("Opening %s", label)
    if not Path("fixed").exists():
        raise {"KeyError": KeyError, "ValueError": ValueError}[error](label)
    return record(label)


def wait_until_fixed(label):
    Path(f"started {label}").touch()
    while not Path("fixed").exists():
        time.sleep(0.02)
    return record(label)


@app.task(name="acks_early")
def acks_early(label):
    return wait_until_fixed(label)


@app.task(name="acks_late", acks_late=True)
def acks_late(label):
    return wait_until_fixed(label)
