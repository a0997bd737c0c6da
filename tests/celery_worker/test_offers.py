"""Races between the sidecar's offers and the answers of Celery's main process, on a simulated clock."""

import random
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from django_pgbroker.contrib.celery.consumer import pool, step
from django_pgbroker.contrib.celery.consumer.link import Capacity, Deliver, Finished, Link, OfferResult
from django_pgbroker.contrib.celery.consumer.tickets import Start
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.states import JobState, Outcome
from tests.worker.claims import make_claim

TASKS = list(range(1, 101))


class Sidecar(pool.CeleryPool):
    """Has tasks with ``acks_late``, and no database."""

    def __init__(self, link):
        state = Mock()
        self.outcomes, self.answers = [], set()
        state.deliver = self.outcomes.append
        super().__init__(link, Mock(), state, Mock(find_stop=lambda token: None), lambda claim: True, tickets=Mock())

    def _is_at_most_once(self, claim):
        return False

    def _load(self, claim, claims):
        self._tickets[claim.lease_token] = None
        return Deliver(Start(claim, None, "default", False, None), None, False)

    def _handle(self, message):
        if isinstance(message, OfferResult):
            self.answers.add("accepted" if message.is_accepted else "declined")
        super()._handle(message)

    def take_turn(self):
        self._listen(0)
        self._fill_slots()
        self._offer()
        self._report(float("inf"))


class MainProcess(step.JobConsumer):
    """Records the tasks instead of passing them to Celery."""

    def __init__(self, link, slots):
        super().__init__(None)
        self._links, self._capacity, self._is_flushed_by_loop = [link], slots, True
        self.started = []
        link.send(Capacity(slots, takes_offers=True))

    def _update_capacity(self):
        pass

    def _deliver(self, link, task):
        self.started.append(task.claim.id)
        self._deliveries[task.claim.id] = SimpleNamespace(tag=task.claim.id, claim=task.claim, link=link)

    def take_turn(self):
        self.poll(0)
        self._flush_links()

    def finish_task(self):
        if delivery := next(iter(self._deliveries.values()), None):
            ids = delivery.claim.id, delivery.claim.lease_token
            self._finish(delivery, Finished(AttemptResult(*ids, Outcome.COMPLETED, JobState.COMPLETED, 0, 1000)))
            self._flush_links()


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=0.0)
    for module in (pool, step):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: clock.now))
    return clock


@pytest.fixture
def processes(slots, clock):
    first, second = Link.pair()
    sidecar, main = Sidecar(first), MainProcess(second, slots)
    sidecar.give([make_claim(number, has_begun=False) for number in TASKS])
    with closing(first), closing(second), closing(sidecar._waker), closing(sidecar._wakeups):
        yield sidecar, main


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize("slots", [1, 3])
def test_each_task_runs_once_and_one_slot_keeps_their_order(processes, clock, slots, seed):
    (sidecar, main), chance = processes, random.Random(seed)
    while len(sidecar.outcomes) < len(TASKS) and clock.now < 60:
        clock.now += chance.uniform(0, 0.008)
        chance.choice([sidecar.take_turn, main.take_turn, main.finish_task])()

    assert (main.started if slots == 1 else sorted(main.started)) == TASKS
    assert [each.job_id for each in sidecar.outcomes] == main.started
    assert sidecar.answers == {"accepted", "declined"}


@pytest.mark.parametrize("slots", [1, 3])
def test_offers_behind_a_slow_task_return_to_the_backlog_when_they_expire(processes, clock):
    sidecar, main = processes
    for turn in [sidecar.take_turn, main.take_turn, main.finish_task] * 20 + [sidecar.take_turn, main.take_turn]:
        turn()
    assert len(main.started) + sidecar.backlog_size < len(TASKS)

    for _ in range(3):
        clock.now += 0.05
        sidecar.take_turn()
        main.take_turn()
    assert sorted(main.started + [claim.id for claim in sidecar.take_backlog()]) == TASKS
