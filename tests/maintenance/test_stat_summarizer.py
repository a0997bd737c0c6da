"""Test that charts show the same figures before, during and after statistics are summarized."""

import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from django_pgbroker.domain.activity import RANGES, Histogram
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.maintenance.statistics import StatSummarizer
from django_pgbroker.operations.queries.activity import read_activity
from django_pgbroker.store import statistics

pytestmark = pytest.mark.django_db(transaction=True)


def add_minutes(rows, minutes_ago, worker=1):
    """Add 6 rows with 12 attempts per minute."""
    rows.run(
        "insert into pgbroker.stat_minute select date_trunc('minute', now()) - n * interval '1 minute', %s, queue, 1,"
        " outcome, mod(n, 5), queue, 2, n * 100, 3000"
        " from unnest(%s::int[]) as n, generate_series(1, 2) as queue, unnest('{1,2,6}'::int[]) as outcome",
        worker,
        list(minutes_ago),
    )


def charts():
    found = [read_activity("default", each, queue) for each in RANGES.values() for queue in (None, 2)]
    return [{at: step for at, step in each.steps.items() if step.outcomes} for each in found]


def attempts(since="7d"):
    return read_activity("default", RANGES[since]).total.outcomes.total()


def test_summarizing_changes_no_chart(gateway, rows):
    add_minutes(rows, [0, 1, 2, 3, 4, 30, 100, 101, 700, 5000, 9000])
    before = charts()
    assert attempts() == 11 * 12
    while StatSummarizer().tick(gateway, batch=8).moved:
        assert charts() == before
    rows.run("delete from pgbroker.stat_minute where minute < now() - interval '20 minutes'")
    assert charts() == before


def test_the_current_minute_can_still_grow(gateway, rows):
    add_minutes(rows, [0, 10])
    StatSummarizer().tick(gateway, batch=100)
    rows.run("update pgbroker.stat_minute set jobs = jobs + 1 where minute > now() - interval '5 minutes'")
    assert attempts() == 30


def test_lost_attempts_have_no_run_time(rows):
    add_minutes(rows, [5])
    durations = read_activity("default", RANGES["1h"]).total.durations
    assert (durations["wait"].counts.total(), durations["run"].counts.total()) == (12, 8)


def test_old_steps_are_deleted_and_never_summarized_again(gateway, rows):
    add_minutes(rows, [500, 2000])
    assert [StatSummarizer().tick(gateway, batch=100).moved for _ in range(2)] == [12, 0]
    minutes = "select count(distinct starts_at) from pgbroker.stat_summary where step_seconds = 60 and queue_id = 0"
    assert rows.one(minutes) == 1
    assert attempts() == 24


def test_a_backlog_is_reported_until_it_is_summarized(gateway, rows, monkeypatch):
    monkeypatch.setattr(statistics, "RECENT_ROWS", 10)
    add_minutes(rows, [5, 6, 7])
    assert not read_activity("default", RANGES["1h"]).is_complete
    StatSummarizer().tick(gateway, batch=100)
    assert read_activity("default", RANGES["1h"]).is_complete
    assert attempts("1h") == 36


def test_concurrent_processes_count_each_minute_once(gateway, rows, monkeypatch):
    monkeypatch.setattr(StatSummarizer, "batch_size", 6)
    add_minutes(rows, range(5, 105))
    runners = [MaintenanceRunner("default", [StatSummarizer], threading.Event(), label="test") for _ in range(4)]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(MaintenanceRunner.run_once, runners))
    assert rows.one("select count(*) from pgbroker.stat_summary") > 0
    assert attempts() == 100 * 12


@pytest.mark.parametrize("size", [1, 3, 100, 5000])
def test_a_percentile_is_within_a_factor_of_two(size):
    generator, histogram = random.Random(size), Histogram()
    milliseconds = sorted(1 + generator.lognormvariate(5, 2) for _ in range(size))
    for each in milliseconds:
        histogram.add(int(each).bit_length(), 1, each * 1000)
    for percent in (50, 95, 99):
        ratio = histogram.percentile(percent) * 1000 / milliseconds[-(-size * percent // 100) - 1]
        assert ratio == pytest.approx(1) if size == 1 else 0.5 < ratio < 2
