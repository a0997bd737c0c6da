"""A worker uses the cheaper statements for a backlog, and falls back to the general ones for unusual jobs."""

import pytest

from django_pgbroker import JobState, cancel_job
from django_pgbroker.domain.records import PollStatus
from django_pgbroker.models import ArchivedJob, Job, JobPayload
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.worker import cycle
from django_pgbroker.worker.fetching import fetcher
from django_pgbroker.worker.fetching import poller as poller_module
from tests.worker.claims import make_claim


def poll(poller, now, found=100, begin=0, **columns):
    planned = poller.poll(100, now, begin)
    status = PollStatus(is_fair=False, limited=0, token_seconds=None) if not planned.is_prefetch else None
    poller.learn(planned, [make_claim(**columns)] * found, None, now, status)
    return planned


@pytest.fixture
def poller():
    poller = poller_module.QueuePoller("default", 1, 1, 0.01, 5.0)
    assert not poll(poller, 10).is_prefetch
    return poller


def test_a_backlog_gets_a_general_claim_every_second_and_for_free_slots(poller):
    assert [poll(poller, now).is_prefetch for now in (10.1, 10.9, 11, 11.1)] == [True, True, False, True]
    assert not poll(poller, 11.2, begin=1).is_prefetch


@pytest.mark.parametrize("found", [0, 99])
def test_short_prefetch_falls_back_to_general_claims_immediately(poller, found):
    assert poll(poller, 10.5, found).is_prefetch
    assert (poller.is_empty, poller.next_poll_at) == (False, 10.5)
    assert [poll(poller, now).is_prefetch for now in (10.5, 11.4, 11.5)] == [False, False, True]


def test_slow_prefetches_skip_the_head_of_the_index(poller):
    floors = [poll(poller, 10.1, claim_seconds=0.004, claim_order=50).lower_bound for _ in range(4)]
    assert [lower_bound > 0 for lower_bound in floors] == [False, False, False, True]


@pytest.fixture
def sent(monkeypatch, quick_settings):
    """Use the cheaper statements for batches of any size, and record the names of all statements."""
    monkeypatch.setattr(cycle, "_MANY_SUCCESSES", 1)
    monkeypatch.setattr(poller_module, "_LARGE_BATCH", 1)
    monkeypatch.setattr(poller_module, "_GENERAL_CLAIM_SECONDS", 600)
    names, send = [], Gateway.send
    monkeypatch.setattr(Gateway, "send", lambda self, name, params=None: names.append(name) or send(self, name, params))
    return names


def test_a_success_with_a_cancel_request_ends_as_cancelled(sent, declare, run_until_empty):
    @declare()
    def cancel_itself():
        cancel_job(handle.id, actor="test")

    handle = cancel_itself.enqueue()
    run_until_empty()
    assert handle.status() is JobState.CANCELLED
    assert [name for name in sent if "acknowledge" in name][:2] == ["acknowledge_successes", "acknowledge_jobs"]


def test_a_mixed_backlog_is_drained(sent, declare, run_until_empty, monkeypatch):
    monkeypatch.setattr(fetcher.Fetcher, "_share", lambda self, room, free, now: [self.pollers[0].poll(5, now, 0)])

    @declare(max_attempts=1)
    def invert(number):
        return 1 / (number % 10)

    ids = [invert.enqueue(number=number).id for number in range(40)]
    child = invert.using(depends_on=ids[7]).enqueue(number=1)
    JobPayload.objects.filter(job_id__in=ids[20:30]).update(version=2)
    run_until_empty()
    assert {"prefetch_jobs", "acknowledge_successes"} <= set(sent)
    assert set(Job.objects.values_list("id", flat=True)) == set(ids[20:30])
    assert set(ArchivedJob.objects.filter(state=JobState.DEAD).values_list("id", flat=True)) == {
        ids[0],
        ids[10],
        ids[30],
    }
    assert child.status() is JobState.COMPLETED
