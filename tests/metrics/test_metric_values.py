"""The values of the metrics that are read from the database."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from django.core.management import call_command
from django.db import transaction

from django_pgbroker import JobHandle
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.maintenance.statistics import StatSummarizer
from django_pgbroker.metrics import collectors
from django_pgbroker.models import Job
from django_pgbroker.store import metrics
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.statistics import prune_stats
from django_pgbroker.store.waiting_jobs import expire_jobs
from django_pgbroker.testing import run_jobs
from django_pgbroker.worker.claim_stats import ClaimStats
from tests import factories
from tests.admin.test_dashboard import ago
from tests.fixtures.statistics import STATISTICS
from tests.maintenance.test_stat_summarizer import add_minutes
from tests.metrics.scraping import scrape
from tests.store.jobs import completed, result
from tests.store.plans import explain

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.oldest]


def counters():
    found = scrape()
    return [found(f"jobs_{name}_total") for name in ("retried", "dead", "cancelled", "expired")]


def test_depth_and_age_need_no_worker(job_rows, rows):
    job_rows.job(due_in=-1000)
    job_rows.job(due_in=-5)
    job_rows.job(JobState.SCHEDULED, due_in=500)
    job_rows.job(JobState.RUNNING, due_in=-9000, lease_in=-1)
    job_rows.job(JobState.RUNNING, lease_in=900)
    rows.queue("empty")
    rows.worker(silent_for=3600)
    found = scrape()
    assert 1000 <= found("oldest_pending_age_seconds", queue="default") < 1300
    assert found("oldest_pending_age_seconds", queue="empty") == 0
    assert [found("jobs", state=state) for state in ("pending", "scheduled", "running", "parked")] == [3, 1, 1, 0]
    assert (found("expired_leases"), found("workers"), found("up")) == (1, 0, 1)
    job_rows.fill(7)
    assert scrape()("jobs_enqueued_total") - found("jobs_enqueued_total") == 7


def test_each_outcome_is_counted_once_before_and_after_maintenance(job_rows, gateway, rows, move_clock):
    assert counters() == [0, 0, 0, 0]
    transitions = [
        (Outcome.COMPLETED, JobState.COMPLETED),
        (Outcome.FAILED, JobState.SCHEDULED),
        (Outcome.TIMED_OUT, JobState.PENDING),
        (Outcome.FAILED, JobState.DEAD),
        (Outcome.CANCELLED, JobState.CANCELLED),
        (Outcome.SNOOZED, JobState.SCHEDULED),
        (Outcome.RELEASED, JobState.PENDING),
    ]
    results = [result(job_rows.claim_one(gateway), *transition) for transition in transitions]
    acknowledge_jobs(gateway, results)
    acknowledge_jobs(gateway, results)
    JobHandle(job_rows.job()).cancel()
    with transaction.atomic():
        JobHandle(job_rows.job()).cancel()
        transaction.set_rollback(True)
    job_rows.job(expires_in=-1)
    expire_jobs(gateway, 10)

    for _ in range(3):
        found = scrape()
        assert counters() == [2, 1, 2, 1]
        assert found("attempts_total", queue="default", job_type="shop.send_receipt", outcome="failed") == 2
        assert found("attempts_total") == found("wait_duration_seconds_count") == 6
        assert [found("handler_duration_seconds_bucket", le=le) for le in ("0.001", "0.002", "+Inf")] == [0, 6, 6]
        assert (found("handler_duration_seconds_sum"), found("dead_letters")) == (0.009, 1)
        move_clock("8 days")
        StatSummarizer().tick(gateway, 100)
        prune_stats(gateway, 100)
    assert rows.one("select (select count(*) from pgbroker.stat_delta) + count(*) from pgbroker.stat_minute") == 0


def test_counters_never_decrease_while_workers_and_the_summarizer_run(job_rows, gateway, other_gateway, rows):
    add_minutes(rows, range(5, 45))
    rows.run("delete from pgbroker.stat_minute where queue_id = 2")
    rows.run("update pgbroker.stat_minute set queue_id = %s", job_rows.queue)
    job_rows.fill(60)

    def work():
        while claims := job_rows.claim(other_gateway, 2):
            acknowledge_jobs(other_gateway, [completed(claims[0]), result(claims[1], Outcome.FAILED, JobState.DEAD)])

    def summarize():
        while StatSummarizer().tick(gateway, 1).moved or not worker.done():
            pass

    seen = []
    with ThreadPoolExecutor() as pool:
        worker = pool.submit(work)
        summarizer = pool.submit(summarize)
        while not summarizer.done():
            seen.append(scrape())
    worker.result(), summarizer.result()
    seen.append(scrape())
    for name, total in (("attempts_total", 300), ("jobs_dead_total", 30)):
        values = [each(name) for each in seen]
        assert (values, values[-1]) == (sorted(values), total)


def test_labels_are_bounded_and_nothing_is_dropped(rows, monkeypatch, settings):
    for name in ("MAX_QUEUES", "MAX_JOB_TYPES", "MAX_TENANTS"):
        monkeypatch.setattr(collectors, name, 2)
    tenant = 'a"}} \\ é{}'.format
    for n in range(6):
        names = {"queue__name": f"q{n}", "job_type__name": f"t{n}", "tenant__name": tenant(n)}
        factories.JobFactory(**names, available_at=ago(hours=n))
        JobHandle(factories.JobFactory(**names).pk).cancel()
    settings.PGBROKER = {"QUEUES": ["default", "q5"], "TENANTS": {tenant(4): {}}}
    found = scrape()
    assert found.labels("queue") == {"q0", "q1", "q5", "(other)"}
    assert found.labels("job_type") == {"t0", "t1", "(other)"}
    assert found.labels("tenant") == {tenant(0), tenant(4), "(other)"}
    assert found("jobs") == found("tenant_pending_jobs") == found("jobs_cancelled_total") == 6
    assert found("oldest_pending_age_seconds", queue="(other)") // 3600 == 4


@pytest.mark.parametrize("by_operator", [False, True])
def test_waiting_for_a_dependency_is_not_queue_latency(declare, rows, by_operator):
    first, step = declare("tests.first", queue="first")(lambda: None), declare("tests.step")(lambda: None)
    child = step.using(depends_on=[first.enqueue()]).enqueue()
    Job.objects.filter(pk=child.id).update(available_at=(then := ago(days=1)), claim_order=then)
    if by_operator:
        call_command("pgbroker_jobs", "release", str(child.id), "--reason", "test")
    else:
        run_jobs(first)
    found = scrape()
    assert found("jobs", queue="default", state="pending") == 1
    assert found("oldest_pending_age_seconds", queue="default") < 3600
    assert Job.objects.get(pk=child.id).claim_order == then


def test_only_enabled_schedules_are_late(broker_database):
    factories.ScheduleFactory(next_run_at=ago(hours=5), is_enabled=False)
    factories.ScheduleFactory(next_run_at=ago(hours=-5))
    assert scrape()("schedule_lateness_seconds") == 0
    factories.ScheduleFactory(next_run_at=ago(hours=2))
    assert scrape()("schedule_lateness_seconds") // 3600 == 2


def test_claim_p99_needs_enough_recent_claims(job_rows, gateway):
    claim, stats = job_rows.claim_one(gateway), ClaimStats()
    for number in range(1, 101):
        assert stats.recent_p99(0) is None
        stats.add("default", [claim._replace(claim_seconds=number / 1000)] * 2, 0)
    assert (stats.recent_p99(299), stats.recent_p99(301), stats.totals()[0]) == (0.099, None, {"default": 200})


@pytest.mark.parametrize("statistics", STATISTICS)
def test_a_scrape_reads_a_bounded_number_of_rows(job_rows, gateway, rows, monkeypatch, statistics):
    job_rows.fill(9000)
    job_rows.fill(1000, JobState.SCHEDULED)
    claims = job_rows.claim(gateway, 6000)
    acknowledge_jobs(gateway, [result(claim, Outcome.FAILED, JobState.DEAD) for claim in claims[:3000]])
    rows.run(
        "with parked as (update pgbroker.job set state = 4, parked_reason = 1, parked_on = 1 + mod(id, 100)"
        " where state = 0 and mod(id, 3) = 0) insert into pgbroker.limit_key (id, key, limit_id)"
        " select id, 'removed', 7 from generate_series(1, 100) as id"
    )
    add_minutes(rows, range(1, 500))
    rows.run(
        "insert into pgbroker.stat_delta (queue_id, job_type_id, state, jobs)"
        " select 1, 1, 13, 1 from generate_series(1, 3000)"
    )
    STATISTICS[statistics]()
    for name in ("COUNT_BOUND", "AGE_ROWS", "ROW_BOUND", "RECENT_ROWS"):
        monkeypatch.setattr(metrics, name, 50)
    sent, send = [], type(gateway).send
    monkeypatch.setattr(type(gateway), "send", lambda self, *call: sent.append(call) or send(self, *call))

    assert scrape()("jobs", state="pending") == 50

    plans = [explain(gateway, name, params or {}) for name, params in sent if not name.startswith("inspect_")]
    assert {"job", "stat_minute", "stat_delta"} <= {table for plan in plans for table in plan.rows}
    for plan in plans:
        assert sum(plan.rows.values()) < 1000, plan.text
