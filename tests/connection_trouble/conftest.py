"""Start both kinds of worker for the handlers in this package. ``pgbroker_worker`` serves the queue ``ours``."""

import pytest

from django_pgbroker import job
from django_pgbroker.models import Worker
from tests.celery_worker.conftest import app, site
from tests.maintenance.waiting import wait_until

__all__ = ["app", "site"]


@pytest.fixture
def start_workers(site):
    once = ["thread_once", "process_once", "async_once", "chunk_once", "thread_later", "async_later"]
    for name in ["thread", "process", "async", "atomic", "chunk", *once, "free", "in_full_pool"]:
        job(f"trouble.{name}")(lambda **_: None)  # This process only enqueues them.

    def start(*queues, slots=1, pool="prefork", **settings):
        settings["CELERY_IMPORTS"] = ["tests.connection_trouble.handlers"]
        count = Worker.objects.count() + len(queues)
        if "ours" in queues:
            flags = f"--queues ours --concurrency {slots} --child-processes {slots}"
            site.run("pgbroker_worker", *flags.split(), program=("manage.py",), **settings)
        if "theirs" in queues:
            site.start(f"-Q theirs -P {pool} -c {slots} --without-mingle --without-gossip", **settings)
            site.call("add", 1, 1, queue="theirs")  # It registers its queue after it is ready.
        wait_until(lambda: Worker.objects.count() == count, "the workers have registered")

    return start
