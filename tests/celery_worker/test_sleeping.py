"""A worker with two pools, such as the sidecar, sleeps while one is full and the other has nothing to do."""

import math
from unittest.mock import Mock

import pytest

from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.worker.claims import InFlightJobs
from django_pgbroker.worker.fetching.fetcher import Dispatcher
from django_pgbroker.worker.fetching.poller import QueuePoller
from tests.worker.claims import make_claim

NOW = 100.0

#: When each pool's next poll is due. A full pool doesn't poll, so its time passes.
POLL_AT = {ExecutorKind.PROCESS: NOW - 1, ExecutorKind.THREAD: NOW + 3}


@pytest.mark.parametrize(
    ("full", "seconds"),
    [([], 0), ([ExecutorKind.PROCESS], 3), ([ExecutorKind.PROCESS, ExecutorKind.THREAD], math.inf)],
    ids=["none", "one", "both"],
)
def test_the_overdue_poll_of_a_full_pool_does_not_wake_the_worker(full, seconds):
    kinds = list(POLL_AT)
    pollers = [QueuePoller("default", 1, 1, 0.01, 5.0) for _ in kinds]
    for poller, kind in zip(pollers, kinds, strict=True):
        poller.kind, poller.schedule.claim_at = kind, POLL_AT[kind]
    options = Mock(capacity_of=lambda _: 1, position_of=lambda _: 0, kind_of=lambda job_type, _: job_type.kind)
    directory = Mock(job_types={number: Mock(kind=kind) for number, kind in enumerate(kinds)}, chunks={})
    session = Mock(options=options, directory=directory, kinds=kinds, pollers=pollers)
    options.settings.prefetch_limit = 100
    in_flight = InFlightJobs()
    in_flight.add(
        [make_claim(number + 1)._replace(queue_id=1, job_type_id=number) for number in map(kinds.index, full)]
    )
    dispatcher = Dispatcher(session, dict.fromkeys(kinds, Mock()), in_flight)

    assert dispatcher.seconds_to_next_claim(NOW) == seconds
