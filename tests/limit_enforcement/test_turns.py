"""The tenants of a fair queue take turns under the limits of a job type."""

from collections import Counter
from itertools import count

import pytest
from psycopg.types.json import Jsonb

from django_pgbroker import Concurrency, RateLimit, pause_queue
from tests.limit_enforcement.claimers import arguments_of, ids
from tests.limit_enforcement.test_rates import at

__all__ = ["at"]

pytestmark = pytest.mark.oldest

QUEUES = {"default": {"fair": True}, "other": {"fair": True}, "plain": {}}
BUDGET = RateLimit(100, per=1, cost="{tokens}")


def call(tokens=10):
    pass


@pytest.fixture(autouse=True)
def fair(settings):
    settings.PGBROKER = {"QUEUES": QUEUES}


@pytest.fixture
def take(at):
    """Return a function that lets time pass and finishes jobs, until ``number`` have started."""
    ticks = count(1)

    def take(number, *workers, step=0.11):
        started = []
        for _ in range(20 * number):
            for worker in workers:
                if worker.claim():
                    started += worker.held
                    worker.finish()
            if len(started) >= number:
                return started[:number]
            at(next(ticks) * step)
        pytest.fail(f"Only {len(started)} jobs have started.")

    return take


def fill(job, tenant, number, queue="default", **arguments):
    return job.using(tenant=tenant, queue=queue).enqueue_many([arguments] * number)


def tenants(claims):
    return [claim.tenant_name for claim in claims]


@pytest.mark.parametrize("limit", [{"rate_limit": BUDGET}, {"rate_limit": RateLimit(10)}, {"concurrency": 1}])
def test_a_small_tenant_does_not_wait_for_a_parked_backlog(declare, connect, take, limit):
    job = declare(**limit)(call)
    worker = connect()
    backlog = fill(job, "large", 200)
    take(2, worker)

    fill(job, "small", 2)
    started = take(5, worker)

    assert tenants(started).count("small") == 2
    assert [claim.id for claim in started if claim.tenant_name == "large"] == ids(backlog[2:5])


@pytest.mark.parametrize("burst", [1, 100])
def test_tenants_share_a_budget_by_cost_and_weight(declare, connect, take, settings, burst):
    settings.PGBROKER = {"QUEUES": QUEUES, "TENANTS": {"gold": {"weight": 20}}}
    job = declare(rate_limit=RateLimit(100, per=1, burst=burst, cost="{tokens}"))(call)
    worker = connect()
    fill(job, "cheap", 100, tokens=10)
    fill(job, "costly", 100, tokens=50)
    fill(job, "gold", 100, tokens=10)
    take(20, worker)

    started, used = take(64, worker), Counter()
    for tenant, tokens in zip(tenants(started), arguments_of(started, "tokens"), strict=True):
        used[tenant] += tokens

    assert used == pytest.approx({"cheap": 200, "costly": 200, "gold": 400}, abs=60)


def test_new_cheap_jobs_do_not_starve_the_costly_job_of_another_tenant(declare, connect, take):
    job = declare(rate_limit=RateLimit(100, per=1, burst=100, cost="{tokens}"))(call)
    worker = connect()
    fill(job, "cheap", 30)
    take(10, worker)
    fill(job, "costly", 1, tokens=100)

    started = []
    for _ in range(3):
        fill(job, "cheap", 1)
        started += take(1, worker)

    assert "costly" in tenants(started)


def test_turns_span_the_types_and_queues_that_share_a_limit(declare, connect, take):
    shared = Concurrency(1, name="model")
    read, embed = (declare(f"tests.{name}", concurrency=shared)(call) for name in ("read", "embed"))
    workers = [connect(queue) for queue in QUEUES]
    fill(read, "large", 50, "plain")
    fill(read, "medium", 50)
    fill(embed, "small", 50, "other")
    workers[0].claim()
    for each in workers[1:]:
        assert each.claim() == []
    workers[0].finish()

    assert Counter(tenants(take(12, *workers))) == pytest.approx({"large": 4, "medium": 4, "small": 4}, abs=1)


def test_more_tenants_than_one_wake_reads_all_get_a_turn(declare, connect, take):
    job = declare(rate_limit=BUDGET)(call)
    worker = connect()
    for number in range(40):
        fill(job, f"t{number}", 3)

    assert len(set(tenants(take(42, worker)))) == 40


def test_a_tenant_in_a_paused_queue_does_not_keep_its_turn(declare, connect, take, at):
    job = declare(rate_limit=BUDGET)(call)
    worker, other = connect(), connect("other")
    fill(job, "large", 5)
    fill(job, "paused", 5, "other")
    take(1, worker, other)

    pause_queue("other", actor="ada")
    at(1)
    worker.sweep()

    assert tenants(take(3, worker)) == ["large"] * 3


def test_a_queue_that_is_not_fair_keeps_its_order(declare, connect, take):
    job = declare(rate_limit=BUDGET)(call)
    worker = connect("plain")
    handles = [*fill(job, "large", 6, "plain"), *fill(job, "small", 1, "plain")]

    assert [claim.id for claim in take(7, worker)] == ids(handles)


@pytest.mark.parametrize(
    "limit", [{"rate_limit": BUDGET}, {"concurrency": 1}, {"rate_limit": BUDGET, "concurrency": 1}]
)
@pytest.mark.parametrize(("busy", "quiet"), [("plain", "default"), ("default", "plain")])
def test_a_fair_and_an_ordinary_queue_take_turns(declare, connect, take, *, limit, busy, quiet):
    job = declare(**limit)(call)
    workers = [connect(busy), connect(quiet)]
    fill(job, "large", 50, busy)
    take(2, *workers)

    fill(job, "small", 1, quiet)

    assert "small" in tenants(take(4, *workers))


@pytest.mark.parametrize(("number", "slots"), [(31, 5), (32, 5), (45, 4), (70, 8)])
def test_every_tenant_gets_turns_around_the_number_that_a_key_remembers(declare, connect, take, number, slots):
    job = declare(concurrency=slots)(call)
    workers = [connect(), connect("plain")]
    fill(job, "ordinary", 6, "plain")
    for each in range(number):
        fill(job, f"t{each}", 6)
    take(number, *workers)  # The first jobs start before the others are parked.

    assert len(set(tenants(take(2 * number, *workers)))) == number + 1


@pytest.mark.parametrize(("number", "weight"), [(3, 10), (3, 35), (7, 5), (40, 10)])
def test_woken_jobs_are_not_parked_again(declare, connect, settings, number, weight):
    settings.PGBROKER = {"QUEUES": QUEUES, "TENANTS": {"t0": {"weight": weight}}}
    job = declare(concurrency=4)(call)
    worker = connect()
    fill(job, "first", 4)
    running, rounds = worker.poll(), []
    for each in range(number):
        fill(job, f"t{each}", 80 // number)
    assert worker.claim() == []

    for finished in [4, 4, 3, 4, 1, 4, 2, 3]:
        worker.finish(*running[:finished])
        claims = worker.poll()
        rounds.append((finished - len(claims), worker.status.parked))
        running = running[finished:] + claims

    assert rounds == [(0, 0)] * 8


def test_turns_decide_when_more_jobs_were_woken_than_fit(declare, connect, take):
    """The other worker's job frees the key while the woken jobs are still pending."""
    job = declare(concurrency=3)(call)
    workers = [connect(), connect("plain")]
    fill(job, "ordinary", 20, "plain")
    for each in range(7):
        fill(job, f"t{each}", 20)
    take(8, *workers)

    started = Counter(tenants(take(64, *workers)))

    assert [started[f"t{each}"] for each in range(7)] == pytest.approx([8] * 7, abs=1)


@pytest.mark.parametrize(
    "limits",
    [
        {"concurrency": [Concurrency(1, name="a"), Concurrency(1, name="b")]},
        {"concurrency": 1, "rate_limit": BUDGET},
    ],
)
def test_two_limits_with_opposite_turns_start_a_job_at_once(declare, connect, rows, at, limits):
    job = declare(**limits)(call)
    worker = connect()
    for tenant in ("one", "two"):
        fill(job, tenant, 150, tokens=10)
    worker.claim()
    # Each key has half of each tenant's jobs, and another tenant is ahead on it.
    execute = rows.gateway.connection.execute
    keys = execute("select id from pgbroker.limit_key").fetchall()
    owners = execute("select distinct tenant_id from pgbroker.job").fetchall()
    for half, ((key,), (ahead,)) in enumerate(zip(keys, owners, strict=True)):
        execute("update pgbroker.job set parked_on = %s where parked_on is not null and mod(id, 2) = %s", [key, half])
        execute(
            "update pgbroker.limit_key set parked_from = '-infinity', turns = %s where id = %s",
            [Jsonb({ahead: 5}), key],
        )
    at(1)
    worker.finish()

    assert any(worker.poll() for _ in range(30))


@pytest.mark.parametrize("name", ["a", "b"])
def test_a_backlog_under_two_limits_does_not_starve_the_jobs_under_either(declare, connect, name):
    limits = {each: Concurrency(1, name=each) for each in "ab"}
    both = declare("tests.both", concurrency=list(limits.values()))(call)
    one = declare("tests.one", concurrency=limits[name])(call)
    busy, quiet = connect(), connect("other")
    fill(both, "large", 100)
    busy.claim()
    running = busy.held
    fill(one, "small", 2, "other")

    for _ in range(40):
        if quiet.poll():
            return
        if running:
            busy.finish(*running)
        running = busy.poll()
    pytest.fail("No job of the small tenant has started.")
