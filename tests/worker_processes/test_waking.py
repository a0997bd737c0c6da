"""The jobs of a responder that has failed don't wait for a poll."""

import signal

from django_pgbroker.models import Worker
from tests.maintenance.waiting import wait_until
from tests.worker_processes import jobs

RARE_POLLS = {"POLL_MIN_SECONDS": 60, "POLL_MAX_SECONDS": 600, "HEARTBEAT_SECONDS": 30}


def test_a_worker_takes_over_from_one_that_is_killed_and_one_that_is_frozen(start, tracker):
    killed, frozen, _ = [start(settings=RARE_POLLS, wait=False) for _ in range(3)]
    wait_until(lambda: Worker.objects.filter(wake_groups__isnull=False).count() == 3, "all have joined", seconds=60)
    killed.send(signal.SIGKILL)
    frozen.freeze()
    for number in range(1, 5):
        handle = tracker.enqueue(jobs.quick)
        handle.wait(timeout=30)
        assert tracker.count("done") == number
