"""The cheaper claims of a quiet queue take only jobs that a general poll would take, and leave none waiting."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from django.db import connections, transaction

from django_pgbroker import JobState
from django_pgbroker.domain.limits.rules import LimitScope
from django_pgbroker.domain.states import Outcome
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.limits.admission import send_lock_freed_keys
from django_pgbroker.worker.cycle import PollResult, run_cycle
from django_pgbroker.worker.fetching.bounds import Start
from django_pgbroker.worker.fetching.poller import Poll
from django_pgbroker.worker.fetching.schedule import Share
from django_pgbroker.worker.fetching.shortcuts import Shortcut
from tests.limit_enforcement.claimers import ids, keys_of, override
from tests.store.jobs import completed, result
from tests.store.test_backlog_statements import BREAKER

pytestmark = pytest.mark.oldest

UNUSUAL = [
    "update pgbroker.job set lapses = 1",
    "update pgbroker.job set suspicion = 1",
    "update pgbroker.job set expires_at = now()",
    "with new as (insert into pgbroker.job_type (name) values ('tests.not_declared') returning id)"
    " update pgbroker.job set job_type_id = (select id from new)",
    "update pgbroker.job_payload set version = 3",
    "update pgbroker.queue set paused_at = now()",
    "update pgbroker.job_type set quarantined_at = now()",
    "update pgbroker.worker set registration = gen_random_uuid()",
    (BREAKER % (0, 1, "")).format(),
]


@pytest.fixture
def plain(declare):
    return declare("tests.plain")(lambda: None)


@pytest.fixture
def step(declare):
    return declare("tests.step", sequence_key="{account}")(lambda account=1: None)


@pytest.fixture
def worker(plain, step, connect):
    return connect()


def force(worker, shortcut, free=10):
    return Poll(worker.poller, 10, free, Start(), None, is_woken=False, due_lower_bound=0.0, shortcut=shortcut)


def claim_only_job(worker, *, is_responder=False):
    poll = force(worker, Shortcut.ONLY_JOB)._replace(batch=1, share=Share(1) if is_responder else None)
    return run_cycle(worker.session, (), [poll]).found[0].claims


def advance(worker, claims, finish=completed, free=10):
    poll = force(worker, Shortcut.SUCCESSORS, free)
    report = run_cycle(worker.session, [*map(finish, claims)], [poll], freed_keys=keys_of(claims))
    worker.woken = report.woken_queues
    return report.found[0].claims


def cycle(worker, now, finished=(), *, is_woken=False):
    """Run the poll that the poller chooses, and let it learn from the result."""
    if is_woken:
        worker.poller.wake(now, is_notified=True)
    worker.session.expect_limited_jobs({claim.queue_id for claim in finished}, now)
    poll = worker.poller.poll(10, now)
    [found] = run_cycle(worker.session, [*map(completed, finished)], [poll], freed_keys=keys_of(finished)).found
    found.update_poller(now)
    return poll.shortcut, found.claims


def test_the_only_job_is_leased_as_by_a_general_claim(worker, plain, move_clock):
    plain.using(tenant="acme", correlation_id="c").enqueue()
    plain.using(delay=3600).enqueue()
    move_clock("0 s", stands_still=True)
    claims = []
    for shortcut in (None, Shortcut.ONLY_JOB):
        with worker.session.gateway.connection.transaction(force_rollback=True):
            [claim] = PollResult(worker.session, force(worker, shortcut)).claims
            claims.append(claim._replace(lease_token=0, claim_seconds=0))

    assert claims[0] == claims[1]


@pytest.mark.parametrize("change", [*UNUSUAL, "update pgbroker.job set sequence_id = 1"])
def test_an_unusual_job_is_left_to_the_general_claim(worker, plain, rows, change):
    handle = plain.enqueue()
    rows.run(change)

    assert claim_only_job(worker) == claim_only_job(worker, is_responder=True) == []
    assert handle.status() is JobState.PENDING


@pytest.mark.parametrize("delay", [None, 0.5])
def test_a_second_job_needs_a_general_claim(worker, plain, delay):
    plain.enqueue()
    plain.using(delay=delay).enqueue()

    assert claim_only_job(worker) == []


def test_two_responders_each_take_one_of_two_jobs_in_order(worker, plain, connect):
    other, second, first = connect(), plain.enqueue(), plain.using(priority=5).enqueue()

    with worker.session.gateway.transaction():
        [claim] = claim_only_job(worker, is_responder=True)
        assert (claim.id, claim.left_behind) == (first.id, 1)
        assert ids(claim_only_job(other, is_responder=True)) == [second.id]


def test_a_responder_leaves_a_burst_to_its_check(worker, plain):
    plain.enqueue_many([{}] * 3)

    assert claim_only_job(worker, is_responder=True) == []


def test_a_job_for_newer_code_is_not_a_second_job(worker, plain, rows):
    plain.enqueue()
    rows.run("update pgbroker.job_payload set version = 3")
    handle = plain.enqueue()

    assert [(each.id, each.left_behind) for each in claim_only_job(worker)] == [(handle.id, 0)]


def test_a_job_does_not_pass_an_unusual_one(worker, plain, step):
    step.enqueue(), plain.enqueue()

    assert claim_only_job(worker, is_responder=True) == []


def test_a_responder_does_not_split_a_chunk(worker, plain):
    plain.enqueue_many([{}] * 2)
    poll = force(worker, Shortcut.ONLY_JOB)._replace(share=Share(1))

    assert run_cycle(worker.session, (), [poll]).found[0].claims == []


def test_a_fair_queue_chooses_among_several_jobs(worker, plain, rows):
    plain.enqueue_many([{}] * 2)
    rows.run("update pgbroker.job set fair_tenant_id = tenant_id")

    assert claim_only_job(worker, is_responder=True) == []


def test_two_workers_do_not_get_the_same_job(worker, plain, connect):
    other, handle = connect(), plain.enqueue()

    with worker.session.gateway.transaction():
        assert ids(claim_only_job(worker)) == [handle.id]
        assert claim_only_job(other) == []
    assert claim_only_job(other) == []


def test_a_new_limit_applies_to_both_shortcuts(worker, plain, step):
    step.enqueue_many([{}] * 2)
    claims = worker.poll()
    override(LimitScope.QUEUE, "default", 0)
    single = plain.enqueue()
    assert claim_only_job(worker) == []

    single.cancel(actor="ada")
    assert advance(worker, claims) == []


def test_single_wakes_use_the_shortcut_until_it_misses(worker, plain):
    used = []
    for now in (10.0, 10.1, 10.2, 10.3):
        handle = plain.enqueue()
        shortcut, claims = cycle(worker, now, is_woken=True)
        assert ids(claims) == [handle.id]
        used.append(shortcut)
    assert used == [None, None, None, Shortcut.ONLY_JOB]

    handles = plain.enqueue_many([{}] * 2)
    assert cycle(worker, 10.4, is_woken=True) == (Shortcut.ONLY_JOB, [])
    assert (worker.poller.next_poll_at, worker.poller.is_empty) == (10.4, False)
    assert ids(cycle(worker, 10.4)[1]) == ids(handles)


def test_a_trickle_of_jobs_does_not_postpone_the_general_poll(worker, plain):
    used = []
    for number in range(7):
        plain.enqueue()
        used.append(cycle(worker, 10 + number * 0.4, is_woken=True)[0])

    assert used[3:] == [*[Shortcut.ONLY_JOB] * 3, None]


def test_sequences_advance_in_order_and_keep_their_keys(worker, step, connect):
    handles = step.enqueue_many([{"account": number % 2} for number in range(6)])
    other, claims = connect(), worker.poll()

    for expected in (handles[2:4], handles[4:]):
        claims = advance(worker, claims)
        assert (ids(claims), worker.woken) == (ids(expected), [])
        assert all(claim.has_begun and claim.attempt == 1 for claim in claims)
        assert (other.sweep(), other.poll()) == (0, [])


@pytest.mark.parametrize("change", UNUSUAL)
def test_an_unusual_successor_is_woken_instead(worker, step, rows, change):
    _, second = step.enqueue_many([{}] * 2)
    claims = worker.poll()
    rows.run(change)

    assert (advance(worker, claims), worker.woken) == ([], ["default"])
    assert second.status() is JobState.PENDING


def test_a_successor_in_another_queue_is_woken(worker, step, connect):
    other = connect("other")
    _, second = step.enqueue(), step.using(queue="other").enqueue()
    claims = worker.poll()
    assert other.poll() == []

    assert (advance(worker, claims), worker.woken) == ([], ["other"])
    assert other.claim() == [second.id]


def test_a_successor_without_a_free_slot_is_woken(worker, step):
    handles = step.enqueue_many([{"account": number % 2} for number in range(4)])

    assert len(advance(worker, worker.poll(), free=1)) == 1
    assert {each.status() for each in handles[2:]} == {JobState.RUNNING, JobState.PENDING}


def test_a_successor_does_not_pass_a_more_urgent_job(worker, step, plain):
    step.enqueue_many([{}] * 2)
    claims = worker.poll()
    urgent = plain.using(priority=100).enqueue()

    assert advance(worker, claims) == []
    assert ids(worker.poll(1)) == [urgent.id]


@pytest.mark.parametrize(
    "finish",
    [
        lambda claim: result(claim, Outcome.FAILED, JobState.SCHEDULED),
        lambda claim: completed(claim._replace(lease_token=1)),
    ],
    ids=["retry", "stale token"],
)
def test_a_successor_waits_for_an_unfinished_job(worker, step, finish):
    _, second = step.enqueue_many([{}] * 2)

    assert advance(worker, worker.poll(), finish) == []
    assert second.status() is JobState.PARKED


def test_a_late_commit_waits_for_the_running_successor_and_then_goes_first(worker, step, connect):
    def enqueue_three():
        try:
            return step.enqueue_many([{}] * 3)
        finally:
            connections.close_all()

    other = connect()
    with ThreadPoolExecutor(1) as pool, transaction.atomic():
        late = step.enqueue()
        _, second, third = pool.submit(enqueue_three).result(60)
        first = worker.poll()
        running = advance(worker, first)
        assert ids(running) == [second.id]

    assert advance(other, first) == other.poll() == []
    assert ids(running := advance(worker, running)) == [late.id]
    assert ids(advance(worker, running)) == [third.id]


def test_another_worker_cannot_overrun_an_uncommitted_successor(worker, step, connect):
    other, gateway = connect(), worker.session.gateway
    _, second = step.enqueue_many([{}] * 2)
    [first] = worker.poll()

    with gateway.transaction():
        acknowledge_jobs(gateway, [completed(first)])
        send_lock_freed_keys(gateway, first.key_ids)
        assert ids(PollResult(worker.session, force(worker, Shortcut.SUCCESSORS)).claims) == [second.id]
        third = step.enqueue()
        assert other.poll() == []

    assert other.poll() == []
    assert third.status() is JobState.PARKED


def test_maintenance_wakes_the_successor_after_a_crash_before_the_wake(worker, step, monkeypatch):
    _, second = step.enqueue_many([{}] * 2)
    claims = worker.poll()
    with monkeypatch.context() as patch:
        patch.setattr("django_pgbroker.worker.cycle.send_wake_parked_jobs", lambda *_, **__: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            advance(worker, claims, free=0)

    assert worker.sweep() == 1
    assert worker.claim() == [second.id]


def test_a_poller_follows_a_sequence_between_general_polls(worker, step):
    handles = step.enqueue_many([{}] * 7)
    cycle(worker, 10.0)
    _, claims = cycle(worker, 10.0)
    used = []
    for now, handle in zip((10.001, 10.002, 10.003, 10.7, 10.701, 10.702), handles[1:], strict=True):
        shortcut, claims = cycle(worker, now, claims, is_woken=now == 10.701)
        assert ids(claims) == [handle.id]
        used.append(shortcut is Shortcut.SUCCESSORS)
    assert used == [False, True, True, False, False, True]

    assert cycle(worker, 10.703, claims) == (Shortcut.SUCCESSORS, [])
    assert worker.poller.next_poll_at == 10.703
    assert cycle(worker, 10.703) == (None, [])
    assert worker.poller.is_empty
