"""Races between the sidecar's offers and the answers of Celery's main process, on a simulated clock."""

import random
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from django_pgbroker.contrib.celery.consumer import pool, step
from django_pgbroker.contrib.celery.consumer.link import Capacity, Deliver, Finished, Link
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.states import JobState, Outcome
from tests.worker.claims import make_claim

TASKS = list(range(1, 101))


class Sidecar(pool.CeleryPool):
    """Has tasks with ``acks_late``, and no database."""

    def __init__(self, link):
        state = Mock()
        self.outcomes = []
        state.inbox.put = self.outcomes.append
        super().__init__(link, Mock(), state, Mock(find_stop=lambda token: None), lambda claim: True)

    def _is_at_most_once(self, claim):
        return False

    def _find_refusal(self, claim):
        return None

    def _load(self, claim, claims):
        return Deliver(claim, None, False)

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
        link.setblocking(False)
        link.send(Capacity(slots, takes_offers=True))

    def _update_capacity(self):
        pass

    def _deliver(self, link, task):
        self.started.append(task.claim.id)
        self._deliveries[task.claim.id] = SimpleNamespace(tag=task.claim.id, claim=task.claim, link=link)

    def take_turn(self):
        self._read(*self._links)
        self._flush_links()

    def finish_task(self):
        if delivery := next(iter(self._deliveries.values()), None):
            ids = delivery.claim.id, delivery.claim.lease_token
            self._finish(delivery, Finished(AttemptResult(*ids, Outcome.COMPLETED, JobState.COMPLETED, 0, 1000)))
            self._flush_links()


def run_tasks(slots, seed, monkeypatch):
    """Let the two processes take random turns. Return the tasks that have started, and those that were reported."""
    chance, clock = random.Random(seed), SimpleNamespace(now=0.0)
    for module in (pool, step):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: clock.now))
    first, second = Link.pair()
    sidecar, main = Sidecar(first), MainProcess(second, slots)
    with closing(first), closing(second), closing(sidecar._waker), closing(sidecar._wakeups):
        sidecar.give([make_claim(number, has_begun=False) for number in TASKS])
        while len(sidecar.outcomes) < len(TASKS) and clock.now < 60:
            clock.now += chance.uniform(0, 0.008)
            chance.choice([sidecar.take_turn, main.take_turn, main.finish_task])()
    return main.started, [each.job_id for each in sidecar.outcomes]


@pytest.mark.parametrize("seed", range(10))
def test_one_slot_starts_its_tasks_in_order(seed, monkeypatch):
    assert run_tasks(1, seed, monkeypatch) == (TASKS, TASKS)


@pytest.mark.parametrize("seed", range(10))
def test_several_slots_start_and_report_each_task_once(seed, monkeypatch):
    assert list(map(sorted, run_tasks(3, seed, monkeypatch))) == [TASKS, TASKS]
