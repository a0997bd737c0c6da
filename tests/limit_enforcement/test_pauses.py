"""With ``pause_on_retry_after``, one job's ``Retry-After`` holds back the jobs that share its limit or breaker."""

from io import StringIO

import pytest
from django.core.management import call_command

from django_pgbroker import CircuitBreaker, Concurrency, JobState, RateLimit, Retry, Snooze
from django_pgbroker.domain.attempt_results import decide_after_error
from django_pgbroker.domain.errors import ConfigurationError, QuotaExceeded
from django_pgbroker.domain.failures.backoff import Exponential
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.failures.retry_after import find_pause
from django_pgbroker.models import Breaker, Execution, Job, LimitKey
from django_pgbroker.operations.limits.overview import read_limit_waits
from django_pgbroker.registry import registry
from django_pgbroker.runtime.declarations import sync_limits
from django_pgbroker.store.failures.breakers import Counts, record_breaker_counts
from django_pgbroker.store.limits.admission import prune_limit_keys
from django_pgbroker.worker.cycle import run_cycle
from tests.limit_enforcement.claimers import arguments_of, ids, keys_of
from tests.limit_enforcement.test_rates import at
from tests.maintenance.waiting import wait_until

__all__ = ["at"]

pytestmark = pytest.mark.oldest

LIMITS = [
    {"rate_limit": RateLimit(10, burst=5, key="{host}", name="api", cost="{count}", pause_on_retry_after=True)},
    {"concurrency": Concurrency(5, key="{host}", name="api", pause_on_retry_after=True)},
]


class Throttled(Exception):
    def __init__(self, seconds):
        self.headers = {"Retry-After": str(seconds)}


def call(host="a", count=1):
    pass


def throttle(worker, claim, seconds=15):
    result = decide_after_error(claim, Throttled(seconds), 0, Exponential())
    run_cycle(worker.session, [result], (), freed_keys=keys_of([claim]))


@pytest.mark.parametrize("limit", LIMITS)
def test_the_key_is_paused_for_every_worker_and_type(declare, connect, at, gateway, limit):
    job, other_job = (declare(f"tests.{name}", **limit)(call) for name in ("one", "other"))
    worker, other = connect(), connect()
    job.using(max_attempts=1).enqueue()
    throttle(worker, *worker.poll())
    held = other_job.enqueue("a", count=0)
    job.enqueue("b")

    assert arguments_of(other.poll(), "host") == ["b"]
    assert other.status.token_seconds == pytest.approx(15)
    assert read_limit_waits(Job.objects.get(pk=held.id), "default")[0].usage.paused_seconds == pytest.approx(15)
    at(14.9)
    assert (other.sweep(), other.claim()) == (0, [])
    at(15)
    assert [(claim.id, claim.attempt) for claim in other.poll()] == [(held.id, 1)]


def test_the_bucket_does_not_fill_during_a_pause(declare, connect, at):
    job = declare(**LIMITS[0])(call)
    worker = connect()
    job.using(max_attempts=1).enqueue()
    throttle(worker, *worker.poll())
    job.enqueue_many([{}] * 20)

    at(15.01)
    assert len(worker.claim()) == 1
    at(15.22)
    assert len(worker.claim()) == 2


@pytest.mark.parametrize("limit", LIMITS)
def test_the_longest_pause_wins_and_outlasts_pruning(declare, connect, at, gateway, limit):
    job = declare(**limit)(call)
    worker = connect()
    job.using(max_attempts=1).enqueue_many([{}] * 2)
    first, second = worker.poll()
    LimitKey.objects.all()._raw_delete("default")
    throttle(worker, first, 300)
    throttle(worker, second, 1)

    at(200)
    prune_limit_keys(gateway, 0, 100, 60)
    job.enqueue()

    assert worker.claim() == []


def command(*arguments):
    call_command("pgbroker_limits", *arguments, stdout=(output := StringIO()))
    return output.getvalue()


@pytest.mark.parametrize("limit", LIMITS)
@pytest.mark.parametrize("action", ["set", "set the same value", "reset", "deploy"])
def test_a_pause_is_shown_and_can_be_ended(declare, connect, at, limit, action):
    job = declare("tests.ask", **limit)(call)
    worker = connect()
    job.using(max_attempts=1).enqueue()
    throttle(worker, *worker.poll(), 86_400)
    held = job.enqueue()
    sync_limits("default")
    assert worker.claim() == []
    assert all("paused for" in command(*each) for each in (["show", "api"], ["list"]))

    option, value = ("--rate", 10) if "rate_limit" in limit else ("--concurrency", 5)
    if action == "deploy":
        stored = registry.get("tests.ask")
        object.__setattr__(
            stored, "limits", tuple(each._replace(pauses_on_retry_after=False) for each in stored.limits)
        )
        sync_limits("default")
    elif action == "reset":
        command("reset", "api")
    else:
        command("set", "api", option, str(value + (action == "set")))

    at(1)
    assert worker.claim() == [held.id]
    assert "paused for" not in command("show", "api")
    assert ("paused_keys" in command("show", "api", "--json")) == (action != "deploy")


def test_other_limits_and_stale_claims_pause_nothing(declare, connect, at):
    plain, pausing = declare("tests.plain", concurrency=1)(call), declare("tests.pausing", **LIMITS[1])(call)
    worker = connect()
    plain.enqueue(), pausing.enqueue()
    first, second = worker.poll()

    throttle(worker, first)
    throttle(worker, second._replace(lease_token=1))

    handles = [plain.enqueue(), pausing.enqueue()]
    assert worker.claim() == ids(handles)


def test_which_errors_pause():
    def caused(error, cause):
        error.__cause__ = cause
        return error

    assert find_pause(caused(Snooze(5), Throttled(15))) == 15
    assert find_pause(Throttled(86_400)) == 3600
    assert find_pause(Retry(after=30)) == find_pause(QuotaExceeded("acme", "enqueue_rate", 1, 1, 30)) == 0


def test_invalid_declarations_are_refused(declare):
    for rule in (RateLimit, Concurrency, CircuitBreaker):
        with pytest.raises(ConfigurationError, match="pause_on_retry_after"):
            rule(1, pause_on_retry_after=30)
    declare("tests.one", concurrency=Concurrency(1, name="api", pause_on_retry_after=True))(call)
    with pytest.raises(ConfigurationError, match="api"):
        declare("tests.other", concurrency=Concurrency(1, name="api"))(call)


@pytest.mark.slow
def test_one_error_opens_a_breaker_for_as_long_as_it_asks(declare, start):
    @declare(breaker=CircuitBreaker(failures=1, open_for=3000, pause_on_retry_after=True))
    def ask():
        raise Throttled(300)

    ask.enqueue()
    start()

    wait_until(Breaker.objects.filter(state=BreakerState.OPEN).exists, "the breaker opens")
    breaker = Breaker.objects.get()
    assert (breaker.probes_at - breaker.changed_at).total_seconds() == 300


@pytest.mark.slow
def test_a_worker_resumes_after_the_pause(declare, run_until_empty):
    calls = []

    @declare(concurrency=Concurrency(1, pause_on_retry_after=True))
    def ask():
        calls.append(1)
        if len(calls) == 1:
            raise Throttled(1)

    handles = ask.enqueue_many([{}] * 5)

    assert run_until_empty(concurrency=1) == 0
    failed, *others = Execution.objects.order_by("leased_at")
    assert ({each.status() for each in handles}, len(calls)) == ({JobState.COMPLETED}, 6)
    assert min((each.finished_at - failed.leased_at).total_seconds() for each in others) >= 1


def test_a_pause_only_ever_postpones_the_probes_of_a_breaker(declare, connect, at, gateway, rows):
    declare(breaker=CircuitBreaker(pause_on_retry_after=True))(call)
    [breaker] = connect().session.breakers

    def pause(seconds):
        record_breaker_counts(gateway, {breaker.id: Counts(0, 0, seconds)})
        assert Breaker.objects.get().state == BreakerState.OPEN
        return rows.one("select date_part('epoch', probes_at - pgbroker.clock()) from pgbroker.breaker")

    assert [pause(15), pause(5), pause(100)] == [15, 15, 100]
    gateway.connection.execute("update pgbroker.breaker set state = 2, probes_at = null")
    assert pause(7) == 7
    gateway.connection.execute("update pgbroker.breaker set probes_at = null")
    assert pause(7) is None


@pytest.mark.parametrize("max_attempts", [1, 2])
@pytest.mark.parametrize("is_chunk", [False, True])
def test_a_worker_pauses_the_limit_on_any_attempt_and_for_one_job_of_a_chunk(declare, start, max_attempts, is_chunk):
    def ask():
        raise Throttled(300)

    def ask_many(jobs):
        jobs[-1].fail(Throttled(300))

    options = {"chunk": 2, "chunk_wait": 60, "arguments": dict} if is_chunk else {}
    limit = RateLimit(1, per=60, pause_on_retry_after=True)
    job = declare(rate_limit=limit, max_attempts=max_attempts, **options)(ask_many if is_chunk else ask)
    job.enqueue_many([{}] * 2)
    start()

    wait_until(LimitKey.objects.filter(paused_until__isnull=False).exists, "the limit is paused")
