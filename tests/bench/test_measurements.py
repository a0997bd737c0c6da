"""Run each benchmark. At this size the numbers are meaningless, so the tests check only their consistency."""

import pytest

from example_project.bench.worker_process import STEADY_OPTIONS
from tests.bench.processes import run_bench

pytestmark = [pytest.mark.drill, pytest.mark.django_db]


def check_conditions(report, measurement):
    assert report["measurement"] == measurement
    assert int(report["server_version"].split(".")[0]) >= 15
    assert report["cpus"] >= 1


def is_quotient(report, numerator, denominator):
    """Check the ratio within rounding: rates are integers, times have at least one decimal, and ratios have three."""
    above, below = report[numerator], report[denominator]
    half = 0.5 if isinstance(above, int) else 0.05
    return (above - half) / (below + half) - 0.0005 <= report["ratio"] <= (above + half) / (below - half) + 0.0005


def test_drain_of_noop_jobs_against_bare_statements():
    report = run_bench("drain", "--jobs", "600", "--runs", "1", "--concurrency", "3")
    check_conditions(report, "drain")
    assert (report["jobs"], report["concurrency"], report["handler"]) == (600, 3, "noop")
    assert is_quotient(report, "jobs_per_second", "floor_jobs_per_second")
    [run] = report["runs"]
    assert run["rss_mb"] == report["rss_mb"]
    assert 20 < run["rss_before_mb"] < 1_000
    assert 100 < report["wal_bytes_per_job"] < 100_000
    assert 20 < report["rss_mb"] < 1_000


def test_drain_of_orm_jobs_against_plain_threads():
    report = run_bench("drain", "--jobs", "150", "--runs", "1", "--handler", "orm")
    check_conditions(report, "drain")
    assert report["handler"] == "orm"
    assert is_quotient(report, "jobs_per_second", "floor_jobs_per_second")


def test_drain_by_several_processes_against_one():
    report = run_bench("drain", "--jobs", "500", "--runs", "1", "--processes", "2", "--concurrency", "1")
    check_conditions(report, "drain")
    assert (report["processes"], report["concurrency"]) == (2, 1)
    assert is_quotient(report, "jobs_per_second", "one_process_jobs_per_second")
    assert "floor_jobs_per_second" not in report


@pytest.mark.parametrize("arguments", [(), ("--batch", "1"), ("--many",), ("--unique",), ("--unique", "--many")])
def test_enqueue_with_a_last_batch_that_is_smaller(arguments):
    report = run_bench("enqueue", "--jobs", "150", "--runs", "3", *arguments)
    check_conditions(report, "enqueue")
    for run in report["runs"]:
        assert is_quotient(run, "jobs_per_second", "floor_jobs_per_second")
    assert report["ratio"] == sorted(run["ratio"] for run in report["runs"])[1], "the median of the pairs"


@pytest.mark.parametrize("arguments", [(), ("--no-listen",)])
def test_latency_of_an_idle_worker(arguments):
    report = run_bench("latency", "--jobs", "8", "--gap-seconds", "0.02", *arguments)
    check_conditions(report, "latency")
    assert report["listens"] is not bool(arguments)
    assert 0 < report["p50_ms"] <= report["p99_ms"] <= report["max_ms"]
    assert 0 < report["claim_p50_ms"] <= report["claim_p99_ms"]
    assert report["commits_per_job"] > 1


def test_large_backlog_against_a_small_one():
    report = run_bench("backlog", "--pending", "2000", "--small-pending", "200", "--claims", "5")
    check_conditions(report, "backlog")
    assert (report["pending"], report["small_pending"], report["claims"], report["batch"]) == (2000, 200, 5, 100)
    assert 0 < report["p50_ms"] <= report["p99_ms"]
    assert 0 < report["small_p50_ms"] <= report["small_p99_ms"]
    assert is_quotient(report, "p99_ms", "small_p99_ms")


def test_churn_with_an_old_snapshot_in_the_middle():
    report = run_bench("churn", "--seconds", "16", "--old-snapshot-seconds", "3")
    check_conditions(report, "churn")
    assert report["jobs"] > 0
    assert 0 < report["p50_ms"] <= report["p99_ms"]
    assert 0 < report["probe_p50_ms"] <= report["probe_p99_ms"]
    before, beside = report["snapshot_before_p99_ms"], report["snapshot_p99_ms"]
    assert report["snapshot_ratio"] == pytest.approx(beside / before, abs=0.001)
    sizes = [
        sum(size for name, size in report[when].items() if not name.startswith("job_payload"))
        for when in ("sizes_after_first_minute", "sizes_at_end")
    ]
    assert report["growth_ratio"] == pytest.approx(sizes[1] / sizes[0], rel=0.01)
    [sample] = report["samples"]
    assert {"seconds", "jobs", "jobs_per_second", "p50_ms", "p99_ms", "dead_rows", "job_claim_bytes"} <= set(sample)


def test_churn_without_a_snapshot_reports_no_snapshot_values():
    report = run_bench("churn", "--seconds", "4")
    assert [report[key] for key in report if key.startswith("snapshot_")] == [None] * 4


def test_an_idle_worker():
    report = run_bench("idle", "--seconds", "5")
    check_conditions(report, "idle")
    assert 20 < report["rss_mb"] < 1_000
    assert 0 <= report["cpu_percent"] < 50
    assert 0 < report["transactions_per_second"] < 100


@pytest.mark.parametrize("shape", ["chains", "group", "fan-in", "blocked", "one-chain", "one-sequence"])
def test_workflows_against_plain_jobs(shape):
    report = run_bench("workflow", "--shape", shape, "--jobs", "300", "--runs", "1", "--processes", "2")
    check_conditions(report, "workflow")
    assert (report["shape"], report["jobs"], report["processes"]) == (shape, 300, 2)
    assert is_quotient(report, "jobs_per_second", "plain_jobs_per_second")
    if shape == "fan-in":
        assert report["fire_ms"] > 0
    else:
        assert report["fire_ms"] is None


@pytest.mark.parametrize("shape", STEADY_OPTIONS)
def test_steady_load_during_a_transaction(shape):
    report = run_bench("long-transaction", "--shape", shape, "--seconds", "10", "--rate", "100")
    check_conditions(report, "long-transaction")
    assert (report["shape"], len(report["periods"])) == (shape, 10)
    assert 0 < report["p50_ms"] <= report["p99_ms"]
    assert 0 < report["jobs_per_second"] == report["periods"][-1]["jobs_per_second"]


def test_scheduler_tick_against_bare_statements():
    report = run_bench("schedules", "--schedules", "20", "--planned", "50", "--runs", "1")
    check_conditions(report, "schedules")
    assert (report["schedules"], report["planned"]) == (20, 50)
    assert is_quotient(report, "floor_ms", "tick_ms")
    assert report["plan_seconds"] > 0
    assert report["idle_p50_ms"] > 0


@pytest.mark.parametrize("handler", ["keyed", "fair", "fair-single", "unused-limits"])
def test_drain_with_limits_against_plain_jobs(handler):
    report = run_bench("drain", "--jobs", "1500", "--runs", "1", "--handler", handler)
    assert report["handler"] == handler
    assert is_quotient(report, "jobs_per_second", "floor_jobs_per_second")


@pytest.mark.parametrize("shape", ["tenant", "full-key", "parked"])
def test_waits_with_and_without_a_backlog(shape):
    report = run_bench("isolation", "--shape", shape, "--pending", "20000", "--jobs", "20", "--runs", "1")
    check_conditions(report, "isolation")
    assert report["p50_ms"] <= report["p99_ms"]
    assert is_quotient(report, "p99_ms", "plain_p99_ms")
