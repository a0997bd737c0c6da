"""``python -m fleet.deploy SECONDS`` enqueues a long job with the new code, and two that must wait for its process."""

import sys
import time
from importlib import import_module

import django

from django_pgbroker import JobState


def main(seconds):
    django.setup()
    jobs = import_module("fleet.jobs")
    long_job = jobs.render.enqueue(float(seconds))
    while long_job.status() is JobState.PENDING:
        time.sleep(0.5)
    time.sleep(5)
    jobs.render.enqueue(0)
    jobs.welcome.enqueue(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
